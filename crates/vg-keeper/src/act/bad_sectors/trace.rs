//! Learns of failed reads from the kernel's tracing, so that their bad sectors can be recorded.
//!
//! The kernel's log is not enough: it has only ten failed requests in five seconds, and a dying disk uses those up. The
//! trace event `block_rq_error` has them all (Linux, `blk_update_request`).

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use nix::fcntl::OFlag;
use nix::mount::{MsFlags, mount};

const TRACING: &str = "/sys/kernel/tracing";
/// A buffer of our own disturbs nobody who traces the kernel. It outlasts a restart of vg-keeper, with its events.
const INSTANCE: &str = "instances/vg-keeper";
/// The order matters: events begin with the last one.
const SETTINGS: [(&str, &str); 4] = [
    ("buffer_size_kb", "64"),
    // Each line would begin with the name of a process.
    ("options/context-info", "0"),
    // ENODATA, EREMOTEIO and EILSEQ pass a gate. Other errors must not push those out of the buffer.
    ("events/block/block_rq_error/filter", "error == -61 || error == -121 || error == -84"),
    ("events/block/block_rq_error/enable", "1"),
];
/// One call takes at most this many events.
const MAX_EVENTS: usize = 1000;

/// A reader of the trace events. `None`: tracing has not begun, or the kernel does not allow it.
#[derive(Debug, Default)]
pub struct Trace(Option<BufReader<File>>);

impl Trace {
    /// Turns the trace event on, and opens the pipe that delivers it.
    ///
    /// # Errors
    /// The kernel has no such event, or is locked down.
    pub fn begin() -> io::Result<Self> {
        let instance = Path::new(TRACING).join(INSTANCE);
        // Only systemd mounts it by itself.
        if !Path::new(TRACING).join("instances").exists() {
            let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
            mount(Some("tracefs"), TRACING, Some("tracefs"), flags, None::<&str>)?;
        }
        fs::create_dir_all(&instance)?;
        SETTINGS.iter().try_for_each(|(file, value)| fs::write(instance.join(file), value))?;
        let pipe = File::options().read(true).custom_flags(OFlag::O_NONBLOCK.bits()).open(instance.join("trace_pipe"));
        Ok(Self(Some(BufReader::new(pipe?))))
    }

    /// The first sector of each read that has failed since the last call.
    pub fn news(&mut self) -> Vec<u64> {
        let lines = self.0.iter_mut().flat_map(|pipe| pipe.lines().map_while(Result::ok));
        lines.take(MAX_EVENTS).filter_map(|line| failed_read(&line)).collect()
    }
}

/// The first sector of the request in this event, if that is a read. The event's device is of no use: for NVMe it is a
/// hidden path, whose number sysfs does not show.
#[must_use]
pub fn failed_read(event: &str) -> Option<u64> {
    let (request, rest) = event.strip_prefix("block_rq_error: ")?.split_once(" () ")?;
    let (_device, kind) = request.split_once(' ')?;
    if !kind.starts_with('R') {
        return None;
    }
    let (sector, _length) = rest.split_once(" + ")?;
    sector.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_events_of_each_kernel_name_the_sector_of_a_read() {
        for event in
            ["block_rq_error: 259,1 R () 22528 + 8 [-61]", "block_rq_error: 8,16 RA () 22528 + 256 be,0,4 [-121]"]
        {
            assert_eq!(failed_read(event), Some(22528));
            assert!((0..event.len()).all(|end| failed_read(&event[..end]).is_none_or(|sector| sector == 22528)));
        }
        for other in ["block_rq_error: 259,1 WS () 22528 + 8 [-61]", "CPU:0 [LOST 12 EVENTS]"] {
            assert_eq!(failed_read(other), None, "{other}");
        }
    }
}
