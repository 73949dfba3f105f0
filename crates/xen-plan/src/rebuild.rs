//! Plans *rebuilds*: when a copy of a mirror is lost with its disk or its host, a new one is made on the disks of another host.
//! This file decides which copies are rebuilt now, and where.
//!
//! Every host computes the same list, and the host of a domain carries out that domain's part. A mirrored volume that no
//! running domain has is listed under its own name, and the host with its copy in sync acts for it. The list is not stored.
//! A rebuild that has begun shows in the group's metadata and in the record of the copy, so it is never begun twice.

use std::cell::LazyCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use nines_proto::ctl::age;
use nines_proto::records::copies::Copy;
use nines_proto::records::groups::group_of;
use nines_proto::records::{Enrolment, NEVER, REBUILD_AFTER};

use crate::place::{Board, Hindrance};
use crate::situation::Situation;

/// Limit of concurrent resyncs that read from one host's disks. The same limit applies to those that write to them.
const MAX_CONCURRENT_RESYNCS: usize = 2;
/// A failed disk in a working host is given up after this many seconds, because it is unlikely to come back.
const FAILED_DISK_DELAY: u64 = 300;
/// A copy that is lost during its rebuild is given up after this many seconds, because it has little data to save.
const UNFINISHED_COPY_DELAY: u64 = 30;
/// A copy that has got new extents counts as working for this many seconds, while its resync has yet to begin.
const RESYNC_START_TIMEOUT: u64 = 600;
/// A resync without progress for this many seconds no longer counts toward [`MAX_CONCURRENT_RESYNCS`]. Its source may be dead.
const RESYNC_STALL_TIMEOUT: u64 = 6 * 3600;

/// A missing copy of a domain's data, and what will be done about it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rebuild {
    /// The domain, or the name of a volume in [`Situation::loose`].
    pub domain: String,
    /// As VG/LV: the half of a guest's mirror, or the volume that the host mirrors or should mirror.
    pub volume: String,
    /// The id of the lost copy. `None`: the volume needs one more copy than it has.
    pub lost: Option<String>,
    pub outlook: Outlook,
}

/// Whether and when a missing copy will be rebuilt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outlook {
    /// The copy is to be rebuilt on the named host now, if its disk is still missing.
    Due(String),
    /// The copy will be rebuilt after this many seconds, unless its disk returns.
    Waits(u64),
    /// The rebuild waits until other rebuilds on the same disks are done.
    Queued,
    /// The copy's host, which is named, is in maintenance.
    Maintenance(String),
    /// The rebuild must be started manually.
    ByHand,
    /// The domain does not run.
    Stopped,
    /// No copy in sync can be reached.
    NoSource,
    /// No other host has a disk in the group.
    NoHost,
    /// No other host has enough free space.
    NoRoom,
    /// The guest does the mirroring, so only the guest can add a member to the mirror.
    GuestOnly,
}

impl Outlook {
    /// Whether the rebuild is blocked until an administrator adds a disk to the cluster.
    #[must_use]
    pub fn needs_disk(&self) -> bool {
        matches!(self, Self::NoHost | Self::NoRoom)
    }
}

impl fmt::Display for Outlook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Due(host) => write!(f, "rebuild on {host}"),
            Self::Waits(seconds) => write!(f, "rebuild in {}", age(*seconds, 0)),
            Self::Queued => f.write_str("rebuild after others"),
            Self::Maintenance(host) => write!(f, "no rebuild during the maintenance of {host}"),
            Self::ByHand => f.write_str("no rebuild without xen-domctl heal --rebuild"),
            Self::Stopped => f.write_str("no rebuild until the domain runs"),
            Self::NoSource => f.write_str("no rebuild: no copy in sync is in reach"),
            Self::NoHost => f.write_str("no rebuild: no other host has a disk"),
            Self::NoRoom => f.write_str("no rebuild: no other host has room"),
            Self::GuestOnly => f.write_str("no rebuild: only the guest can add members to its mirror"),
        }
    }
}

/// A missing copy for which no destination host has been chosen yet.
struct MissingCopy<'a> {
    domain: &'a str,
    enrolment: Option<&'a Enrolment>,
    volume: &'a str,
    lost: Option<&'a Copy>,
    /// The id of the volume or of one of its copies.
    id: &'a str,
    /// The id of the mirror, which is the same for all its copies.
    array: &'a str,
    size: u64,
    /// The hosts with other copies.
    taken: Vec<&'a str>,
    /// Those of them that are reachable and have a copy in sync.
    sources: Vec<&'a str>,
    /// Why the plan gives this copy no host yet.
    obstacle: Option<Outlook>,
}

