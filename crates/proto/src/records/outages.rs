//! The key `xen/outages/NAME`: when an enrolled domain was down, and why. The domain's availability is computed from
//! this [`Ledger`]. All times are in seconds since 1970.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// The number of outages that are stored individually. Older outages are kept only as sums, because the cluster has
/// room for thousands of domains only if each key is small.
pub const LISTED: usize = 40;
/// The clocks of two hosts are assumed to differ by less than this many seconds.
pub const CLOCKS: u64 = 60;

/// Why a domain did not run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Why {
    /// A person has stopped the domain, or the guest has powered itself off.
    Planned,
    /// The domain's host was lost.
    Host,
    /// The guest waited for a disk.
    Storage,
    /// The domain has crashed.
    Crash,
    /// No host had enough memory for the domain.
    NoRoom,
    /// The guest stood still for a migration.
    Migration,
    /// The guest had no way to the network, or its host was sealed.
    Network,
    /// Nobody knows the reason, or only a later version of this program knows it.
    #[serde(other)]
    Unknown,
}

impl Why {
    /// The reason's name in reports.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Planned => "planned",
            Self::Host => "host",
            Self::Storage => "storage",
            Self::Crash => "crash",
            Self::NoRoom => "no-room",
            Self::Migration => "migration",
            Self::Network => "network",
            Self::Unknown => "unknown",
        }
    }
}

/// The way in which a domain hangs: its host has its lock, but its guest does not work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Hang {
    /// A save or a migration has failed, and has left the guest suspended.
    Suspended,
    /// The guest does not answer its probe.
    Silent,
    /// The guest has shut down, and xl does not finish its reboot or its removal.
    ShutDown,
    /// The domain has ended, but Xen cannot remove it, and its disks stay open.
    Dying,
    /// xl does not answer, so nothing shows that the guest runs.
    Unseen,
    /// The keeper's start of the domain, or the release before it, does not end.
    Starting,
    /// A NIC of the guest leads nowhere.
    Offline,
    /// The guest reboots again and again.
    Loops,
    /// The guest does not obey `stop` or `restart`.
    Deaf,
    /// The guest should run, and somebody has paused it.
    Paused,
    /// The guest has always written in its boot, and this time has neither written nor sent a frame.
    Boot,
    /// A later version knows this kind of hang.
    #[serde(other)]
    Other,
}

/// What the keepers have seen of a guest's boots.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Boot {
    /// A boot has written to a disk. So a boot without any write or frame is stuck, and not just idle.
    Writes,
    /// As `Writes`, and the last boot was stuck. A migration or a restart of the keeper does not end that.
    Stuck,
    /// A later version knows more.
    #[serde(other)]
    Other,
}

/// An outage that has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    pub from: u64,
    pub seconds: u64,
    pub why: Why,
}

impl Outage {
    /// When the outage ended. The sum must not overflow, because any program can write any numbers into the key.
    fn end(&self) -> u64 {
        self.from.saturating_add(self.seconds)
    }
}

/// An outage that has not ended yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Open {
    pub from: u64,
    pub why: Why,
}

/// A time in which a running guest did not work: it waited for a disk, was cut off, or did not answer its probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stall {
    pub from: u64,
    /// When the stall ended. `None`: it has not ended yet.
    pub until: Option<u64>,
    pub why: Why,
}

/// A host on which a domain has run, and the boot of that host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    pub host: String,
    pub boot: String,
}

/// [`CableMove::bridge`] if the host reached fewer disks than the others. It reads well in the place of a bridge's name.
pub const STORAGE: &str = "the storage network";

/// A migration that a keeper has ordered because the network cable of a bridge was unplugged, or see [`STORAGE`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CableMove {
    pub time: u64,
    pub from: String,
    pub to: String,
    pub bridge: String,
}

/// A start of a domain after the loss of its host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failover {
    /// When `to` got the domain's lock.
    pub time: u64,
    pub from: String,
    /// The same as `from` if that host was back first.
    pub to: String,
}

