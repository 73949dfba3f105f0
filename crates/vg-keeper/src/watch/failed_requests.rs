//! Parses the lines of the kernel's log about failed reads and flushes. The log is the only sign of the errors that no
//! gate queues, such as a medium error, and of the failed flushes that md ignores.

use replica::kernel_log::text_of;

/// The kinds of error that pass a gate, as the kernel names them (Linux, `blk_path_error` and `blk_errors`).
const PASSING: [&str; 3] = ["critical medium", "critical target", "protection"];

/// A request that has failed.
#[derive(Debug, PartialEq, Eq)]
pub struct Failure {
    /// The name in sysfs of a whole disk, or of a leg's gate.
    pub device: String,
    pub request: Request,
    /// No gate queues an error of this kind, so the layers above have got it.
    pub passes: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Request {
    /// With its first sector.
    Read(u64),
    Flush,
}

impl Failure {
    /// Parses a line of the log. `None`: it is about no failed read or flush.
    ///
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
        let (operation, _) = rest.split_once(':')?;
        let request = match operation {
            // These are the kernel's `REQ_OP_READ` and `REQ_OP_WRITE`.
            "0x0" => Request::Read(sector.parse().ok()?),
            // The kernel does not log the flush itself, but the empty write that has asked for it.
            "0x1" if rest.contains(" phys_seg 0 ") => Request::Flush,
            _ => return None,
        };
        let device = visible_nvme_disk(disk).unwrap_or_else(|| disk.into());
        Some(Self { device, request, passes: PASSING.contains(&kind) })
    }
}

/// nvme1c2n1 is the hidden path to the disk nvme1n1. `None`: `name` is no such path.
fn visible_nvme_disk(name: &str) -> Option<String> {
    let numbers = name.strip_prefix("nvme")?;
    let (subsystem, _) = numbers.split_once('c')?;
    let (_, namespace) = numbers.split_once('n')?;
    Some(format!("nvme{subsystem}n{namespace}"))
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
    }
}
