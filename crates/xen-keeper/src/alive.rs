//! Writes a heartbeat timestamp to this host's disk. After a power cut of all hosts, it is the only record of when the
//! outage of the domains began.

use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;
use std::{fs, thread};

use nines_cli::log;
use nines_sys::file::replace;
use xen_host::boot_files::folder;

use crate::stalls::Stalls;

/// Time between two timestamps. The recorded outage of a power cut can be too long by up to this time.
const WRITE_INTERVAL: Duration = Duration::from_secs(10);

/// The last timestamp, in seconds since 1970.
pub fn read() -> Option<u64> {
    fs::read_to_string(folder().join("alive")).ok()?.trim().parse().ok()
}

/// Starts a thread that writes the timestamps, so that a slow disk does not block the keeper. It writes none while the
/// host is sealed (its network traffic is blocked). The outage has begun with the seal, and no host may ever get to record that.
pub fn keep_writing(stalls: Stalls) {
    thread::spawn(move || {
        let folder = folder();
        let mut has_failed = false;
        loop {
            let written = if stalls.is_sealed() { Ok(()) } else { write(&folder) };
            if let Err(error) = &written
                && !has_failed
            {
                log(format_args!("{}: {error}", folder.display()));
            }
            has_failed = written.is_err();
            thread::sleep(WRITE_INTERVAL);
        }
    });
}

fn write(folder: &Path) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    replace(&folder.join("alive"), 0o644, |file| writeln!(file, "{}", nines_cli::now()))
}