/// The number of resyncs that read from and write to each host, and the bytes that this plan allocates on each host.
#[derive(Default)]
struct Load<'a> {
    reads: BTreeMap<&'a str, usize>,
    writes: BTreeMap<&'a str, usize>,
    /// The allocated bytes, by the group's id and the host.
    given: BTreeMap<(&'a str, &'a str), u64>,
    /// The mirrors (domain and id) that get a copy in this plan. A second copy waits until the first is recorded.
    mirrors: BTreeSet<(&'a str, &'a str)>,
}

impl<'a> Load<'a> {
    fn add(&mut self, source: &'a str, destination: &'a str) {
        *self.reads.entry(source).or_default() += 1;
        *self.writes.entry(destination).or_default() += 1;
    }
}

impl Situation {
    /// The missing copies of all domains at the time `now`, the most urgent first. `ordered` is a domain whose rebuild
    /// was requested manually, so the usual delays do not apply to it.
    #[must_use]
    pub fn rebuilds(&self, now: u64, ordered: Option<&str>) -> Vec<Rebuild> {
        let mut lacks = Vec::new();
        let mut load = Load::default();
        let exists = |domain: &&String| self.held.contains_key(*domain) || self.domains.contains_key(*domain);
        for domain in self.copies.keys().filter(exists).chain(self.loose.keys()) {
            self.find_missing_copies(domain, now, ordered == Some(domain), &mut lacks, &mut load);
        }
        lacks.sort_by_key(|lack| {
            (lack.sources.len(), lack.enrolment.map_or(u32::MAX, |it| it.class), lack.size, lack.domain)
        });
        let board = LazyCell::new(|| Board::new(self));

        let mut rebuilds = Vec::new();
        for lack in lacks {
            let outlook = match (&lack.obstacle, self.destinations(&lack, &load)) {
                (Some(Outlook::Waits(_)) | None, Err(no_destination)) => no_destination,
                (Some(obstacle), _) => obstacle.clone(),
                (None, Ok(hosts)) => self.choose(&lack, hosts, &board, &mut load, ordered == Some(lack.domain)),
            };
            rebuilds.push(Rebuild {
                domain: lack.domain.to_owned(),
                volume: lack.volume.to_owned(),
                lost: lack.lost.map(|copy| copy.id.clone()),
                outlook,
            });
        }
        rebuilds
    }

    /// The host that begins the rebuilds of a domain, or of a volume in [`Self::loose`].
    #[must_use]
    pub fn rebuilder(&self, owner: &str) -> Option<&str> {
        let mut legs = self.loose.get(owner).into_iter().flatten();
        if let Some(source) = legs.find(|leg| leg.is_in_sync() && self.is_member(&leg.home) && !self.is_away(leg)) {
            return Some(&source.home);
        }
        let holder = self.held.get(owner)?;
        if self.is_member(&holder.node) { Some(&holder.node) } else { None }
    }

    /// Whether the last try to begin a rebuild of this domain or volume has failed.
    #[must_use]
    pub fn has_failed_to_rebuild(&self, owner: &str) -> bool {
        self.rebuilder(owner).and_then(|host| self.report(host)).is_some_and(|it| it.not_rebuilt.contains(owner))
    }

    /// The enrolled domain whose file names this volume.
    #[must_use]
    pub fn domain_of(&self, volume: &str) -> Option<&str> {
        self.domains
            .iter()
            .find(|(_, keyed)| keyed.value.volumes.iter().any(|own| own == volume))
            .map(|(name, _)| &**name)
    }

    /// Whether the copy's host is known, and does not answer or has lost a disk of the copy.
    #[must_use]
    pub fn is_away(&self, copy: &Copy) -> bool {
        let is_shared = self.reach.get(group_of(&copy.id)).is_some_and(|views| views.is_shared(&copy.home));
        let is_host_away = self.nodes.contains_key(&copy.home) && !self.is_member(&copy.home);
        (is_host_away && !is_shared) || self.failed_since(copy).is_some()
    }

    /// Since when the copy's host, which answers, has been unable to read a disk of the copy.
    #[must_use]
    pub fn failed_since(&self, copy: &Copy) -> Option<u64> {
        self.reach.get(group_of(&copy.id))?.failed_since(&copy.home, &copy.id)
    }

    /// Whether the copy's disk works, so that it needs a resync at most.
    fn is_in_use(&self, copy: &Copy, now: u64) -> bool {
        let has_begun = copy.state.is_incomplete() && now.abs_diff(copy.since) < RESYNC_START_TIMEOUT;
        let is_attached = !copy.state.is_stale() || copy.fill.is_some() || copy.attached.is_some();
        !self.is_away(copy) && (is_attached || has_begun || copy.state.is_slow())
    }

