//! Reads the kernel's log, and finds the resyncs in it that have met a bad sector.

use std::fs::File;
use std::io::{ErrorKind, Read};
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::thread;
use std::time::{Duration, Instant};

use nines_sys::poll::poll_until;
use nix::fcntl::OFlag;
use nix::poll::{PollFd, PollFlags};

/// One call takes at most this many lines from the log.
const MAX_LINES: usize = 1000;

/// A reader of the log, which begins at the oldest line. If `/dev/kmsg` cannot be opened, it never returns a line.
#[derive(Debug)]
pub struct KernelLog(Option<File>);

impl Default for KernelLog {
    fn default() -> Self {
        Self(File::options().read(true).custom_flags(OFlag::O_NONBLOCK.bits()).open("/dev/kmsg").ok())
    }
}

impl KernelLog {
    /// The next lines, each with its header `LEVEL,NUMBER,TIME,FLAGS;`.
    pub fn news(&mut self) -> Vec<String> {
        let Some(file) = &mut self.0 else { return Vec::new() };
        let mut buffer = [0; 8192];
        std::iter::from_fn(|| read_line(file, &mut buffer)).take(MAX_LINES).collect()
    }

    /// All lines so far that were not read yet.
    pub fn rest(&mut self) -> impl Iterator<Item = String> {
        std::iter::from_fn(|| Some(self.news()).filter(|lines| !lines.is_empty())).flatten()
    }

    /// Waits for a line, but no longer than `limit`.
    pub fn wait(&self, limit: Duration) {
        let Some(file) = &self.0 else { return thread::sleep(limit) };
        let polled = poll_until(&mut [PollFd::new(file.as_fd(), PollFlags::POLLIN)], Some(Instant::now() + limit));
        if polled.is_err() {
            thread::sleep(limit);
        }
    }
}

fn read_line(file: &mut File, buffer: &mut [u8]) -> Option<String> {
    let read = match file.read(buffer) {
        // After lines were overwritten, one read fails, and the next one has the oldest line.
        Err(error) if error.kind() == ErrorKind::BrokenPipe => file.read(buffer),
        read => read,
    };
    let length = read.ok().filter(|length| *length > 0)?;
    Some(String::from_utf8_lossy(&buffer[..length]).into_owned())
}

/// The number of a line. It grows until the next boot.
#[must_use]
pub fn number(line: &str) -> Option<u64> {
    line.split(',').nth(1)?.parse().ok()
}

/// The text of a line of the kernel. Levels from 8 on are those of programs that write to the log.
#[must_use]
pub fn text_of(line: &str) -> Option<&str> {
    let (header, text) = line.split_once(';')?;
    let level: u8 = header.split(',').next()?.parse().ok()?;
    (level < 8).then_some(text)
}

/// A resync could not read its source, and has left a gap in its targets.
///
/// md notes such a resync as done up to a place behind the bad sector. It then takes a target out of the array, but only if no
/// request to that is under way. Otherwise it goes on from that place, and in the end calls the target in sync (Linux 6.1 and
/// 6.12, `drivers/md/md.c`, `md_do_sync` and `remove_and_add_spares`). Only the log tells of the gap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gap {
    /// The minor number of the source's gate.
    pub source: u32,
    /// The first sector of the request that has failed.
    pub sector: u64,
}

impl Gap {
    /// The line is that of `fix_sync_read_error` (Linux, `drivers/md/raid1.c`). A guest's read causes the same line only if
    /// several legs are in sync, and all fail it.
    #[must_use]
    pub fn parse(line: &str) -> Option<Self> {
        let text = text_of(line)?.strip_prefix("md/raid1:mdX: dm-")?;
        let (source, rest) = text.split_once(": unrecoverable I/O read error for block ")?;
        let (sector, _) = rest.split_once('\n')?;
        Some(Self { source: source.parse().ok()?, sector: sector.parse().ok()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_line_of_dm_raid_tells_of_a_gap() {
        let line = "2,443,58297534,-;md/raid1:mdX: dm-15: unrecoverable I/O read error for block 12288\n";
        assert_eq!((Gap::parse(line), number(line)), (Some(Gap { source: 15, sector: 12288 }), Some(443)));
        assert!((0..line.len()).all(|end| Gap::parse(&line[..end]).is_none()));
        for other in [line.replace("mdX", "md0"), format!("1{line}")] {
            assert_eq!(Gap::parse(&other), None, "{other}");
        }
    }
}