/// All outages of a domain.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Ledger {
    /// When the domain first ran as an enrolled domain. Earlier times do not count.
    pub from: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub open: Option<Open>,
    /// The last outages that have ended, the newest at the end.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outages: Vec<Outage>,
    /// The sums of all earlier outages, one for each reason. `from` is the end of the last outage in the sum.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier: Vec<Outage>,
    /// Where the domain last ran.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub place: Option<Place>,
    /// The last move because of an unplugged network cable. It is written before the move begins.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cable_move: Option<CableMove>,
    /// The last failover. It is written together with `place`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failover: Option<Failover>,
    /// `None`: no boot was seen to write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot: Option<Boot>,
    /// The times in which a mirror of the domain had only one copy in sync, recorded like outages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub one_copy: Option<Box<Ledger>>,
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

impl Ledger {
    #[must_use]
    pub fn begin(from: u64) -> Self {
        Self { from, ..Self::default() }
    }

    /// When the last outage ended, or else when the ledger began.
    #[must_use]
    pub fn last_end(&self) -> u64 {
        self.outages.last().map_or(self.from, Outage::end)
    }

    /// `boot` counts only during an outage, because a keeper of 0.6.0 ends the outage and leaves `boot` as it is.
    #[must_use]
    pub fn is_stuck_in_boot(&self) -> bool {
        self.boot == Some(Boot::Stuck) && self.open.is_some()
    }

    /// Adds the new ones among `stalls` to the ledger of a running domain, in the order of their start times. Where two
    /// stalls overlap, the time counts for the earlier stall. A stall replaces the last outages if it covers them and has
    /// their reason, as a reboot loop does with its first reboots.
    #[must_use]
    pub fn stalled(mut self, stalls: &[Stall]) -> Self {
        for stall in stalls {
            let is_new = stall.until.is_none_or(|until| until > self.last_end());
            if is_new {
                let from = self.open.map_or(stall.from, |open| open.from);
                while self.outages.last().is_some_and(|last| last.why == stall.why && last.from > from) {
                    self.outages.pop();
                }
                self = self.down(from, stall.why);
                let Some(until) = stall.until else { break };
                self = self.up(until);
            }
        }
        self
    }

    /// Adds the pause of a migration to the ledger of a running domain. Source and destination each add their part, in
    /// any order. Parts that touch become one outage. A keeper may have booked a later stall already, such as the wait
    /// for a parked volume. No second counts twice.
    #[must_use]
    pub fn paused(mut self, from: u64, until: u64) -> Self {
        let mut pause = Stall { from, until: Some(until), why: Why::Migration };
        let mut stalls = Vec::new();
        while let Some(last) = self.outages.pop_if(|last| from <= last.end()) {
            if last.why == Why::Migration && last.from <= until {
                pause.from = pause.from.min(last.from);
                pause.until = pause.until.max(Some(last.end()));
            } else {
                stalls.push(Stall { from: last.from, until: Some(last.end()), why: last.why });
            }
        }
        stalls.push(pause);
        stalls.sort_by_key(|stall| stall.from);
        let open = self.open.take();
        let ledger = self.stalled(&stalls);
        match open {
            Some(open) => ledger.down(open.from, open.why),
            None => ledger,
        }
    }

    /// Returns the ledger with an open outage that began at the time `from`.
    #[must_use]
    pub fn down(&self, from: u64, why: Why) -> Self {
        // The clocks of two hosts may differ, so do not let an outage begin before the last outage has ended.
        let from = from.max(self.last_end());
        Self { open: Some(Open { from, why }), ..self.clone() }
    }

    /// Returns the ledger with its open outage ended at the time `now`.
    #[must_use]
    pub fn up(&self, now: u64) -> Self {
        let mut ledger = self.clone();
        if let Some(Open { from, why }) = ledger.open.take() {
            ledger.outages.push(Outage { from, seconds: now.saturating_sub(from), why });
        }
        ledger.listing(LISTED)
    }

