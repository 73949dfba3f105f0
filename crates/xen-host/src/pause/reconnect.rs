//! Measures the last part of a migration's pause. The guest runs on its new host, but serves nobody until it has connected
//! its disks and NICs again.

use std::fs;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use super::Pause;
use crate::blkfront::frontend::BACK_ENDS;

/// A guest may have no driver for a device. Then that device never connects.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// How often the back ends are polled. The kernel does not report when their state changes.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the time from now until the domain `id` has connected its last device, or the limit if it connects none.
/// `None`: the domain is gone.
pub fn measure(id: u32) -> Option<Pause> {
    until_connected(CONNECT_TIMEOUT, || states(Path::new(BACK_ENDS), id))
}

/// `read_states` returns for each device whether it is connected.
fn until_connected(limit: Duration, mut read_states: impl FnMut() -> Vec<bool>) -> Option<Pause> {
    let since = Instant::now();
    let mut most_connected = 0;
    let mut pause = None;
    loop {
        let states = read_states();
        let connected = states.iter().filter(|is_connected| **is_connected).count();
        if connected > most_connected {
            most_connected = connected;
            pause = Some(Pause::since(since));
        }
        if connected == states.len() {
            return pause;
        }
        if since.elapsed() >= limit {
            return pause.or_else(|| Some(Pause::since(since)));
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// For each disk and NIC of the domain, whether it is connected.
fn states(back_ends: &Path, id: u32) -> Vec<bool> {
    let prefixes = ["vbd", "vif"].map(|kind| format!("{kind}-{id}-"));
    let entries = fs::read_dir(back_ends).into_iter().flatten().flatten();
    entries
        .filter(|entry| prefixes.iter().any(|prefix| entry.file_name().to_string_lossy().starts_with(prefix)))
        .filter_map(|entry| fs::read_to_string(entry.path().join("state")).ok())
        .map(|state| state.trim_end() == "Connected")
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_lasts_until_the_last_device_has_connected() {
        let mut looks = [[false, false], [true, false], [true, false], [true, true]].into_iter();
        let pause = until_connected(CONNECT_TIMEOUT, || looks.next().unwrap().into()).unwrap();
        assert!(pause.length >= 3 * POLL_INTERVAL, "{pause:?}");
    }

    #[test]
    fn a_device_that_never_connects_does_not_count() {
        let limit = 5 * POLL_INTERVAL;
        assert!(until_connected(limit, || vec![true, false]).unwrap().length < limit);
        assert!(
            until_connected(POLL_INTERVAL, || vec![false]).unwrap().length >= POLL_INTERVAL,
            "unless no other does"
        );
        assert!(until_connected(Duration::MAX, Vec::new).is_none(), "the domain is gone");
    }

    #[test]
    fn only_the_disks_and_cards_of_the_domain_are_looked_at() {
        let folder = tempfile::tempdir().unwrap();
        for (name, state) in
            [("vbd-1-2049", "Connected"), ("vif-1-0", "InitWait"), ("vif-11-0", "Connected"), ("pci-1-0", "Closed")]
        {
            fs::create_dir(folder.path().join(name)).unwrap();
            fs::write(folder.path().join(name).join("state"), format!("{state}\n")).unwrap();
        }
        let mut states = states(folder.path(), 1);
        states.sort_unstable();
        assert_eq!(states, [false, true]);
    }
}
