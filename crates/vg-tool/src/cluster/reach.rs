//! Decides whether a host that cannot reach some disks of a clustered group may still change the group.
//!
//! Those disks may work on other hosts. A change without them would then cost these hosts the disks, or the whole
//! group. So every host reports which disks it can read, and the reports are compared like votes. The rules of that
//! vote are in [`nines_proto::records::reach`].

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use lvm2_format::identity::START;
use lvm2_format::{Id, Vg};
use nines_cli::clean;
use nines_proto::ctl::{Client, ClientError};
use nines_proto::records::groups::Group;
use nines_proto::records::keys;
use nines_proto::records::reach::{Side, Views};

use crate::args::stop::{Result, Stop};
use crate::disks::dev::{Device, Disk};
use crate::disks::groups::World;

/// How long the hosts may take to report a disk that has just failed.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// The disks of a group that this command has found.
#[derive(Debug)]
pub struct Reached {
    name: String,
    group: Id,
    /// The disks in reach, by their PV ids.
    devices: BTreeMap<Id, Device>,
    /// The PV ids of the group's other disks.
    pub missing: Vec<Id>,
}

/// The hosts' reports, with this command's findings in place of this host's report.
#[derive(Debug)]
pub struct Vote {
    pub views: Views,
    /// This host's name.
    pub node: String,
    /// The group's name.
    name: String,
    /// The revision of the keys that the reports are from.
    revision: u64,
}

impl Reached {
    #[must_use]
    pub fn of(world: &World, vg: &Vg) -> Self {
        let mut reached = Self { name: vg.name.clone(), group: vg.id, devices: BTreeMap::new(), missing: Vec::new() };
        for (pv, device) in vg.pvs.iter().zip(world.devices_of(vg)) {
            match device {
                Some(at) => {
                    reached.devices.insert(pv.id, world.pvs[at].device.clone());
                }
                None => reached.missing.push(pv.id),
            }
        }
        reached
    }

    /// Notes that writes to these disks have failed. A disk that can still be read is faulty, but counts as in reach.
    pub fn note_failed(&mut self, disks: &[Id]) {
        let is_readable = |device: &Device| {
            let start = Disk::open_to_read(&device.path).and_then(|disk| disk.read(0, START));
            start.is_ok_and(|start| !start.is_empty())
        };
        for id in disks {
            if self.devices.get(id).is_some_and(|device| !is_readable(device)) {
                self.devices.remove(id);
                self.missing.push(*id);
            }
        }
    }

    /// Reads the hosts' reports.
    ///
    /// # Errors
    /// The cluster has no majority.
    pub fn vote(&self) -> Result<Vote> {
        let read = || {
            let mut client = Client::connect(None)?;
            let id = self.group.compact();
            let (revision, entries) = client.current_keys(keys::REACH)?;
            let (_, record) = client.last_seen_key(&keys::group(id))?;
            let record: Group = record.and_then(|entry| serde_json::from_str(&entry.value).ok()).unwrap_or_default();
            let status = client.status()?;
            let views = Views::all(&status, &entries, |_| Some(&record)).remove(id).unwrap_or_default();
            let read = self.devices.iter().map(|(id, device)| (id.to_string(), device.remote_address().is_none()));
            Ok(Vote { views: views.with(&status.node, read), node: status.node, name: self.name.clone(), revision })
        };
        read().map_err(|error: ClientError| {
            Stop::failed(format_args!(
                "VG {}: cannot read the hosts' reports of its disks: {}",
                self.name,
                error.with_causes()
            ))
        })
    }

    /// Returns the vote if it goes against this host. `None`: this host may change the group.
    ///
    /// # Errors
    /// The cluster has no majority.
    pub fn lost_vote(&self) -> Result<Option<Vote>> {
        if self.missing.is_empty() {
            return Ok(None);
        }
        let vote = self.vote()?;
        Ok(if vote.side() == Side::Healthy { None } else { Some(vote) })
    }

    /// Checks that this host may write the group's metadata.
    ///
    /// # Errors
    /// The vote is not for this host, or the cluster has no majority.
    pub fn check(&self) -> Result<()> {
        match self.lost_vote()? {
            Some(vote) => Err(vote.refusal()),
            None => Ok(()),
        }
    }

    /// Waits a few seconds for the vote to change: a missing disk may have failed so recently that its host still
    /// reports it. The caller must not hold the group's lock meanwhile.
    pub fn await_reports(&self) {
        let until = Instant::now() + REPORT_TIMEOUT;
        while let Some(left) = until.checked_duration_since(Instant::now()) {
            let Ok(Some(vote)) = self.lost_vote() else { return };
            let watched =
                Client::connect(None).and_then(|mut client| client.watch(keys::REACH, vote.revision, Some(left)));
            if watched.is_err() {
                return;
            }
        }
    }
}

impl Vote {
    #[must_use]
    pub fn side(&self) -> Side {
        self.views.side(&self.node)
    }

    /// The members that read disks with the newest metadata which this host misses. Empty if there are none.
    #[must_use]
    pub fn against(&self) -> String {
        clean(&self.views.against(&self.node).collect::<Vec<_>>().join(", ")).to_string()
    }

    #[must_use]
    pub fn refusal(&self) -> Stop {
        let name = &self.name;
        let others = self.against();
        let stop =
            Stop::failed(format_args!("Cannot change VG {name}: this host cannot reach disks that work on {others}."))
                .then("Repair the storage network, or the exports of those disks. See: aoe-stat");
        match self.views.healthy().next() {
            Some(host) => stop.then(format_args!("Until then, change the group on {}.", clean(host))),
            None => stop.then(format_args!(
                "Or go on here alone; {others} can then start no domain until the repair: \
                 vg-tool vgck --updatemetadata --yes {name}"
            )),
        }
    }
}