    /// Returns the ledger with all but the last `count` outages in the sums. The same is done to `one_copy`.
    #[must_use]
    pub fn listing(mut self, count: usize) -> Self {
        for oldest in self.outages.drain(..self.outages.len().saturating_sub(count)) {
            let end = oldest.end();
            match self.earlier.iter_mut().find(|sum| sum.why == oldest.why) {
                Some(sum) => {
                    sum.from = end;
                    sum.seconds = sum.seconds.saturating_add(oldest.seconds);
                }
                None => self.earlier.push(Outage { from: end, ..oldest }),
            }
        }
        Self { one_copy: self.one_copy.map(|times| Box::new(times.listing(count))), ..self }
    }

    /// Updates `one_copy` at the time `now`. `since` is when a mirror dropped to one in-sync copy, or else `None`.
    #[must_use]
    pub fn with_one_copy(mut self, since: Option<u64>, now: u64) -> Self {
        let former = self.one_copy.as_deref().cloned().unwrap_or_else(|| Self::begin(self.from));
        match (former.open, since) {
            (None, Some(since)) => self.one_copy = Some(Box::new(former.down(since.min(now), Why::Storage))),
            (Some(_), None) => self.one_copy = Some(Box::new(former.up(now))),
            _ => {}
        }
        self
    }

    /// For how many seconds between `since` and `now` a mirror had only one copy in sync.
    #[must_use]
    pub fn on_one_copy(&self, since: u64, now: u64) -> u64 {
        self.one_copy.as_ref().map_or(0, |times| times.share(since, now).lost())
    }

    /// Returns the ledger without its open outage. Use this when the domain turns out to have run all the time.
    #[must_use]
    pub fn cancelled(&self) -> Self {
        Self { open: None, ..self.clone() }
    }

    /// Corrects a ledger whose last outage ends in the future, as written by a host with a wrong clock. `None`: the
    /// ledger needs no correction.
    #[must_use]
    pub fn corrected(&self, now: u64) -> Option<Self> {
        let last = self.outages.last().filter(|last| last.end() > now.saturating_add(CLOCKS))?;
        let mut ledger = self.clone();
        ledger.outages.pop();
        // If the outage also begins in the future, the same wrong clock gave both times, so its length is right.
        let from = if last.from > now { now.saturating_sub(last.seconds) } else { last.from };
        ledger.outages.push(Outage { from, seconds: now - from, ..*last });
        Some(ledger)
    }

    /// How much of the time from `since` to `now` the domain did not run. If nothing is known of the first part of that
    /// time, the result begins later than `since`.
    #[must_use]
    pub fn share(&self, since: u64, now: u64) -> Share {
        let summed = self.earlier.iter().map(|sum| sum.from).max().unwrap_or(0);
        let includes_sums = since <= self.from && summed <= now;
        let from = if includes_sums { self.from } else { since.max(self.from).max(summed) };
        let mut away = BTreeMap::new();
        let mut add = |why: Why, seconds: u64| {
            let sum: &mut u64 = away.entry(why).or_default();
            *sum = sum.saturating_add(seconds);
        };
        if includes_sums {
            for sum in &self.earlier {
                add(sum.why, sum.seconds);
            }
        }
        let open = self.open.map(|open| (open.from, now, open.why));
        let ended = self.outages.iter().map(|outage| (outage.from, outage.end(), outage.why));
        for (begin, end, why) in ended.chain(open) {
            let seconds = end.min(now).saturating_sub(begin.max(from));
            if seconds > 0 {
                add(why, seconds);
            }
        }
        Share { from, seconds: now.saturating_sub(from), away }
    }
}

/// How long a domain did not run in a period of time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Share {
    pub from: u64,
    pub seconds: u64,
    /// The downtime in seconds, for each reason.
    pub away: BTreeMap<Why, u64>,
}

impl Share {
    /// How long the domain should have run, in seconds.
    #[must_use]
    pub fn wanted(&self) -> u64 {
        self.seconds.saturating_sub(self.away.get(&Why::Planned).copied().unwrap_or(0))
    }

    /// The unplanned downtime, in seconds.
    #[must_use]
    pub fn lost(&self) -> u64 {
        let lost = self.away.iter().filter(|(why, _)| **why != Why::Planned);
        lost.fold(0, |sum, (_, seconds)| sum.saturating_add(*seconds))
    }

