//! Saved domains. A guest's memory matches only its disks as they were at the save: on changed disks it would write old
//! metadata over new. So the cluster's key `xen/saved/NAME` names the one file that may be restored. While the key
//! exists, the domain cannot start and no other domain gets its volumes. The key is deleted before the guest resumes.
//!
//! The domain keeps its lock, but nothing depends on that: the lock is lost when its host reboots.

pub mod fingerprint;
pub mod trailer;

use std::fs::File;
use std::path::Path;

use anyhow::Context as _;
use nines_cli::{No, log};
use nines_proto::ctl::{KeyEntry, MemberState};
use nines_proto::records::{Keyed, Reason, Saved, Wanted, keys};

use crate::cluster::{Cluster, about};
use crate::volume::VolumeDisk;
use trailer::Trailer;

/// How long another host may take to give back the lock of a saved domain, in milliseconds.
const RELEASE_WAIT_MS: u64 = 30_000;

fn read(entry: &KeyEntry) -> anyhow::Result<Saved> {
    serde_json::from_str(&entry.value).with_context(|| format!("{}: cannot be read", entry.key))
}

/// Refuses a volume with a snapshot merge, which would roll back data under the saved guest. `advice` ends the message.
pub fn refuse_merges(volume_disks: &[VolumeDisk], advice: &str) -> Result<(), No> {
    let Some(VolumeDisk { lv, .. }) = volume_disks.iter().find(|disk| disk.lv.merges) else { return Ok(()) };
    Err(No(format!("{}: a snapshot is being merged into it, or will be at its next activation; {advice}", lv.volume)))
}

impl Cluster {
    /// The key of a saved domain. `None`: the domain is not saved. If the domain was started since it was saved, the
    /// key is deleted here.
    ///
    /// # Errors
    /// The cluster has no majority.
    pub fn saved(&mut self, name: &str) -> anyhow::Result<Option<Keyed<Saved>>> {
        let key = keys::saved(name);
        let (_, Some(entry)) = self.ask(|client| client.current_key(&key)).map_err(|error| about(&key, error))? else {
            return Ok(None);
        };
        let value = read(&entry)?;
        if value.start == self.registered(name)?.revision {
            return Ok(Some(Keyed { revision: entry.revision, value }));
        }
        self.replace(key, None, entry.revision)?;
        Ok(None)
    }

    /// The key of a saved domain as this host last saw it. This needs no majority.
    pub fn last_seen_saved(&mut self, name: &str) -> Option<Saved> {
        let entry = self.last_seen_key(&keys::saved(name)).ok()?;
        read(&entry?).ok()
    }

    /// As [`Self::last_seen_saved`], for all saved domains, with their names.
    pub fn all_saved(&mut self) -> anyhow::Result<Vec<(String, Saved)>> {
        let (_, entries) = self.client.last_seen_keys(keys::SAVED).context(keys::SAVED)?;
        let named = |entry: &KeyEntry| {
            let name = entry.key.strip_prefix(keys::SAVED).unwrap_or_default();
            let saved = read(entry)?;
            Ok((name.to_owned(), saved))
        };
        entries.iter().map(named).collect()
    }

    /// Refuses to start a saved domain.
    pub fn refuse_saved(&mut self, name: &str) -> anyhow::Result<()> {
        let Some(saved) = self.saved(name)? else { return Ok(()) };
        let told = saved.value.told();
        Err(No(format!("{name}: is {told}, and create --discard-saved boots it as after a power cut")).into())
    }

    /// Refuses to overwrite the file of a saved domain.
    pub fn refuse_to_overwrite(&mut self, file: &Path) -> anyhow::Result<()> {
        let Some(Trailer { name, token, .. }) = Trailer::at(file) else { return Ok(()) };
        let saved = if self.client.status()?.quorate {
            self.saved(&name)?.map(|saved| saved.value)
        } else {
            self.last_seen_saved(&name)
        };
        if saved.is_none_or(|saved| saved.token != token) {
            return Ok(());
        }
        Err(No(format!("{}: has the memory of the saved domain {name}; choose another file", file.display())).into())
    }

    /// Marks a saved domain as stopped, so that the keepers do not start it.
    pub fn keep_saved(&mut self, name: &str) -> anyhow::Result<()> {
        self.want(name, Wanted::Stopped, &Reason::Saved).map(drop)
    }

    /// Deletes the domain's key, so that none of its files can be restored. This host must hold the domain's lock.
    pub fn discard_saved(&mut self, name: &str) -> anyhow::Result<()> {
        while let Some(saved) = self.saved(name)? {
            self.replace(keys::saved(name), None, saved.revision)?;
        }
        Ok(())
    }

    /// Takes the domain's lock. If the domain is saved and another host holds the lock, asks that host's keeper for it.
    pub fn take_saved(&mut self, name: &str) -> anyhow::Result<()> {
        let status = self.client.status()?;
        let holder = loop {
            let Some(Keyed { revision, value }) = self.saved(name)? else { return self.take(name) };
            // Write the request even if this host holds the lock, to override an earlier request of another host.
            let asked = Saved { asked_by: status.node.clone(), ..value };
            if self.replace(keys::saved(name), Some(serde_json::to_string(&asked)?), revision)? {
                break self.holder(name)?.filter(|holder| holder.node != status.node);
            }
        };
        let Some(node) = holder.map(|holder| holder.node) else { return self.take(name) };

        log(format_args!("{name}: asking {node} for the domain's lock"));
        let is_lost = status.members.iter().any(|member| member.name == node && member.state != MemberState::Member);
        let hint = if is_lost {
            format!("{node} is lost, and keeps the lock until it is fenced")
        } else {
            format!(
                "{node} has not given up the lock; if no xen-keeper runs there, type xen-domctl release {name} there"
            )
        };
        self.take_within(name, RELEASE_WAIT_MS).context(hint)
    }
}

impl Trailer {
    /// The trailer of the file at this path, if there is such a file and it has one.
    pub fn at(path: &Path) -> Option<Self> {
        Self::of(&File::open(path).ok()?).ok()
    }
}
