//! Watches the disk and network counters of this host's guests. The keeper uses them to tell when a guest has booted, and
//! when it last worked. Counters that stand still prove nothing by themselves, because an idle guest may do no I/O for hours.

use std::collections::BTreeMap;
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use xen_host::load::{Device, READS, SENT_PACKETS, WRITES};

use crate::news::{News, tell};

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// For how many seconds a domain is remembered after its devices have gone. The keeper asks for it after its end.
const RETENTION: u64 = 600;

/// What the devices of one domain have shown. All times are in seconds since 1970.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Activity {
    /// When it first and last had a disk or a NIC.
    pub first_seen: u64,
    pub last_seen: u64,
    /// The domain ran before this keeper did, so its first write may have been long before it was seen.
    pub was_running: bool,
    /// xen-blkback serves one of its disks. The requests to other disks cannot be seen.
    pub has_disks: bool,
    pub first_write: Option<u64>,
    pub first_frame: Option<u64>,
    /// When it last read, wrote or sent.
    pub last_sign: Option<u64>,
}

/// The sums over all devices of a domain.
#[derive(Debug, Clone, Copy, Default)]
struct Counts {
    has_disks: bool,
    reads: u64,
    writes: u64,
    frames: u64,
}

#[derive(Debug)]
struct Tracked {
    /// The counters at the last reading.
    counts: Counts,
    activity: Activity,
}

/// The activity of this host's domains, by xl's id.
#[derive(Debug, Clone, Default)]
pub struct Activities(Arc<Mutex<BTreeMap<u32, Tracked>>>);

impl Activities {
    /// Reads the counters from now on, and reports the first write and the first frame of each domain.
    pub fn watch(news: Sender<News>) -> Self {
        let activities = Self::default();
        activities.note(nines_cli::now(), &read_counts());
        for domain in activities.0.lock().unwrap_or_else(PoisonError::into_inner).values_mut() {
            domain.activity.was_running = true;
        }
        let shared = activities.clone();
        thread::spawn(move || {
            loop {
                thread::sleep(POLL_INTERVAL);
                let counts = read_counts();
                if shared.note(nines_cli::now(), &counts) {
                    tell(&news);
                }
            }
        });
        activities
    }

    /// `None`: no device of the domain has been seen.
    pub fn of(&self, id: u32) -> Option<Activity> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&id).map(|domain| domain.activity)
    }

    /// Returns whether a domain has written or sent for the first time.
    fn note(&self, time: u64, counts: &BTreeMap<u32, Counts>) -> bool {
        let mut domains = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut has_news = false;
        for (id, now) in counts {
            let new =
                Tracked { counts: Counts::default(), activity: Activity { first_seen: time, ..Activity::default() } };
            let Tracked { counts: former, activity } = domains.entry(*id).or_insert(new);
            activity.last_seen = time;
            activity.has_disks |= now.has_disks;
            // A sum falls when a device goes, which is no sign of life.
            if now.reads > former.reads || now.writes > former.writes || now.frames > former.frames {
                activity.last_sign = Some(time);
            }
            if now.writes > 0 && activity.first_write.is_none() {
                activity.first_write = Some(time);
                has_news = true;
            }
            if now.frames > 0 && activity.first_frame.is_none() {
                activity.first_frame = Some(time);
                has_news = true;
            }
            *former = *now;
        }
        domains.retain(|_, domain| domain.activity.last_seen.abs_diff(time) <= RETENTION);
        has_news
    }
}

fn read_counts() -> BTreeMap<u32, Counts> {
    let mut domains = BTreeMap::<u32, Counts>::new();
    for disk in Device::disks() {
        let counts = domains.entry(disk.id).or_default();
        // The counters appear when xen-blkback has opened the disk.
        let Some(writes) = disk.count(WRITES) else { continue };
        counts.has_disks = true;
        counts.writes = counts.writes.saturating_add(writes);
        counts.reads = counts.reads.saturating_add(disk.count(READS).unwrap_or(0));
    }
    for nic in Device::cards() {
        let counts = domains.entry(nic.id).or_default();
        counts.frames = counts.frames.saturating_add(nic.count(SENT_PACKETS).unwrap_or(0));
    }
    domains
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_growing_counter_is_a_sign_of_life_and_the_last_one_outlasts_the_domain() {
        let activities = Activities::default();
        let samples = [(10, 0, 0, 0), (12, 9, 0, 0), (14, 9, 0, 2), (16, 9, 5, 2), (18, 9, 6, 2), (20, 0, 0, 2)];
        let news = samples.map(|(time, reads, writes, frames)| {
            activities.note(time, &[(7, Counts { has_disks: true, reads, writes, frames })].into())
        });
        assert_eq!(news, [false, false, true, true, false, false]);
        activities.note(90, &BTreeMap::new());
        let activity = activities.of(7).unwrap();
        assert_eq!((activity.first_seen, activity.last_seen), (10, 20));
        assert_eq!([activity.first_frame, activity.first_write, activity.last_sign], [14, 16, 18].map(Some));
        activities.note(900, &BTreeMap::new());
        assert_eq!(activities.of(7), None);
    }
}
