//! The registry: a key for each domain, with the volumes, the UUID and the NICs of its last start (a [`Registration`]).
//! A start checks it, so that two running domains never write to the same volume.
//!
//! The volumes listed there belong to the domain only while some host holds the domain's lock or the domain is saved.
//! So old entries need no cleanup.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Context as _, anyhow};
use nines_cli::No;
use nines_proto::ctl::{ClientError, KeyEntry, KeyOwner, utc};
use nines_proto::records::copies::Entry;
use nines_proto::records::{Keyed, Registration, Use, keys};
use xen_host::disk::Disk;
use xen_host::domain::Domain;

use crate::cluster::{Cluster, Held, about};

/// Disks below this path are reached over AoE, and are the same on every host.
pub const AOE: &str = "/dev/etherd/";

/// Builds the registry entry of a domain that uses these volumes.
#[must_use]
pub fn entry_of(domain: &Domain, volumes: Vec<Use>) -> Registration {
    let aoe_disk = |disk: &Disk| {
        let path = disk.path().filter(|path| path.starts_with(AOE))?;
        Some((path.display().to_string(), disk.access))
    };
    let nic = |vif: &String| {
        let value = |key| vif.split(',').find_map(|part| part.trim().strip_prefix(key)).map(str::trim);
        let mac = value("mac=")?.to_ascii_lowercase();
        let bridge = value("bridge=").unwrap_or_default().to_owned();
        Some((mac, bridge))
    };
    Registration {
        uuid: domain.uuid().unwrap_or_default(),
        volumes,
        disks: domain.disks.iter().filter_map(aoe_disk).collect(),
        cards: domain.vifs().iter().filter_map(nic).collect(),
        memory: domain.number("memory"),
    }
}

/// A random UUID.
pub fn new_uuid() -> anyhow::Result<String> {
    let random = "/proc/sys/kernel/random/uuid";
    Ok(fs::read_to_string(random).context(random)?.trim().to_owned())
}

impl Cluster {
    /// The domain's entry. Its revision is 0 if the domain was never started.
    ///
    /// # Errors
    /// The cluster has no majority.
    pub fn registered(&mut self, domain: &str) -> anyhow::Result<Keyed<Registration>> {
        let key = keys::registry(domain);
        let Some(entry) = self.current_key(&key).map_err(|error| about(&key, error))? else {
            return Ok(Keyed::default());
        };
        let value = serde_json::from_str(&entry.value)
            .map_err(|error| anyhow!("the cluster's record {key}: cannot be read: {error}"))?;
        Ok(Keyed { revision: entry.revision, value })
    }

    /// The entries of all domains that were ever started.
    ///
    /// # Errors
    /// The cluster has no majority.
    pub fn records(&mut self) -> anyhow::Result<BTreeMap<String, Keyed<Registration>>> {
        let (_, entries) = self.client.current_keys(keys::REGISTRY).map_err(|error| about(keys::REGISTRY, error))?;
        let read = |entry: &KeyEntry| {
            let value = serde_json::from_str(&entry.value).with_context(|| entry.key.clone())?;
            let name = entry.key.strip_prefix(keys::REGISTRY).unwrap_or(&entry.key);
            Ok((name.to_owned(), Keyed { revision: entry.revision, value }))
        };
        entries.iter().map(read).collect()
    }

    pub fn register(&mut self, domain: &str, record: &Registration) -> anyhow::Result<()> {
        let key = keys::registry(domain);
        self.client
            .put(&key, &serde_json::to_string(record)?, None, KeyOwner::Cluster)
            .map_err(|error| about(&key, error))
            .map(drop)
    }

    /// The domain's UUID: that of its last start, or a new one. It is not computed from the name, because domains of
    /// two clusters may have the same name.
    ///
    /// # Errors
    /// The cluster has no majority.
    pub fn uuid_of(&mut self, domain: &str) -> anyhow::Result<String> {
        let entry = self.registered(domain)?;
        if entry.revision == 0 { new_uuid() } else { Ok(entry.value.uuid) }
    }

    /// Waits until this host's lock table has every change that the cluster made before this call.
    ///
    /// # Errors
    /// The cluster has no majority.
    pub fn catch_up(&mut self) -> Result<(), ClientError> {
        self.client.current_keys(keys::REGISTRY).map(drop)
    }

    /// Writes the entry of `domain`, and checks that no other running domain uses its volumes or its UUID. `unknown`
    /// supplies the entry of a running domain that has none.
    ///
    /// The entry is written first, and the other entries are read second. So of two domains that start at once, at
    /// least one sees the other.
    ///
    /// # Errors
    /// [`No`] names a running domain that has one of the volumes or the UUID. Otherwise the cluster has no majority.
    pub fn claim(
        &mut self,
        domain: &str,
        record: &Registration,
        unknown: impl Fn(&Held) -> Option<Registration>,
    ) -> anyhow::Result<()> {
        self.register(domain, record)?;
        self.refuse_conflicts(domain, record, unknown)
    }

