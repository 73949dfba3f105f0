//! Finds out whether a guest is still booting. A guest counts as booted after its first write to a disk or, if it has a
//! probe, after its first answer to the probe.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::time::Duration;

/// A guest that has not written to any disk counts as booted after this time.
pub const LONG: Duration = Duration::from_secs(120);
/// A guest without a xen-blkback disk counts as booted after this time, once a listing has shown its domain as built.
const SHORT: Duration = Duration::from_secs(10);
/// Linux's xen-blkback has a folder for each disk of each domain here, `vbd-ID-DISK`.
const DISKS: &str = "/sys/bus/xen-backend/devices";

/// When each booting domain was first seen, by xl's id of the domain. `None`: its guest has booted.
#[derive(Debug, Default)]
pub struct Booting(BTreeMap<u32, Option<Duration>>);

impl Booting {
    /// Whether the domain with this id still boots. `answers` is the result of its probe, if it has one.
    pub fn is(&mut self, now: Duration, id: u32, is_built: bool, answers: Option<bool>) -> bool {
        // xl lists a new domain before it adds the disks, and on a busy host long before.
        self.look(now, id, |id| answers.or_else(|| has_written(Path::new(DISKS), id)).or((!is_built).then_some(false)))
    }

    fn look(&mut self, now: Duration, id: u32, has_written: impl Fn(u32) -> Option<bool>) -> bool {
        let since = self.0.entry(id).or_insert(Some(now));
        let has_booted = |since| match has_written(id) {
            Some(has_written) => has_written || now.saturating_sub(since) >= LONG,
            None => now.saturating_sub(since) >= SHORT,
        };
        if since.is_some_and(has_booted) {
            *since = None;
        }
        since.is_some()
    }

    /// Forgets all domains except those with these ids.
    pub fn keep(&mut self, ids: &BTreeSet<u32>) {
        self.0.retain(|id, _| ids.contains(id));
    }
}

/// Whether the domain has written to one of its disks. `None`: xen-blkback serves no disk of the domain, or not yet.
fn has_written(disks: &Path, id: u32) -> Option<bool> {
    let prefix = format!("vbd-{id}-");
    let entries = fs::read_dir(disks).into_iter().flatten().flatten();
    let ours = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(&prefix));
    let mut writes = ours.filter_map(|entry| {
        let text = fs::read_to_string(entry.path().join("statistics/wr_req")).ok()?;
        text.trim().parse::<u64>().ok()
    });
    let first = writes.next()?;
    Some(first > 0 || writes.any(|count| count > 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_guest_boots_until_it_writes_but_not_for_ever() {
        let mut booting = Booting::default();
        let second = Duration::from_secs;
        assert!(booting.look(second(4), 1, |_| None), "it has no disks yet");
        assert!(booting.look(second(5), 1, |_| Some(false)));
        assert!(!booting.look(second(9), 1, |_| Some(true)));
        assert!(!booting.look(second(10), 1, |_| Some(false)), "it has booted");
        assert!(booting.look(second(10), 2, |_| Some(false)));
        assert!(!booting.look(second(130), 2, |_| Some(false)), "it only reads");
        booting.keep(&BTreeSet::from([2]));
        assert!(booting.look(second(131), 1, |_| None), "another domain has the number now");
        assert!(!booting.look(second(141), 1, |_| None), "nothing shows its disks");
    }

    #[test]
    fn a_guest_has_not_booted_while_xl_builds_its_domain() {
        let (mut booting, second, id) = (Booting::default(), Duration::from_secs, u32::MAX);
        assert!(booting.is(second(0), id, false, None));
        assert!(booting.is(second(60), id, false, None), "its disks may still come");
        assert!(!booting.is(second(61), id, true, None), "it runs without any");
    }

    #[test]
    fn writes_to_any_disk_of_the_domain_count() {
        let folder = tempfile::tempdir().unwrap();
        let disk = |name: &str, writes: &str| {
            let statistics = folder.path().join(name).join("statistics");
            fs::create_dir_all(&statistics).unwrap();
            fs::write(statistics.join("wr_req"), writes).unwrap();
        };
        assert_eq!(has_written(folder.path(), 1), None);
        disk("vbd-1-51713", "0\n");
        disk("vbd-11-51713", "7\n");
        assert_eq!(has_written(folder.path(), 1), Some(false));
        disk("vbd-1-51714", "3\n");
        assert_eq!(has_written(folder.path(), 1), Some(true));
    }
}
