//! A daemon's heartbeat, called its **pulse**, by which cluster-join sees that the daemon's main loop does not hang.
//! See "Daemons that hang" in cluster-join(8).
//!
//! Each daemon has a file in a folder beside the control socket, which is in memory. It keeps the file open, and
//! overwrites its one line as the loop turns. That needs no answer, so it works while cluster-join is away.

use std::fmt;
use std::fs::{DirBuilder, File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use nines_proto::ctl::Client;

use crate::log;

/// The line is written at most this often.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);

/// The folder with the files of all daemons. `socket` is as for [`Client::path`].
#[must_use]
pub fn folder(socket: Option<&Path>) -> PathBuf {
    Client::path(socket).with_extension("pulses")
}

/// The line of a daemon's file. A daemon that has ended in order leaves spaces instead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Beat {
    pub process: u32,
    /// The thread that runs the main loop.
    pub thread: u32,
    /// The descriptor by which the process has this file open. It tells the daemon from a later process with its number.
    pub descriptor: u32,
    /// Zero until the loop has turned for the first time.
    pub count: u32,
}

impl Beat {
    /// All lines have this length, so that one write replaces a line.
    const LENGTH: usize = 44;

    #[must_use]
    pub fn parse(line: &str) -> Option<Self> {
        let words = line.strip_suffix('\n')?.split_whitespace();
        let numbers: Vec<u32> = words.map(str::parse).collect::<Result<_, _>>().ok()?;
        let [process, thread, descriptor, count] = numbers[..] else { return None };
        Some(Self { process, thread, descriptor, count })
    }
}

impl fmt::Display for Beat {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(out, "{:10} {:10} {:10} {:10}", self.process, self.thread, self.descriptor, self.count)
    }
}

/// Writes a daemon's heartbeat. If it is dropped without [`Pulse::end`], the daemon counts as crashed. The default
/// value writes nothing.
#[derive(Debug, Default)]
pub struct Pulse {
    /// The open file and its last line. `None`: nothing is written.
    file: Option<(File, Beat)>,
    written_at: Option<Instant>,
}

impl Pulse {
    /// A main loop that has nothing to do must turn at least this often.
    pub const LONGEST_WAIT: Duration = Duration::from_secs(15);

    /// Begins the pulse of the calling thread. `name` is that of the daemon's unit. A daemon that cannot make its file
    /// works unwatched, which is better than not at all.
    #[must_use]
    pub fn start(name: &str, socket: Option<&Path>) -> Self {
        let path = folder(socket).join(name);
        match create(&path) {
            Ok(file) => Self { file: Some(file), written_at: None },
            Err(error) => {
                log(format_args!("{}: {error}: a hang of this daemon would not be noticed", path.display()));
                Self::default()
            }
        }
    }

    /// Says that the main loop has turned.
    pub fn beat(&mut self) {
        let Some((file, beat)) = &mut self.file else { return };
        if self.written_at.is_some_and(|at| at.elapsed() < WRITE_INTERVAL) {
            return;
        }
        self.written_at = Some(Instant::now());
        beat.count = beat.count.checked_add(1).unwrap_or(1);
        // The line's page exists already, so this needs no free space.
        let _ = file.write_all_at(beat.to_string().as_bytes(), 0);
    }

    /// Says that the daemon ends because it was told to. The file stays, because a sandbox may forbid its removal.
    pub fn end(&mut self) {
        if let Some((file, _)) = self.file.take() {
            let _ = file.write_all_at(&[b' '; Beat::LENGTH], 0);
        }
    }
}

fn create(path: &Path) -> io::Result<(File, Beat)> {
    let folder = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    // The folder above has the control socket, which other users may have to reach.
    DirBuilder::new().recursive(true).mode(0o755).create(folder)?;
    let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(path)?;
    let beat = Beat {
        process: std::process::id(),
        thread: nix::unistd::gettid().as_raw().cast_unsigned(),
        descriptor: file.as_raw_fd().cast_unsigned(),
        count: 0,
    };
    file.write_all_at(beat.to_string().as_bytes(), 0)?;
    Ok((file, beat))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_keeps_its_format_and_no_part_of_it_is_read() {
        let line = include_str!("../../../tests/golden/cluster/pulse.txt");
        let beat = Beat { process: 812, thread: 812, descriptor: 7, count: 4_294_967_295 };
        assert_eq!(Beat::parse(line), Some(beat));
        assert_eq!(beat.to_string(), line);
        assert_eq!(line.len(), Beat::LENGTH);
        for length in 0..line.len() {
            assert_eq!(Beat::parse(&line[..length]), None);
        }
    }
}
