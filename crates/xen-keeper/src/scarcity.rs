//! Warns when domain 0 runs out of what each start needs: memory, and room for xl's logs and for LVM's archive.

use std::fs;
use std::path::Path;

use nines_proto::records::DefectCause::{HostFull, HostTight};
use nines_proto::records::{Defect, DefectCause};
use nix::sys::statvfs::statvfs;

/// What is free is measured against the whole size, but at most against this many bytes. A large disk is never tight with
/// gigabytes left.
const PLENTY: u64 = 2560 << 20;
/// The percentages of that below which each cause begins, the worst one first.
const LEVELS: [(u64, DefectCause); 2] = [(4, HostFull), (10, HostTight)];
/// A cause ends only this many percent above its level, so that it does not flap.
const MARGIN: u64 = 2;

/// The cause that each thing had at the last look.
#[derive(Debug, Default)]
pub struct Scarcity([Option<DefectCause>; 3]);

impl Scarcity {
    pub fn defects(&mut self) -> Vec<Defect> {
        let disk = |folder: &Path| {
            let bytes = statvfs(folder)
                .ok()
                .map(|it| [it.blocks_free(), it.blocks()].map(|n| n.saturating_mul(it.fragment_size())));
            (bytes, format!("the disk of {}", folder.display()), format!("df -h {}", folder.display()))
        };
        let things = [
            disk(&xen_host::monitor::log_folder()),
            disk("/etc/lvm".as_ref()),
            (memory(), "domain 0's memory".into(), "free -m".into()),
        ];
        let defects = things.into_iter().zip(&mut self.0).filter_map(|((bytes, name, command), former)| {
            *former = bytes.and_then(|bytes| cause(bytes, former.as_ref()));
            Some(Defect { cause: former.clone()?, what: format!("{name} is nearly full"), command })
        });
        defects.collect()
    }
}

/// The available bytes, and all.
fn memory() -> Option<[u64; 2]> {
    let text = fs::read_to_string("/proc/meminfo").ok()?;
    let bytes = |name| Some(text.split_once(name)?.1.split_whitespace().next()?.parse::<u64>().ok()? << 10);
    Some([bytes("MemAvailable:")?, bytes("MemTotal:")?])
}

fn cause([free, all]: [u64; 2], former: Option<&DefectCause>) -> Option<DefectCause> {
    let percent = free.saturating_mul(100).checked_div(all.min(PLENTY))?;
    LEVELS.into_iter().find(|(level, cause)| percent < level + MARGIN * u64::from(former == Some(cause))).map(|it| it.1)
}

#[test]
fn a_warning_comes_first_and_does_not_flap() {
    let mut former = None;
    let causes = [300, 250, 300, 100, 150, 160, 310].map(|free: u64| {
        former = cause([free << 20, 1 << 40], former.as_ref());
        former.clone()
    });
    assert_eq!(causes, [None, Some(HostTight), Some(HostTight), Some(HostFull), Some(HostFull), Some(HostTight), None]);
    assert_eq!([cause([20 << 20, 100 << 20], None), cause([0, 0], None)], [None, None]);
}