    /// Adds the missing copies of one domain to `lacks`, and its resyncs to `load`.
    fn find_missing_copies<'a>(
        &'a self,
        domain: &'a str,
        now: u64,
        is_ordered: bool,
        lacks: &mut Vec<MissingCopy<'a>>,
        load: &mut Load<'a>,
    ) {
        let loose = self.loose.get(domain);
        let enrolled = if loose.is_some() { self.domain_of(domain) } else { Some(domain) };
        let enrolment = enrolled.and_then(|name| self.domains.get(name)).map(|keyed| &keyed.value);
        // A leg is added only while the volume is active.
        let wanted = enrolment.and_then(|it| it.copies).map(usize::from);
        let wanted = wanted.map(|wanted| loose.map_or(wanted, |legs| wanted.min(legs.len())));
        let runs = self.rebuilder(domain).is_some();
        let lack = |volume, id, size, taken, sources: Vec<_>| {
            let obstacle = if sources.is_empty() {
                Some(Outlook::NoSource)
            } else if !runs {
                Some(Outlook::Stopped)
            } else {
                None
            };
            MissingCopy { domain, enrolment, volume, lost: None, id, array: id, size, taken, sources, obstacle }
        };

        if wanted.is_some_and(|wanted| wanted > 1) {
            for single in self.unmirrored(domain) {
                let home = vec![single.home.as_str()];
                lacks.push(lack(&single.volume, &single.id, single.size, home.clone(), home));
            }
        }

        let mut mirrors: BTreeMap<&str, Vec<&Copy>> = BTreeMap::new();
        let volume_of = |copy: &'a Copy| if loose.is_some() { domain } else { self.volume_of(domain, copy) };
        // The legs of a stopped domain are among the loose ones.
        let is_own =
            |copy: &&'a Copy| self.held.contains_key(domain) || loose.is_some() || volume_of(copy) == copy.volume;
        let copies = loose.or_else(|| self.copies.get(domain)).into_iter().flatten().filter(is_own);
        for copy in copies {
            mirrors.entry(&copy.array).or_default().push(copy);
        }

        for copies in mirrors.into_values() {
            let (working, lost): (Vec<&Copy>, Vec<_>) = copies.iter().partition(|copy| self.is_in_use(copy, now));
            let sources: Vec<&str> = working.iter().filter(|copy| copy.is_in_sync()).map(|copy| &*copy.home).collect();
            // md reads from the first copy that is in sync.
            if runs && let Some(source) = sources.first() {
                for copy in working.iter().filter(|copy| is_resyncing(copy, now)) {
                    load.add(source, &copy.home);
                }
            }

            let size = copies.iter().map(|copy| copy.size).max().unwrap_or(0);
            let lack_of = |copy: &'a Copy, lost: Option<&Copy>| {
                let others = copies.iter().filter(|other| lost.is_none_or(|lost| other.id != lost.id));
                let taken = others.map(|other| other.home.as_str()).collect();
                MissingCopy { array: &copy.array, ..lack(volume_of(copy), &copy.id, size, taken, sources.clone()) }
            };
            let missing = wanted.unwrap_or(copies.len()).saturating_sub(working.len());
            for copy in lost.iter().take(missing) {
                let lack = lack_of(copy, Some(copy));
                let usual = if loose.is_some() { REBUILD_AFTER } else { NEVER };
                let after = enrolment.map_or(usual, |enrolment| enrolment.rebuild_after.unwrap_or(REBUILD_AFTER));
                let obstacle = match lack.obstacle {
                    None if !is_ordered => self.delay(copy, after, now),
                    obstacle => obstacle,
                };
                lacks.push(MissingCopy { lost: Some(copy), obstacle, ..lack });
            }
            // A leg is added only to a mirror that is in sync, and one at a time.
            if missing > 0 && sources.len() == copies.len() {
                let lack = lack_of(copies[0], None);
                let is_guests = lack.volume == copies[0].volume;
                let obstacle = if is_guests { Some(Outlook::GuestOnly) } else { lack.obstacle };
                lacks.push(MissingCopy { obstacle, ..lack });
            }
        }
    }

    /// Why the rebuild of a lost copy has to wait. `None`: it may begin now. `after` is how long its host may be away.
    fn delay(&self, copy: &Copy, after: u64, now: u64) -> Option<Outlook> {
        let host = self.nodes.get(&copy.home);
        if host.is_some_and(crate::Node::is_in_maintenance) {
            return Some(Outlook::Maintenance(copy.home.clone()));
        }
        if after >= NEVER {
            return Some(Outlook::ByHand);
        }
        let after = if copy.state.is_incomplete() {
            after.min(UNFINISHED_COPY_DELAY)
        } else if self.is_member(&copy.home) {
            after.min(FAILED_DISK_DELAY)
        } else {
            after
        };
        // Ignore timestamps far in the future. They come from a wrong clock, and must not delay the rebuild.
        let times = [Some(copy.since), host.and_then(|host| host.since), self.failed_since(copy)].into_iter().flatten();
        let since = times.filter(|time| *time <= now.saturating_add(after)).max().unwrap_or(0);
        let left = since.saturating_add(after).saturating_sub(now);
        (left > 0).then_some(Outlook::Waits(left))
    }

    /// The hosts that could take the copy, each with its free bytes.
    fn destinations<'a>(&'a self, lack: &MissingCopy<'a>, load: &Load<'a>) -> Result<Vec<(&'a str, u64)>, Outlook> {
        let group = group_of(lack.id);
        let is_fit =
            |host: &str| self.is_member(host) && !self.nodes[host].is_in_maintenance() && !lack.taken.contains(&host);
        let hosts = self.groups.get(group).into_iter().flat_map(|group| &group.hosts).filter(|(host, _)| is_fit(host));
        let given = |host: &str| load.given.get(&(group, host)).copied().unwrap_or(0);
        let mut hosts: Vec<_> = hosts.map(|(host, space)| (&**host, space.free.saturating_sub(given(host)))).collect();
        if hosts.is_empty() {
            return Err(Outlook::NoHost);
        }
        // A leg also needs an extent for its bitmap.
        let is_half = lack.lost.is_some_and(|copy| copy.volume == lack.volume);
        let needed = if is_half { lack.size.max(1) } else { lack.size.saturating_add(1) };
        hosts.retain(|(_, free)| *free >= needed);
        if hosts.is_empty() { Err(Outlook::NoRoom) } else { Ok(hosts) }
    }

    /// Chooses the host with the most free disk space. Hosts that could also run the domain are preferred.
    fn choose<'a>(
        &self,
        lack: &MissingCopy<'a>,
        mut hosts: Vec<(&'a str, u64)>,
        board: &Board<'_>,
        load: &mut Load<'a>,
        is_ordered: bool,
    ) -> Outlook {
        let enrolment = if self.loose.contains_key(lack.domain) { None } else { lack.enrolment };
        let cannot_run = |host: &str| {
            let hindrance = enrolment.and_then(|enrolment| board.hindrance(lack.domain, enrolment, host));
            hindrance.is_some_and(|it| !matches!(it, Hindrance::Processor(_))) && !self.is_on(lack.domain, host)
        };
        let count = |counts: &BTreeMap<&str, usize>, host: &str| counts.get(host).copied().unwrap_or(0);
        let source = lack.sources.first().copied().unwrap_or_default();
        let is_source_busy = !is_ordered && count(&load.reads, source) >= MAX_CONCURRENT_RESYNCS;
        if is_source_busy || load.mirrors.contains(&(lack.domain, lack.array)) {
            return Outlook::Queued;
        }

        if hosts.iter().any(|(host, _)| !cannot_run(host)) {
            hosts.retain(|(host, _)| !cannot_run(host));
        }
        hosts.retain(|(host, _)| is_ordered || count(&load.writes, host) < MAX_CONCURRENT_RESYNCS);
        let Some((host, _)) = hosts.into_iter().min_by_key(|(_, free)| Reverse(*free)) else { return Outlook::Queued };

        load.mirrors.insert((lack.domain, lack.array));
        if self.will_rebuild(lack.domain) {
            let given = load.given.entry((group_of(lack.id), host)).or_default();
            *given = given.saturating_add(lack.size);
            // Count only a rebuild that is certain to happen, so that others do not wait in vain. Otherwise the disk
            // may turn out to work, or the volume may be of a kind that cannot be mirrored.
            if lack.lost.is_some_and(|copy| self.is_away(copy)) {
                load.add(source, host);
            }
        }
        Outlook::Due(host.to_owned())
    }

    /// Whether the domain's keeper is likely to begin a rebuild that is due. A report without a time is the last one of
    /// a keeper that has ended.
    fn will_rebuild(&self, domain: &str) -> bool {
        let host = self.rebuilder(domain).and_then(|host| self.nodes.get(host));
        let report = host.filter(|host| !host.is_in_maintenance()).and_then(|host| host.report.as_ref());
        report.is_some_and(|report| report.value.time.is_some() && !report.value.not_rebuilt.contains(domain))
    }
}

/// Whether a resync of the copy has begun, and has made progress lately.
fn is_resyncing(copy: &Copy, now: u64) -> bool {
    let has_begun = copy.fill.is_some() || (copy.state.is_incomplete() && copy.taken_back != Some(false));
    let last_progress = copy.fill.map_or(copy.since, |fill| fill.noted);
    !copy.is_in_sync() && has_begun && now.abs_diff(last_progress) < RESYNC_STALL_TIMEOUT
}
