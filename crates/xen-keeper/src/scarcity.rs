//! Warns when domain 0 runs out of what each start needs: memory, and room for xl's logs and for LVM's archive.

use std::fs;
use std::path::Path;

use nines_proto::records::DefectCause::{HostFull, HostTight};
use nines_proto::records::{Defect, DefectCause};
use nix::sys::statvfs::statvfs;

/// Free space is a percentage of the total size, but of at most this many bytes. So a large disk with gigabytes left
/// causes no warning.
const MAX_REFERENCE_SIZE: u64 = 2560 << 20;
/// Each warning, with the percentage of free space below which it begins. The worst one is first.
const LEVELS: [(u64, DefectCause); 2] = [(4, HostFull), (10, HostTight)];
/// A warning ends only this many percent above its level, so that it does not flap.
const MARGIN: u64 = 2;

/// An amount of memory or of disk space, in bytes.
#[derive(Debug, Clone, Copy)]
struct Room {
    free: u64,
    all: u64,
}

/// Something that can run out.
struct Resource {
    /// `None`: it cannot be measured.
    room: Option<Room>,
    name: String,
    /// The command that shows it.
    command: String,
}

/// The warning that each of the three resources had at the last check.
#[derive(Debug, Default)]
pub struct Scarcity([Option<DefectCause>; 3]);

impl Scarcity {
    pub fn defects(&mut self) -> Vec<Defect> {
        let resources = [disk(&xen_host::monitor::log_folder()), disk("/etc/lvm".as_ref()), memory()];
        let mut defects = Vec::new();
        for (Resource { room, name, command }, former) in resources.into_iter().zip(&mut self.0) {
            *former = room.and_then(|room| cause(room, former.as_ref()));
            if let Some(cause) = former.clone() {
                defects.push(Defect { cause, what: format!("{name} is nearly full"), command });
            }
        }
        defects
    }
}

fn disk(folder: &Path) -> Resource {
    let room = statvfs(folder).ok().map(|it| Room {
        free: it.blocks_free().saturating_mul(it.fragment_size()),
        all: it.blocks().saturating_mul(it.fragment_size()),
    });
    Resource { room, name: format!("the disk of {}", folder.display()), command: format!("df -h {}", folder.display()) }
}

fn memory() -> Resource {
    let text = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let bytes = |name: &str| {
        let (_, rest) = text.split_once(name)?;
        let kib: u64 = rest.split_whitespace().next()?.parse().ok()?;
        Some(kib << 10)
    };
    let room = match (bytes("MemAvailable:"), bytes("MemTotal:")) {
        (Some(free), Some(all)) => Some(Room { free, all }),
        _ => None,
    };
    Resource { room, name: "domain 0's memory".into(), command: "free -m".into() }
}

/// The warning for this much room, if any. `former` is the warning of the last check.
fn cause(Room { free, all }: Room, former: Option<&DefectCause>) -> Option<DefectCause> {
    let percent = free.saturating_mul(100).checked_div(all.min(MAX_REFERENCE_SIZE))?;
    for (level, cause) in LEVELS {
        let margin = if former == Some(&cause) { MARGIN } else { 0 };
        if percent < level + margin {
            return Some(cause);
        }
    }
    None
}

#[test]
fn a_warning_comes_first_and_does_not_flap() {
    let mut former = None;
    let causes = [300, 250, 300, 100, 150, 160, 310].map(|free: u64| {
        former = cause(Room { free: free << 20, all: 1 << 40 }, former.as_ref());
        former.clone()
    });
    assert_eq!(causes, [None, Some(HostTight), Some(HostTight), Some(HostFull), Some(HostFull), Some(HostTight), None]);
    assert_eq!(
        [cause(Room { free: 20 << 20, all: 100 << 20 }, None), cause(Room { free: 0, all: 0 }, None)],
        [None, None]
    );
}
