//! What `domu-new --image` has to know: whether an image may be imported, and how its system boots.

use std::fs::{self, File};
use std::io::{self, Seek, SeekFrom, Write};
use std::os::unix::fs::{FileExt, FileTypeExt, MetadataExt};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use nines_cli::{Exit, clean};
use nines_sys::child::Running;
use serde::Deserialize;
use xen_host::image::format::{Refusal, SECTOR};
use xen_host::image::{boot, format};

/// How long the programs may take in all to look at an image.
const LIMIT: Duration = Duration::from_secs(300);
/// How much of a program's output is read. A kernel's configuration has about 300 KB.
const MOST: usize = 1 << 20;

/// A part of the answer of `qemu-img info`.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Info {
    virtual_size: u64,
    backing_filename: Option<String>,
}

/// Prints the image's format, and the size of its disk in bytes.
pub fn print_format(image: &Path) -> anyhow::Result<Exit> {
    let (format, size) = examine(image).with_context(|| image.display().to_string())?;
    writeln!(nines_cli::stdout(), "{format} {size}")?;
    Ok(Exit::Ok)
}

fn examine(image: &Path) -> anyhow::Result<(&'static str, u64)> {
    let [first, last] = ends(image)?;
    let format = format::of(&first, &last)?;
    // qemu-img would take a relative path with a colon for a protocol.
    let (path, until) = (std::path::absolute(image)?, Instant::now() + LIMIT);
    let info = output(limited("qemu-img").args(["info", "--output=json", "-f", format]).arg(&path), until)?;
    let info: Info = serde_json::from_str(&info).context("qemu-img info")?;
    ensure!(info.backing_filename.is_none(), Refusal::OtherFile("a backing file"));
    ensure!(info.virtual_size > 0, Refusal::Short);
    if format == "qcow2" {
        // qemu-img would read the missing part of an unfinished download as zeros. Status 3 only means wasted space.
        let check = run(limited("qemu-img").args(["check", "-q", "-f", format]).arg(&path), until)?;
        ensure!(matches!(check.0, Some(0 | 3)), "is damaged or incomplete: see qemu-img check");
    }
    Ok((format, info.virtual_size))
}

/// Prints how the system on this raw disk boots. GRUB's drivers read its file systems, as the user who owns `disk`.
pub fn print_boot(disk: &Path) -> anyhow::Result<Exit> {
    let [first, _] = ends(disk).with_context(|| disk.display().to_string())?;
    let (owner, until) = (fs::metadata(disk)?, Instant::now() + LIMIT);
    let grub = |words: &[&str]| {
        output(limited("grub-fstest").uid(owner.uid()).gid(owner.gid()).current_dir("/").arg(disk).args(words), until)
    };
    let listed = grub(&["ls"])?;
    // GRUB also lists `(host)`, which has the files of this host.
    let is_guests = |device: &&str| ["(loop0", "(lvm/"].iter().any(|start| device.starts_with(start));
    let devices: Vec<_> = listed.split_whitespace().filter(is_guests).collect();
    let find = |path: &str| devices.iter().find_map(|device| grub(&["cat", &format!("{device}{path}")]).ok());
    let chosen = boot::choose(&first, find);
    ensure!(Instant::now() < until, "the disk's file systems were not read after {} s", LIMIT.as_secs());
    writeln!(nines_cli::stdout(), "{}", chosen.context("the disk has no boot loader and no menu for GRUB")?)?;
    Ok(Exit::Ok)
}

/// The first and the last sector.
fn ends(path: &Path) -> anyhow::Result<[Vec<u8>; 2]> {
    let kind = fs::metadata(path)?.file_type();
    ensure!(kind.is_file() || kind.is_block_device(), "is neither a file nor a disk");
    let mut file = File::open(path)?;
    let size = file.seek(SeekFrom::End(0))?;
    let sector = |at| {
        let mut bytes = vec![0; usize::try_from(size).map_or(SECTOR, |size| size.min(SECTOR))];
        file.read_exact_at(&mut bytes, at)?;
        io::Result::Ok(bytes)
    };
    Ok([sector(0)?, sector(size.saturating_sub(SECTOR as u64))?])
}

/// A command that gets at most 1 GiB of memory, whatever sizes the image claims.
fn limited(program: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", r#"ulimit -d 1048576; exec "$0" "$@""#, program]);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// Waits for the command, and returns its exit status.
fn run(command: &mut Command, until: Instant) -> anyhow::Result<(Option<i32>, Running)> {
    let mut running = Running::start(command, Vec::new(), MOST)?;
    let Some(status) = running.wait(until)? else { bail!("was not read after {} s", LIMIT.as_secs()) };
    Ok((status.code(), running))
}

fn output(command: &mut Command, until: Instant) -> anyhow::Result<String> {
    let (status, ended) = run(command, until)?;
    ensure!(status == Some(0), "{}", clean(&ended.last_line()));
    Ok(String::from_utf8_lossy(&ended.into_output().0).into_owned())
}
