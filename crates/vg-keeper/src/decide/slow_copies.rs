//! Decides when a copy is too slow to keep, and when a disk's driver hangs.
//!
//! A mirror writes only as fast as its slowest copy. So vg-keeper samples the kernel's I/O counters of each gate and
//! each mirror, and compares the latencies. A copy that is much slower than another one is dropped for a while: its
//! "pause".

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The requests of a gate are averaged over this time.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
/// A copy is slow if its requests have taken over [`SLOW_MILLIS`] milliseconds on average in each sample of this time.
const SLOW_WINDOW: Duration = Duration::from_secs(60);
const SLOW_MILLIS: u64 = 1000;
/// A resync counts as slow when this many samples in a row are slow. One would not do: a short outage of the link makes one.
const SLOW_SAMPLES: usize = 3;
/// A resync or a move may keep a sound disk that busy. Then the copy is dropped only if a write of the guest takes this long too.
const HOLD_UP_THRESHOLD: Duration = Duration::from_secs(10);
/// A slow copy is dropped only if another copy is this many times faster. Otherwise the cause is the guest's load.
const FASTER_FACTOR: u64 = 20;
/// Seconds until a slow copy is tried again. The pause doubles each time, at most [`DOUBLINGS`] times.
const PAUSE_SECONDS: u64 = 120;
const DOUBLINGS: u32 = 9;
/// The pause is short again when a copy has not been slow for this long.
const PAUSE_RESET_PERIOD: Duration = Duration::from_secs(2 * 86_400);

/// The kernel's I/O counters of a block device.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Load {
    /// The number of reads and writes that have ended.
    pub ended: u64,
    /// The milliseconds that those requests have taken together.
    pub millis: u64,
    /// The number of requests that are in flight.
    pub under_way: u64,
}

/// The recent I/O counters of this host's gates and mirrors, by the id of the volume.
#[derive(Debug, Default)]
pub struct IoHistories {
    gates: BTreeMap<String, IoHistory>,
    /// How often each copy was dropped for being slow, and when last.
    drops: BTreeMap<String, (u32, Duration)>,
}

/// The recent I/O counters of one device. Times count from the start of vg-keeper.
#[derive(Debug, Default)]
struct IoHistory {
    /// The counters at the start of each sample, the oldest first.
    samples: VecDeque<(Duration, Load)>,
    /// The counters of the last samples in which a request has ended.
    latest: VecDeque<Load>,
    /// When a request last ended, or none was under way.
    last_progress: Duration,
    /// How many requests had ended by then.
    ended: u64,
    /// When the counters were last read.
    noted: Duration,
    /// When a resync or a move last used the disk.
    copied: Option<Duration>,
    /// When a request last took [`HOLD_UP_THRESHOLD`].
    held_up: Option<Duration>,
}

impl IoHistories {
    /// Notes the counters of a gate. `None`: the gate is closed, and the time that requests wait in it says nothing about
    /// its disk's speed. The disk `is_copying` in a resync or a move.
    pub fn note(&mut self, now: Duration, id: &str, load: Option<Load>, is_copying: bool) {
        let Some(load) = load else {
            self.gates.remove(id);
            return;
        };
        let new = || IoHistory { last_progress: now, ended: load.ended, ..IoHistory::default() };
        let history = self.gates.entry(id.to_owned()).or_insert_with(new);
        let IoHistory { samples, latest, last_progress, ended, noted, copied, .. } = history;
        *noted = now;
        let has_ended = latest.back().is_none_or(|last| last.ended != load.ended);
        if has_ended {
            latest.push_back(load);
            latest.drain(..latest.len().saturating_sub(SLOW_SAMPLES + 1));
        }
        if load.under_way == 0 || load.ended != *ended {
            *last_progress = now;
            *ended = load.ended;
        }
        if is_copying {
            *copied = Some(now);
        }
        if samples.back().is_none_or(|(time, _)| now >= *time + SAMPLE_INTERVAL) {
            samples.push_back((now, load));
            while samples.get(1).is_some_and(|(time, _)| now >= *time + SLOW_WINDOW) {
                samples.pop_front();
            }
        }
        if (has_ended || load.under_way > 0) && history.is_held_up(now) {
            history.held_up = Some(now);
        }
    }

