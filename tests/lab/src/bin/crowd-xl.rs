//! A stand-in for xl that costs almost nothing, for `scripts/bench crowd`. One in shell would be most of the load.
//!
//! A guest is a process that writes to its disk. It adds a line to `/run/guests/NAME` for each write: when that has ended,
//! and how long it has taken, in milliseconds since the host's boot. Without such a disk there is no process.
//! A domain is a file in `$XL_STATE/domains`, by default in `/run/xl`.
#![forbid(unsafe_code)]

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use nix::sys::signal::{Signal, kill};
use nix::time::{ClockId, clock_gettime};
use nix::unistd::Pid;

const GUESTS: &str = "/run/guests";
/// The guests up to this number write every second, and the others seldom.
const BUSY: u64 = 4;
const SELDOM: u64 = 30;

fn main() -> Result<()> {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    fs::create_dir_all(folder())?;
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["list", ..] => list(),
        ["info"] => {
            println!("free_memory : {}\nxen_commandline : dom0_mem=512M", 65_536 - 66 * domains()?.len());
            Ok(())
        }
        ["-N", "create", _] | ["mem-set", ..] => Ok(()),
        ["create", file] => create(&fs::read_to_string(file)?),
        ["destroy", id] => {
            let (name, ..) = domains()?.into_iter().find(|(_, own, _)| own == id).context("no such domain")?;
            kill(Pid::from_raw(id.parse()?), Signal::SIGKILL)?;
            Ok(fs::remove_file(folder().join(name))?)
        }
        ["guest", name, disk] => guest(name, disk),
        _ => bail!("{arguments:?}: is not stood in for"),
    }
}

fn folder() -> PathBuf {
    std::env::var_os("XL_STATE").map_or_else(|| "/run/xl".into(), |state| Path::new(&state).join("domains"))
}

/// The name, the id and the UUID of each domain. Its id is that of its process.
fn domains() -> Result<Vec<(String, String, String)>> {
    let domain = |entry: fs::DirEntry| {
        let text = fs::read_to_string(entry.path()).ok()?;
        let (id, uuid) = text.split_once(' ')?;
        Some((entry.file_name().into_string().ok()?, id.to_owned(), uuid.to_owned()))
    };
    Ok(fs::read_dir(folder())?.flatten().filter_map(domain).collect())
}

fn list() -> Result<()> {
    let own = ("Domain-0".to_owned(), "0".to_owned(), "00000000-0000-0000-0000-000000000000".to_owned());
    let mut table = "Name ID Mem VCPUs\tState\tTime(s) UUID Reason-Code\tSecurity Label\n".to_owned();
    for (name, id, uuid) in [own].into_iter().chain(domains()?) {
        table += &format!("{name:40} {id:>5}    64     1     -b----       9.5 {uuid}        -                -\n");
    }
    Ok(std::io::stdout().write_all(table.as_bytes())?)
}

fn create(file: &str) -> Result<()> {
    let value = |key: &str| file.lines().find(|line| line.starts_with(key))?.split('"').nth(1);
    let name = value("name ").context("no name")?;
    let disk = format!("/dev/vg/{name}");
    let mut command = Command::new(std::env::current_exe()?);
    command
        .args(["guest", name, &disk])
        .process_group(0)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    // No process has such a large id.
    let id = if Path::new(&disk).exists() { command.spawn()?.id() } else { 10_000_000 + std::process::id() };
    Ok(fs::write(folder().join(name), format!("{id} {}", value("uuid ").context("no UUID")?))?)
}

fn guest(name: &str, disk: &str) -> Result<()> {
    fs::create_dir_all(GUESTS)?;
    let number: u64 = name.trim_start_matches(char::is_alphabetic).parse()?;
    let disk = File::options().write(true).open(disk)?;
    let mut log = File::create(format!("{GUESTS}/{name}"))?;
    let now = || clock_gettime(ClockId::CLOCK_BOOTTIME).map(|time| Duration::from(time).as_millis());
    for count in 0_u64.. {
        let began = now()?;
        disk.write_all_at(&count.to_le_bytes().repeat(512), count % 1024 * 4096)?;
        disk.sync_data()?;
        let ended = now()?;
        log.write_all(format!("{ended} {}\n", ended - began).as_bytes())?;
        std::thread::sleep(Duration::from_secs(if number <= BUSY { 1 } else { SELDOM }));
    }
    Ok(())
}