    /// The second half of [`Self::claim`], for a domain whose entry is written and whose lock this host has.
    pub fn refuse_conflicts(
        &mut self,
        domain: &str,
        record: &Registration,
        unknown: impl Fn(&Held) -> Option<Registration>,
    ) -> anyhow::Result<()> {
        let mut records = self.records()?;
        // The local keys and locks that are read below are at least as new as `records`.
        for (owner, saved) in self.all_saved()?.iter().filter(|(owner, _)| owner != domain) {
            let other = records.get(owner).filter(|other| other.revision == saved.start);
            if let Some(why) = other.and_then(|other| conflict(record, &other.value)) {
                return Err(No(format!("{domain}: {why} {owner}, which is {}", saved.told())).into());
            }
        }
        for held in self.domains()?.into_iter().filter(|held| held.domain != domain) {
            let other = match records.remove(&held.domain) {
                Some(other) => other.value,
                None => unknown(&held).unwrap_or_default(),
            };
            if let Some(why) = conflict(record, &other) {
                let owner = &held.domain;
                let since = utc(held.holder.since);
                return Err(
                    No(format!("{domain}: {why} {owner}, which is on {} since {since}", held.holder.node)).into()
                );
            }
        }
        Ok(())
    }
}

/// Why two domains cannot run at the same time. The caller appends the other domain's name to the text.
pub fn conflict(own: &Registration, other: &Registration) -> Option<String> {
    for used in &own.volumes {
        let taken = other.volumes.iter().find(|taken| taken.id == used.id);
        if taken.is_some_and(|taken| !taken.access.compatible(used.access)) {
            return Some(format!("its volume {} belongs to", used.volume));
        }
    }
    let same = !own.uuid.is_empty() && own.uuid.eq_ignore_ascii_case(&other.uuid);
    same.then(|| format!("its `uuid' {} is that of", own.uuid))
}

/// A domain other than `name` that is enrolled with this volume, or has had it at its last start.
pub fn other_user(cluster: &mut Cluster, name: &str, volume: &str, id: &str) -> anyhow::Result<Option<String>> {
    let enrolled = cluster.situation()?.domains.into_iter();
    let enrolled = enrolled.filter(|(_, it)| it.value.volumes.iter().any(|own| own == volume));
    let started = cluster.records()?.into_iter().filter(|(_, it)| it.value.volumes.iter().any(|it| it.id == id));
    let mirrors = Entry::all(&mut cluster.client)?.into_iter().filter(|entry| entry.record.copy(id).is_some());
    let users = enrolled.map(|(user, _)| user).chain(started.map(|(user, _)| user));
    Ok(users.chain(mirrors.map(|entry| entry.domain)).find(|user| user != name))
}

#[cfg(test)]
mod tests {
    use nines_proto::records::Access;

    use super::*;

    fn record(uuid: &str, volumes: &[(&str, Access)]) -> Registration {
        let used = |(name, access): &(&str, Access)| Use {
            id: name.replace('/', ""),
            access: *access,
            ..Use::alone(name.parse().unwrap())
        };
        Registration { uuid: uuid.into(), volumes: volumes.iter().map(used).collect(), ..Registration::default() }
    }

    #[test]
    fn a_volume_has_one_domain_that_writes_or_many_that_agree() {
        use Access::{Read, Write, WriteShared};
        let web = record("1", &[("vg/web", Write), ("vg/iso", Read), ("vg/ocfs", WriteShared)]);
        let with = |uuid, volume, access| conflict(&record(uuid, &[(volume, access)]), &web);
        for (volume, access) in [("vg/web", Write), ("vg/web", Read), ("vg/iso", Write), ("vg/ocfs", Write)] {
            assert_eq!(with("2", volume, access).unwrap(), format!("its volume {volume} belongs to"));
        }
        for (volume, access) in [("vg/iso", Read), ("vg/ocfs", WriteShared), ("vg/ocfs", Read), ("vg/db", Write)] {
            assert_eq!(with("2", volume, access), None, "{volume}");
        }
        assert_eq!(with("1", "vg/db", Write).unwrap(), "its `uuid' 1 is that of");
    }

    #[test]
    fn an_entry_reads_back() {
        let web = record("1", &[("vg/web", Access::Write)]);
        let text = serde_json::to_string(&web).unwrap();
        assert_eq!(text, r#"{"uuid":"1","volumes":[{"volume":"vg/web","id":"vgweb","access":"write"}]}"#);
        assert_eq!(serde_json::from_str::<Registration>(&text).unwrap(), web);
    }
}
