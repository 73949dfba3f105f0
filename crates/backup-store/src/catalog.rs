//! The list of the backups in a restic repository. Domains can be renamed and clocks can be wrong, so each backup has
//! restic tags with the id of its cluster, the id of its guest, and a serial number that gives the order. This file
//! reads and writes those tags. Backups in the format of version 0.3.0 have only the cluster's name and a time.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use anyhow::Context;
use serde::Deserialize;

use crate::contents::is_plain;
use crate::restic::Restic;

/// The tag that all our backups have.
const ALL: &str = "domu-backup";
/// The tag of nightly backups. Those in the format of 0.3.0 have the tag `nightly`.
pub const SCHEDULED: &str = "scheduled";

/// One backup, which is a snapshot of restic. The fields are those of `restic snapshots --json`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Stored {
    pub id: String,
    pub time: String,
    /// The id of its top folder.
    pub tree: String,
    /// The cluster's name.
    pub hostname: String,
    pub paths: Vec<String>,
    pub tags: Vec<String>,
}

impl Stored {
    /// The values of the tags of the form `key=value`.
    pub(crate) fn values<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a str> {
        self.tags.iter().filter_map(move |tag| tag.strip_prefix(key)?.strip_prefix('='))
    }

    /// The domain's name. `None`: these are a host's own files.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        let in_path = || self.paths.first()?.strip_prefix('/')?.strip_suffix(".backup");
        self.values("name").next().or_else(in_path).filter(|name| is_plain(name))
    }

    /// The id of the cluster that has made the backup. `None`: it is in the format of 0.3.0.
    #[must_use]
    pub fn cluster(&self) -> Option<&str> {
        self.values("cluster").next()
    }

    /// The id of the guest. `None`: the backup is not in the format of [`crate::pieces`].
    #[must_use]
    pub fn guest(&self) -> Option<&str> {
        self.values("guest").next()
    }

    /// The backup's place in the order of all backups. It is 0 in the format of 0.3.0.
    #[must_use]
    pub fn serial(&self) -> u32 {
        self.values("serial").find_map(|serial| serial.parse().ok()).unwrap_or(0)
    }

    #[must_use]
    pub fn is_nightly(&self) -> bool {
        self.tags.iter().any(|tag| tag == SCHEDULED || tag == "nightly")
    }

    /// NAME@ID.
    #[must_use]
    pub fn label(&self) -> String {
        format!("{}@{:.8}", self.name().unwrap_or_default(), self.id)
    }

    /// As `--list` shows it, without the fraction of a second.
    #[must_use]
    pub fn short_time(&self) -> String {
        let (seconds, fraction) = self.time.split_once('.').unwrap_or((&self.time, ""));
        format!("{seconds}{}", fraction.trim_start_matches(|digit: char| digit.is_ascii_digit()))
    }

    /// The backup's time in seconds since 1970, or 0 if that cannot be parsed.
    #[must_use]
    pub fn seconds(&self) -> u64 {
        let Ok(time) = self.time.parse::<jiff::Timestamp>() else { return 0 };
        time.as_second().try_into().unwrap_or(0)
    }

    /// The ranges of serial numbers that this backup marks as suspect: backups of the same guest that may lack writes.
    fn suspect_ranges(&self) -> impl Iterator<Item = RangeInclusive<u32>> {
        self.values("suspect").filter_map(|text| {
            let (first, last) = text.split_once('-')?;
            let first: u32 = first.parse().ok()?;
            let last: u32 = last.parse().ok()?;
            Some(first..=last)
        })
    }
}

/// A cluster, as its backups name it.
#[derive(Debug, Clone, Default)]
pub struct Owner {
    pub name: String,
    pub id: String,
}

/// All our backups in one repository.
#[derive(Debug, Default)]
pub struct Catalog {
    /// The oldest one first.
    pub all: Vec<Stored>,
    /// The short ids of the snapshots that restic could not read.
    pub unreadable: Vec<String>,
    /// The highest serial number in use. A caller that knows a higher number raises it, so a new repository goes on
    /// counting. The backups then stay in order if `restic copy` merges the new repository with the old.
    pub last_serial: u32,
}