    /// Whether it is time to read the counters of this gate again.
    #[must_use]
    pub fn is_due(&self, now: Duration, id: &str) -> bool {
        self.gates.get(id).is_none_or(|history| now >= history.noted + SAMPLE_INTERVAL)
    }

    /// Forgets the gates that are gone.
    pub fn retain(&mut self, now: Duration, exists: impl Fn(&str) -> bool) {
        self.gates.retain(|id, _| exists(id));
        self.drops.retain(|_, (_, last)| now < *last + PAUSE_RESET_PERIOD);
    }

    /// For how long the gate has had requests under way, of which none has ended, when its counters were last read.
    #[must_use]
    pub fn stands_still(&self, id: &str) -> Duration {
        self.gates.get(id).map_or(Duration::ZERO, |history| history.noted.saturating_sub(history.last_progress))
    }

    /// Whether the gate had requests when its counters were first read, and has ended none since.
    #[must_use]
    pub fn has_ended_nothing(&self, id: &str) -> bool {
        self.gates.get(id).is_some_and(|history| history.latest.len() == 1 && history.latest[0].under_way > 0)
    }

    /// If the copy `id` is slow and one of the copies `others` is much faster: the seconds for which to do without it.
    /// `is_held_up` is about the guest, see [`HOLD_UP_THRESHOLD`].
    #[must_use]
    pub fn pause<'a>(&self, id: &str, mut others: impl Iterator<Item = &'a str>, is_held_up: bool) -> Option<u64> {
        let history = self.gates.get(id)?;
        let is_busy_copying = history.has_copied() && !is_held_up;
        if !history.is_slow() || is_busy_copying {
            return None;
        }
        let own = history.mean()?;
        // A disk that hangs has a good average, because that has only the requests which have ended.
        let moving = |other: &str| self.gates.get(other).filter(|history| history.last_progress == history.noted);
        let is_faster =
            |other: &str| moving(other).and_then(IoHistory::mean).is_some_and(|it| it <= own / FASTER_FACTOR);
        others.any(is_faster).then(|| self.next_pause(id))
    }

    /// As [`Self::pause`], for a copy that is being filled from one of `others`. In a resync md writes its superblocks and bitmaps
    /// again and again, page by page, and the guest's writes wait for all of those.
    #[must_use]
    pub fn pause_of_resync<'a>(&self, id: &str, mut others: impl Iterator<Item = &'a str>) -> Option<u64> {
        let own = self.gates.get(id).filter(|history| history.is_slow_now())?.latest_mean()?;
        let is_faster = |other: &str| {
            self.gates.get(other).and_then(IoHistory::latest_mean).is_some_and(|it| it <= own / FASTER_FACTOR)
        };
        others.any(is_faster).then(|| self.next_pause(id))
    }

    /// Whether the last requests of this device have taken, or are taking, too long for a guest.
    #[must_use]
    pub fn is_held_up(&self, id: &str) -> bool {
        self.gates.get(id).is_some_and(|history| history.held_up == Some(history.noted))
    }

    /// Whether the gate `id` has held the writes of `mirror` up in the last minute, and is still slow.
    #[must_use]
    pub fn holds_up(&self, now: Duration, id: &str, mirror: &str) -> bool {
        let held_up = self.gates.get(mirror).and_then(|history| history.held_up);
        held_up.is_some_and(|last| now < last + SLOW_WINDOW) && self.gates.get(id).is_some_and(IoHistory::is_slow_now)
    }

    fn next_pause(&self, id: &str) -> u64 {
        PAUSE_SECONDS << self.drops.get(id).map_or(0, |(times, _)| DOUBLINGS.min(*times))
    }

    /// Notes that the record lists the copy as slow.
    pub fn dropped(&mut self, now: Duration, id: &str) {
        let Some(history) = self.gates.remove(id) else { return };
        if history.is_slow() || history.is_slow_now() {
            let (times, last) = self.drops.entry(id.to_owned()).or_default();
            *times = times.saturating_add(1);
            *last = now;
        }
    }
}

