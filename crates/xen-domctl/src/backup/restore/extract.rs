//! `domu-restore --extract`: prints one file of the guest from a backup, without a restore.
//!
//! The shell script lib/extract makes the backup's volumes readable with nbdkit. This file runs that script. The script
//! in turn runs this program under two other names: [`READER`] reads bytes of a volume, and [`EXTRACTOR`] finds the
//! file in the guest's file systems.

use std::io::{BufWriter, IsTerminal, Write};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, bail, ensure};
use backup_store::restic::is_readable;
use backup_store::{WATCH_INTERVAL, range, stream};
use nines_cli::{Exit, No};
use nines_sys::group::Group;

use super::source::{Place, Source, stream_name};
use crate::backup::needs_root;
use crate::backup::undo::Step;
use crate::backup::work::Work;

/// The name under which the script runs this program for each read.
pub const READER: &str = "domu-read";

/// Prints a range of a volume. The arguments are its folder, its bytes, and the length and the offset of the range.
///
/// # Errors
/// A piece is damaged.
pub fn read_for_nbdkit() -> anyhow::Result<Exit> {
    let words: Vec<_> = std::env::args().skip(1).collect();
    let [folder, bytes, length, offset] = &words[..] else {
        bail!("{READER} is an internal helper, which only domu-restore --extract runs")
    };
    let folder = Path::new(folder);
    let offset = offset.parse::<u64>()?;
    let read = range::read(folder, bytes.parse()?, offset..offset.saturating_add(length.parse()?));
    let data =
        read.with_context(|| format!("cannot read the backup's {}", folder.file_name().unwrap_or_default().display()))?;
    std::io::stdout().write_all(&data)?;
    Ok(Exit::Ok)
}

/// The name under which the script runs this program without privileges, to read the guest's file systems.
pub const EXTRACTOR: &str = "domu-extract";

/// Prints a guest's file. The arguments are its path, a FUSE mount whose connection is the standard input, and the disks.
///
/// # Errors
/// There is no sure answer.
pub fn extract_unprivileged() -> anyhow::Result<Exit> {
    let words: Vec<PathBuf> = std::env::args_os().skip(1).map(PathBuf::from).collect();
    let [path, mount_point, disks @ ..] = &words[..] else {
        bail!("{EXTRACTOR} is an internal helper, which only domu-restore --extract runs")
    };
    let fuse = std::io::stdin().as_fd().try_clone_to_owned()?;
    // Rust's own stdout would write line by line.
    let mut out = BufWriter::new(std::fs::File::from(std::io::stdout().as_fd().try_clone_to_owned()?));
    guest_files::extract(path.as_os_str().as_bytes(), disks, fuse, mount_point, &mut out)?;
    Ok(Exit::Ok)
}

/// Checks the argument of `--extract`, and that the output may be written, before any backup is opened.
pub fn check(path: &Path) -> anyhow::Result<()> {
    let bytes = path.as_os_str().as_bytes();
    ensure!(matches!(bytes, [b'/' | b'(', ..]), "--extract {}: the path must begin with /", path.display());
    let is_safe = bytes.ends_with(b"/") || !std::io::stdout().is_terminal();
    ensure!(is_safe, "a guest's file is not written to a terminal: add >FILE, or | less");
    needs_root()
}

/// Runs the script for the guest's file `path`, and returns its exit status.
pub fn print(work: &Work<'_>, source: Source<'_>, path: &Path) -> anyhow::Result<Exit> {
    let mut end = source.start;
    let mut ranges = Vec::new();
    for saved in &source.contents().volumes {
        ranges.push(format!("{end}:{}", saved.bytes));
        end += saved.bytes + stream::TRAILER as u64;
    }

    let folder = super::new_folder()?;
    let mut command = Command::new("unshare");
    command.args(["--mount-proc", "--pid", "--kill-child"]).args([&script()?, path, &folder]);
    match source.place {
        Place::Restic(restic, stored) => {
            let file = if stored.guest().is_some() { String::new() } else { stream_name(stored) };
            command.arg(format!("restic:{:.8}/{file}", stored.id)).envs(&restic.environment);
        }
        Place::File(file) => {
            let is_short = file.is_file() && file.metadata()?.len() < end;
            ensure!(!is_short, No(format!("{}: is not whole: the file is cut off", source.label)));
            command.arg(file.canonicalize()?);
        }
    }
    // restic checks what it reads of a stream. A file has only one checksum for each volume.
    let unchecked = if matches!(source.place, Place::File(_)) { Some(source) } else { None };

    work.undo.later(Step::RemoveFolder(folder.clone()))?;
    std::fs::DirBuilder::new().mode(0o700).create(&folder)?;
    std::os::unix::fs::symlink(std::env::current_exe()?, folder.join(READER))?;
    let mut group = Group::start(command.args(ranges).stdin(Stdio::null())).context("unshare")?;
    let kill = Step::KillGroup(group.leader.id());
    work.undo.later(kill.clone())?;
    while !is_readable(&group, WATCH_INTERVAL)? {
        work.check()?;
    }
    work.undo.now(&kill)?;
    let status = group.leader.wait()?;
    let code = status.code().and_then(|code| code.try_into().ok()).unwrap_or(2);

    // This takes long, so the user has the answer first. Damage may also be why a file was not found.
    if let Some(mut source) = unchecked
        && code < 2
    {
        let checked = (0..source.contents().volumes.len()).try_for_each(|volume| source.check(volume, &None));
        checked.with_context(|| {
            format!("{}: this backup has failed its check, so the extracted data may be wrong", path.display())
        })?;
    }
    Ok(Exit::Code(code))
}

/// As for the scripts, it is in `lib` beside the program, or in PREFIX/lib/fivenines.
fn script() -> anyhow::Result<PathBuf> {
    let places = ["lib/extract", "../lib/fivenines/extract"]
        .map(|place| std::env::current_exe().map(|own| own.with_file_name(place)));
    places.into_iter().flatten().find(|path| path.exists()).context("lib/fivenines/extract is not installed")
}
