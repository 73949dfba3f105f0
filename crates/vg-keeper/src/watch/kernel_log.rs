//! The kernel's log. It alone tells of the errors that pass a gate, and of those that md ignores.

use std::fs::File;
use std::io::Read;
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::thread;
use std::time::{Duration, Instant};

use nines_sys::poll::poll_until;
use nix::fcntl::OFlag;
use nix::poll::{PollFd, PollFlags};

/// One call takes at most this many lines from the log.
const LINES: usize = 1000;
/// The kinds of error that pass a gate, as the kernel names them (Linux, `blk_path_error` and `blk_errors`).
const PASSING: [&str; 3] = ["critical medium", "critical target", "protection"];

/// A reader of the log, which begins at the oldest line.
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
        let mut line = [0; 8192];
        let next = || {
            let length = self.0.as_mut()?.read(&mut line).ok().filter(|length| *length > 0)?;
            Some(String::from_utf8_lossy(&line[..length]).into_owned())
        };
        std::iter::from_fn(next).take(LINES).collect()
    }

    /// Waits for a line, but no longer than `limit`.
    pub fn wait(&self, limit: Duration) {
        let poll =
            |file: &File| poll_until(&mut [PollFd::new(file.as_fd(), PollFlags::POLLIN)], Some(Instant::now() + limit));
        if self.0.as_ref().is_none_or(|file| poll(file).is_err()) {
            thread::sleep(limit);
        }
    }
}

/// The number of a line. It grows until the next boot.
pub fn number(line: &str) -> Option<u64> {
    line.split(',').nth(1)?.parse().ok()
}

/// The text of a line of the kernel. Levels from 8 on are those of programs that write to the log.
fn text_of(line: &str) -> Option<&str> {
    let (header, text) = line.split_once(';')?;
    header.split(',').next()?.parse::<u8>().ok().filter(|level| *level < 8).map(|_| text)
}

/// The minor number of a leg's gate that a resync could not read (Linux, `raid1.c`, `fix_sync_read_error`). A guest's read
/// causes this line only if several legs are in sync, and all fail it.
#[must_use]
pub fn unreadable_source(line: &str) -> Option<u32> {
    let (minor, _) = text_of(line)?.strip_prefix("md/raid1:mdX: dm-")?.split_once(": unrecoverable I/O read error")?;
    minor.parse().ok()
}

/// A request that has failed.
#[derive(Debug, PartialEq, Eq)]
pub struct Failure {
    /// The name in sysfs of a whole disk, or of a leg's gate.
    pub device: String,
    pub request: Request,
    /// No gate holds such an error back.
    pub passes: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Request {
    /// With its first sector.
    Read(u64),
    Flush,
}

impl Failure {
    /// The line is that of `blk_print_req_error` (Linux, `block/blk-mq.c`), or of `md_end_flush` (`drivers/md/md.c`). The
    /// kernel prints only ten of the first kind in five seconds, and Linux 6.1 lacks the second.
    #[must_use]
    pub fn parse(line: &str) -> Option<Self> {
        let text = text_of(line)?;
        if let Some((gate, error)) = text.strip_prefix("md: ").and_then(|rest| rest.split_once(" flush io error ")) {
            // EIO comes from a gate that was failed on purpose.
            let (error, _) = error.split_once('\n')?;
            return (error != "-5").then(|| Self { device: gate.into(), request: Request::Flush, passes: true });
        }
        let (kind, rest) = text.split_once(" error, dev ")?;
        let (disk, rest) = rest.split_once(", sector ")?;
        let (sector, rest) = rest.split_once(" op ")?;
        let request = match rest.split_once(':')?.0 {
            "0x0" => Request::Read(sector.parse().ok()?),
            // The kernel does not log the flush itself, but the empty write that has asked for it.
            "0x1" if rest.contains(" phys_seg 0 ") => Request::Flush,
            _ => return None,
        };
        // nvme1c2n1 is the hidden path to the disk nvme1n1.
        let path = disk.strip_prefix("nvme").and_then(|rest| Some((rest.split_once('c')?.0, rest.split_once('n')?.1)));
        let device = path.map_or_else(|| disk.into(), |(subsystem, namespace)| format!("nvme{subsystem}n{namespace}"));
        Some(Self { device, request, passes: PASSING.contains(&kind) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_line_of_the_kernel_names_a_failure() {
        let read =
            "3,512,9000,-;critical medium error, dev nvme2c3n1, sector 22528 op 0x0:(READ) flags 0x0 phys_seg 1\n";
        let flush = "3,513,9000,-;I/O error, dev vdc, sector 0 op 0x1:(WRITE) flags 0x800 phys_seg 0 prio class 0\n";
        let md = "3,514,9000,-;md: dm-12 flush io error -61\n";
        for (line, device, request, passes) in [
            (read, "nvme2n1", Request::Read(22528), true),
            (&read.replace("nvme2c3n1", "nvme0n1"), "nvme0n1", Request::Read(22528), true),
            (flush, "vdc", Request::Flush, false),
            (md, "dm-12", Request::Flush, true),
        ] {
            let wanted = Failure { device: device.into(), request, passes };
            assert!((0..line.len()).all(|end| Failure::parse(&line[..end]).is_none_or(|read| read == wanted)));
            assert_eq!(Failure::parse(line), Some(wanted));
        }
        for line in [read.replace("0x0:(READ)", "0x1:(WRITE)"), md.replace("-61", "-5"), format!("1{flush}")] {
            assert_eq!(Failure::parse(&line), None, "{line}");
        }
        assert_eq!(number(md), Some(514));
    }

    #[test]
    fn only_a_line_of_dm_raid_names_the_source_of_a_resync() {
        let line = "2,443,58297534,-;md/raid1:mdX: dm-15: unrecoverable I/O read error for block 12288\n";
        assert_eq!(unreadable_source(line), Some(15));
        assert!((0..line.len()).all(|end| unreadable_source(&line[..end]).is_none_or(|minor| minor == 15)));
        for other in [line.replace("mdX", "md0"), format!("1{line}")] {
            assert_eq!(unreadable_source(&other), None, "{other}");
        }
    }
}