impl IoHistory {
    /// The average milliseconds of a request in the whole window. `None`: none has ended, or the window is not full.
    fn mean(&self) -> Option<u64> {
        let (from, first) = self.samples.front()?;
        let (to, last) = self.samples.back()?;
        if *to >= *from + SLOW_WINDOW { mean(first, last) } else { None }
    }

    /// Whether a resync or a move has used the disk during the window.
    fn has_copied(&self) -> bool {
        self.copied.is_some_and(|last| self.samples.front().is_some_and(|(from, _)| *from <= last))
    }

    fn is_held_up(&self, now: Duration) -> bool {
        let mut newest_first = self.latest.iter().rev();
        let newest = newest_first.next();
        let previous = newest_first.next();
        let millis = match (previous, newest) {
            (Some(from), Some(to)) => mean(from, to).unwrap_or(0),
            _ => 0,
        };
        let last_took = Duration::from_millis(millis);
        let stands_still = now.saturating_sub(self.last_progress);
        stands_still.max(last_took) >= HOLD_UP_THRESHOLD
    }

    fn latest_mean(&self) -> Option<u64> {
        mean(self.latest.front()?, self.latest.back()?)
    }

    /// Whether the last [`SLOW_SAMPLES`] samples in which a request has ended were all slow.
    fn is_slow_now(&self) -> bool {
        let means = self.latest.iter().zip(self.latest.iter().skip(1)).filter_map(|(from, to)| mean(from, to));
        means.filter(|millis| *millis > SLOW_MILLIS).count() == SLOW_SAMPLES
    }

    /// Whether the device had requests in at least half of the window, and all of its samples were slow.
    fn is_slow(&self) -> bool {
        let pairs = || self.samples.iter().zip(self.samples.iter().skip(1)).map(|((_, from), (_, to))| (from, to));
        let busy = pairs().filter(|(from, to)| to.under_way > 0 || to.ended != from.ended).count();
        let means = || pairs().filter_map(|(from, to)| mean(from, to));
        // One long request is an outage.
        2 * busy >= self.samples.len() && means().count() > 1 && means().all(|millis| millis > SLOW_MILLIS)
    }
}