impl Catalog {
    /// # Errors
    /// restic cannot open the repository.
    pub fn read(restic: &Restic<'_>) -> anyhow::Result<Self> {
        let mut job = restic.start(&mut restic.command(&["snapshots", "--no-lock", "--json", "--tag", ALL]))?;
        let catalog = Self::parse(&job.output()?)?;
        Ok(Self { unreadable: std::mem::take(&mut job.unreadable), ..catalog })
    }

    /// # Errors
    /// This is not the answer of `restic snapshots`.
    pub fn parse(json: &[u8]) -> anyhow::Result<Self> {
        let mut all = serde_json::from_slice::<Option<Vec<Stored>>>(json)
            .context("cannot parse the output of restic snapshots")?
            .unwrap_or_default();
        all.retain(|it| it.id.len() == 64 && it.id.bytes().all(|byte| byte.is_ascii_hexdigit()));
        all.sort_by_cached_key(|it| (it.serial(), it.time.parse::<jiff::Timestamp>().ok()));
        Ok(Self { last_serial: all.last().map_or(0, Stored::serial), all, unreadable: Vec::new() })
    }

    /// Keeps the backups of the cluster with this id, and those without an id that have its name.
    pub fn narrow(&mut self, cluster: &str) {
        let name = self.all.iter().rfind(|it| it.cluster() == Some(cluster)).map(|it| it.hostname.clone());
        self.all.retain(|backup| match backup.cluster() {
            Some(id) => id == cluster,
            None => name.as_ref() == Some(&backup.hostname),
        });
    }

    /// The backups of the guest with this id, the oldest one first.
    pub fn of_guest<'a>(&'a self, guest: &'a str) -> impl DoubleEndedIterator<Item = &'a Stored> {
        self.all.iter().filter(move |it| it.guest() == Some(guest))
    }

    /// The newest backup of this guest, if its present `name` would not find that. The guest had another name then, or
    /// another guest has had this one since.
    #[must_use]
    pub fn hidden_by_name<'a>(&'a self, name: &str, guest: &'a str) -> Option<&'a Stored> {
        let newest = self.of_guest(guest).next_back()?;
        let is_rival = |it: &&Stored| it.name() == Some(name) && it.cluster() == newest.cluster();
        let found_by_name = self.all.iter().rfind(is_rival);
        if found_by_name == Some(newest) { None } else { Some(newest) }
    }

    #[must_use]
    pub fn next_serial(&self) -> u32 {
        self.last_serial.saturating_add(1)
    }

    /// The arguments of `restic backup` that any new backup has.
    #[must_use]
    pub fn arguments(&self, owner: &Owner, is_nightly: bool) -> Vec<String> {
        let mut tags = format!("{ALL},cluster={},serial={}", owner.id, self.next_serial());
        if is_nightly {
            tags += &format!(",{SCHEDULED}");
        }
        ["backup", "--quiet", "--host", &owner.name, "--tag", &tags].map(String::from).into()
    }

    /// The further tags of a guest's backup. They repeat each doubt about backups that still exist, because the tags of
    /// those cannot be changed in an append-only repository.
    #[must_use]
    pub fn tags(&self, name: &str, guest: &str, doubt: Option<RangeInclusive<u32>>) -> String {
        let suspect_ranges = self.of_guest(guest).flat_map(Stored::suspect_ranges).chain(doubt);
        let serials = || self.of_guest(guest).map(Stored::serial).chain([self.next_serial()]);
        let open = suspect_ranges.filter(|doubt| serials().any(|serial| doubt.contains(&serial)));
        let open: BTreeSet<_> = open.map(|doubt| format!(",suspect={}-{}", doubt.start(), doubt.end())).collect();
        format!("name={name},guest={guest}{}", String::from_iter(open))
    }

    /// Whether the guest's newest backup marks this one as possibly lacking writes.
    #[must_use]
    pub fn is_suspect(&self, backup: &Stored) -> bool {
        let newest = backup.guest().and_then(|guest| self.of_guest(guest).next_back());
        newest.is_some_and(|newest| newest.suspect_ranges().any(|doubt| doubt.contains(&backup.serial())))
    }
}