    /// The uptime divided by [`wanted`](Self::wanted), from 0 to 1. `None`: the domain was never meant to run.
    #[must_use]
    pub fn availability(&self) -> Option<f64> {
        let wanted = self.wanted();
        (wanted > 0).then(|| 1.0 - self.lost() as f64 / wanted as f64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 86_400;

    fn away(share: &Share) -> Vec<(Why, u64)> {
        share.away.iter().map(|(why, seconds)| (*why, *seconds)).collect()
    }

    #[test]
    fn both_parts_of_a_pause_count_in_any_order() {
        let ledger = Ledger::begin(0).down(10, Why::Crash).up(20).paused(50, 51);
        let pauses = |[first, second]: [(u64, u64); 2]| {
            let ledger = ledger.clone().paused(first.0, first.1).paused(second.0, second.1);
            ledger.outages[1..].iter().map(|outage| (outage.from, outage.seconds)).collect::<Vec<_>>()
        };
        for parts in [[(100, 107), (106, 110)], [(106, 110), (100, 107)], [(107, 110), (100, 107)]] {
            assert_eq!(pauses(parts), [(50, 1), (100, 10)]);
        }
        assert_eq!(pauses([(112, 115), (100, 107)]), [(50, 1), (100, 7), (112, 3)], "the hosts' clocks differ");
    }

    #[test]
    fn a_pause_and_the_wait_for_its_parked_volume_count_once_in_any_order() {
        let wait = |until| [Stall { from: 105, until, why: Why::Storage }];
        let new = || Ledger::begin(0);
        for ledger in [
            new().paused(100, 107).stalled(&wait(Some(112))),
            new().stalled(&wait(Some(112))).paused(100, 107),
            new().stalled(&wait(None)).paused(100, 107).stalled(&wait(Some(112))),
        ] {
            assert_eq!(away(&ledger.share(0, 200)), [(Why::Storage, 5), (Why::Migration, 7)]);
        }
    }

    #[test]
    fn a_reboot_loop_replaces_its_first_reboots() {
        let stall = |from, until| Stall { from, until, why: Why::Unknown };
        let ledger = Ledger::begin(0).stalled(&[stall(5, Some(9)), stall(120, Some(130)), stall(150, Some(160))]);
        assert_eq!(ledger.stalled(&[stall(100, None)]).share(0, 200).lost(), 104);
    }

    #[test]
    fn the_field_for_boots_is_stable() {
        for (text, boot) in
            include_str!("../../../../tests/golden/records/boots.txt").lines().zip([Boot::Writes, Boot::Stuck])
        {
            let value = text.split_once(' ').unwrap().1;
            let ledger: Ledger = serde_json::from_str(value).unwrap();
            assert_eq!((ledger.boot, serde_json::to_string(&ledger).unwrap().as_str()), (Some(boot), value));
        }
        assert_eq!(serde_json::to_string(&Hang::Boot).unwrap(), r#""boot""#);
    }

    #[test]
    fn planned_time_is_no_loss() {
        let ledger = Ledger::begin(0).down(DAY, Why::Host).up(DAY + 60).down(2 * DAY, Why::Planned).up(4 * DAY);
        let share = ledger.share(0, 10 * DAY);
        assert_eq!(away(&share), [(Why::Planned, 2 * DAY), (Why::Host, 60)]);
        assert_eq!((share.wanted(), share.lost()), (8 * DAY, 60));
        assert!((share.availability().unwrap() - (1.0 - 60.0 / (8.0 * 86_400.0))).abs() < 1e-12);
        assert_eq!(Ledger::begin(5).share(0, 5).availability(), None);
    }

    #[test]
    fn an_outage_counts_as_far_as_it_lies_in_the_time() {
        let ledger = Ledger::begin(100).down(200, Why::Crash).up(260).down(300, Why::Host);
        assert_eq!(away(&ledger.share(230, 310)), [(Why::Host, 10), (Why::Crash, 30)]);
        assert_eq!(away(&ledger.share(230, 250)), [(Why::Crash, 20)]);
        assert_eq!(ledger.share(270, 290).away.len(), 0);
    }

    #[test]
    fn sums_of_old_outages_count_only_for_the_whole_time() {
        let mut ledger = Ledger::begin(0);
        for number in 1..=42 {
            ledger = ledger.down(number * 100, Why::Crash).up(number * 100 + 10);
        }
        assert_eq!((ledger.outages.len(), ledger.earlier.len()), (LISTED, 1));
        assert_eq!(away(&ledger.share(0, 9000)), [(Why::Crash, 420)]);
        // Only the sum of the first two outages is left, and the second one ended at 210. So a share that leaves out
        // the beginning starts at 210 at the earliest.
        let share = ledger.share(150, 9000);
        assert_eq!((share.from, away(&share)), (210, vec![(Why::Crash, 400)]));
        assert_eq!(ledger.share(0, 150).seconds, 0);
    }

    #[test]
    fn stalls_that_overlap_count_once() {
        let disk = |until| Stall { from: 10, until, why: Why::Storage };
        let probe = |until| Stall { from: 12, until, why: Why::Unknown };
        let mut ledger = Ledger::begin(0);
        for (waits, fails) in [(None, None), (Some(20), None), (Some(20), Some(25)), (Some(20), Some(25))] {
            ledger = ledger.stalled(&[disk(waits), probe(fails)]);
        }
        assert_eq!(away(&ledger.share(0, 99)), [(Why::Storage, 10), (Why::Unknown, 5)]);
    }

    #[test]
    fn clocks_that_differ_make_no_outage_overlap_another() {
        let ledger = Ledger::begin(1000).down(900, Why::Host);
        assert_eq!(ledger.open.unwrap().from, 1000);
        let ledger = ledger.up(990).down(995, Why::Crash).up(1010);
        assert_eq!(ledger.outages.iter().map(|outage| outage.seconds).collect::<Vec<_>>(), [0, 10]);
    }

    #[test]
    fn an_outage_does_not_end_in_the_future() {
        let ledger = Ledger::begin(0).down(1000, Why::Host).up(1000 + 365 * DAY);
        assert_eq!(ledger.corrected(1000 + 365 * DAY - 5), None);
        let ledger = ledger.corrected(1300).unwrap();
        assert_eq!((away(&ledger.share(0, 2000)), ledger.corrected(1300)), (vec![(Why::Host, 300)], None));
        let ledger = Ledger::begin(9000).down(1000, Why::Host).up(1010).corrected(1020).unwrap();
        assert_eq!(ledger.corrected(1020), None, "it is written once");
        let ledger = Ledger::begin(0).down(9000, Why::Host).up(9018).corrected(1830).unwrap();
        assert_eq!(away(&ledger.share(0, 2000)), [(Why::Host, 18)], "it does not vanish");
    }

    #[test]
    fn absurd_numbers_in_the_key_end_no_program() {
        let most = u64::MAX;
        let outage = |why| Outage { from: most, seconds: most, why };
        let outages = vec![outage(Why::Host), outage(Why::Crash)];
        let ledger = Ledger { from: 0, earlier: outages.clone(), outages, ..Ledger::default() };
        for now in [0, 1000, most] {
            let share = ledger.share(0, now);
            assert!(share.availability().is_none_or(f64::is_finite), "{}", share.lost());
            let mut next = ledger.corrected(now).unwrap_or_else(|| ledger.clone());
            for _ in 0..=LISTED {
                next = next.down(now, Why::Host).up(now);
            }
            assert_eq!(next.outages.len(), LISTED);
        }
    }

    #[test]
    fn a_later_versions_fields_are_kept() {
        let text = r#"{"from":7,"open":{"from":9,"why":"flood"},"probe":1}"#;
        let ledger: Ledger = serde_json::from_str(text).unwrap();
        assert_eq!(ledger.open.unwrap().why, Why::Unknown);
        assert_eq!(serde_json::to_value(&ledger).unwrap()["probe"], 1);
    }
}