/// The average milliseconds of the requests that have ended between two readings. `None`: there are none.
fn mean(from: &Load, to: &Load) -> Option<u64> {
    // The kernel's milliseconds have 32 bits, and wrap.
    let millis = to.millis.wrapping_sub(from.millis) & u64::from(u32::MAX);
    millis.checked_div(to.ended.wrapping_sub(from.ended))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each second both copies finish one request, after so many milliseconds. Returns the pause of the first copy.
    fn after(paces: &mut IoHistories, seconds: u64, millis: impl Fn(u64) -> [u64; 2], is_copying: bool) -> Option<u64> {
        let mut loads = [Load::default(); 2];
        for second in 0..=seconds {
            for ((id, load), millis) in ["a", "b"].into_iter().zip(&mut loads).zip(millis(second)) {
                (load.ended, load.millis) = (load.ended + 1, load.millis + millis);
                paces.note(Duration::from_secs(second), id, Some(*load), is_copying && second == 30);
            }
        }
        paces.pause("a", ["b"].into_iter(), false)
    }

    #[test]
    fn a_copy_is_slow_after_a_minute_of_slow_requests_beside_a_fast_copy() {
        let pause = |seconds, millis: [u64; 2]| after(&mut IoHistories::default(), seconds, |_| millis, false);
        assert_eq!(pause(60, [1200, 60]), Some(120));
        assert_eq!([pause(55, [1200, 60]), pause(600, [900, 1]), pause(600, [1200, 61])], [None; 3]);
    }

    #[test]
    fn a_hiccup_or_a_resync_makes_no_copy_slow() {
        let hiccup = |second| [if second == 30 { 100_000 } else { 5 }, 5];
        assert_eq!(after(&mut IoHistories::default(), 60, hiccup, false), None);
        assert_eq!(after(&mut IoHistories::default(), 80, |_| [5000, 5], true), None);
    }

    /// The pause of the first copy after a minute. The functions give a copy's ended requests and their milliseconds, by the second.
    fn after_a_minute(own: fn(u64) -> (u64, u64), other: fn(u64) -> (u64, u64)) -> Option<u64> {
        let mut paces = IoHistories::default();
        for second in (0..=60).step_by(5) {
            for (id, (ended, millis)) in [("a", own(second)), ("b", other(second))] {
                paces.note(Duration::from_secs(second), id, Some(Load { ended, millis, under_way: 1 }), false);
            }
        }
        paces.pause("a", ["b"].into_iter(), true)
    }

    #[test]
    fn no_copy_is_dropped_for_one_long_request_or_beside_one_that_hangs() {
        assert_eq!(after_a_minute(|now| (now, now * 2000), |now| (now, now)), Some(120));
        assert_eq!(after_a_minute(|now| (now / 60, now / 60 * 60_000), |now| (now, now)), None);
        assert_eq!(after_a_minute(|now| (now, now * 2000), |now| (now.min(50), now.min(50))), None);
    }

    #[test]
    fn a_resync_is_slow_if_its_requests_take_over_a_second_again_and_again() {
        let pause = |millis: &[[u64; 2]]| {
            let mut paces = IoHistories::default();
            let mut loads = [Load::default(); 2];
            for (millis, turn) in [[0, 0]].iter().chain(millis).zip(0..) {
                for ((id, load), millis) in ["a", "b"].into_iter().zip(&mut loads).zip(millis) {
                    (load.ended, load.millis) = (load.ended + 1, load.millis + millis);
                    paces.note(SAMPLE_INTERVAL * turn, id, Some(*load), true);
                }
            }
            paces.pause_of_resync("a", ["b"].into_iter())
        };
        assert_eq!(pause(&[[5, 5], [1500, 5], [2000, 5], [1500, 5]]), Some(120));
        assert_eq!(pause(&[[900, 5]; 9]), None, "a busy disk");
        assert_eq!(pause(&[[5, 5], [90_000, 5], [5, 5]]), None, "an outage");
        assert_eq!(pause(&[[9000, 1000]; 9]), None, "a busy host");
    }

    #[test]
    fn a_guest_is_held_up_by_a_write_of_ten_seconds() {
        let mut paces = IoHistories::default();
        let looks = [(0, 0, 0), (5, 2, 4000), (10, 2, 4000), (15, 2, 4000), (20, 3, 19_000), (25, 9, 20_000)];
        let looks = looks.map(|(second, ended, millis)| {
            let now = Duration::from_secs(second);
            paces.note(now, "a", Some(Load { ended, millis, under_way: 1 }), true);
            paces.is_held_up("a")
        });
        assert_eq!(looks, [false, false, false, true, true, false]);
    }

    #[test]
    fn the_pause_doubles_each_time() {
        let mut paces = IoHistories::default();
        let pauses = [(); 3].map(|()| {
            let pause = after(&mut paces, 60, |_| [5000, 5], false);
            ["a", "a", "b"].into_iter().for_each(|id| paces.dropped(Duration::ZERO, id));
            pause
        });
        assert_eq!(pauses, [120, 240, 480].map(Some));
    }

    #[test]
    fn a_driver_hangs_while_requests_are_under_way_and_none_ends() {
        let mut paces = IoHistories::default();
        let looks = [(0, 7, 0), (10, 7, 0), (11, 7, 1), (50, 7, 2), (51, 8, 1)].map(|(second, ended, under_way)| {
            paces.note(Duration::from_secs(second), "a", Some(Load { ended, millis: 0, under_way }), false);
            paces.stands_still("a").as_secs()
        });
        assert_eq!(looks, [0, 0, 1, 40, 0]);
    }

    #[test]
    fn a_driver_may_have_hung_before_the_start_until_it_ends_a_request() {
        let mut paces = IoHistories::default();
        let looks = [("idle", 7, 0), ("a", 7, 1), ("a", 7, 2), ("a", 8, 1)].map(|(id, ended, under_way)| {
            paces.note(Duration::ZERO, id, Some(Load { ended, millis: 0, under_way }), false);
            paces.has_ended_nothing(id)
        });
        assert_eq!(looks, [false, true, true, false]);
    }
}
