//! Writes the consequences of a failed flush into the cluster's records: the copies on the disk become stale, and
//! volumes without another copy are marked as having lost writes.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use nines_proto::ctl::{Client, ClientError, MemberState};
use nines_proto::records::copies::Entry;
use nines_proto::records::mirrors::Stored;
use nines_proto::records::stalls;
use nines_proto::records::unflushed::Unflushed;
use nines_proto::records::{domain_lock, keys};

use super::{Loss, Lost, Written};

/// The names of the locks that are held in the cluster, and so of the volumes and domains in use.
///
/// # Errors
/// cluster-join does not answer.
pub fn held_locks(client: &mut Client) -> Result<BTreeSet<String>, ClientError> {
    Ok(client.locks()?.into_iter().filter(|lock| !lock.granted.is_empty()).map(|lock| lock.resource).collect())
}

/// The records of all copies.
#[derive(Debug)]
pub struct Records {
    node: String,
    members: BTreeSet<String>,
    mirrors: Vec<Stored>,
    domains: Vec<Entry>,
}

/// What a failed flush has cost one volume or domain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cost {
    /// A copy is stale now, and will be overwritten from another one.
    Resync,
    /// This volume has no other copy with the writes.
    Writes(String),
}

impl Records {
    /// # Errors
    /// The cluster has no majority.
    pub fn read(client: &mut Client) -> Result<Self, ClientError> {
        let (_, entries) = client.current_keys(keys::XEN)?;
        let status = client.status()?;
        let members = status.members.into_iter().filter(|member| member.state == MemberState::Member);
        Ok(Self {
            node: status.node,
            members: members.map(|member| member.name).collect(),
            mirrors: entries.iter().filter_map(|entry| Stored::read(entry)?.ok()).collect(),
            domains: entries.iter().filter(|entry| entry.key.starts_with(keys::COPIES)).flat_map(Entry::read).collect(),
        })
    }

    /// What gets writes on the disk of `loss` while these locks are held.
    #[must_use]
    pub fn written(&self, loss: &Loss, locks: &BTreeSet<String>) -> Written {
        let (mirrors, domains) = self.in_use(locks);
        loss.written_now(&mirrors, &domains)
    }

    /// As [`Self::written`], if the failure is not recent. A copy that is stale by now may have been dropped only after md
    /// had cleared the bits of its lost writes.
    #[must_use]
    pub fn possibly_written(&self, loss: &Loss, locks: &BTreeSet<String>) -> Written {
        let (mirrors, domains) = self.in_use(locks);
        let mut written = loss.possibly_written(&mirrors, &domains);
        // These were active on this host, even if its locks could not be read.
        written.extend(loss.ids.iter().map(|id| (id.clone(), None)));
        written
    }

    /// Leaves out the copies that have been rebuilt on another host since the failure. A rebuild keeps a copy's id.
    pub fn forget_rebuilt(&self, loss: &mut Loss) {
        let legs = self.mirrors.iter().flat_map(|stored| &stored.mirror.legs).map(|leg| &leg.copy);
        let halves = self.domains.iter().flat_map(|entry| &entry.record.copies);
        for copy in legs.chain(halves) {
            let has_other_home = !copy.home.is_empty() && copy.home != self.node;
            let has_other_disk = !copy.exports.is_empty() && copy.exports.is_disjoint(&loss.exports);
            if has_other_home && has_other_disk {
                loss.ids.remove(&copy.id);
                loss.written.remove(&copy.id);
            }
        }
    }

    /// The mirrors and domains that are in use while these locks are held.
    fn in_use(&self, locks: &BTreeSet<String>) -> (Vec<&Stored>, Vec<&Entry>) {
        let running = self.domains.iter().filter(|entry| locks.contains(&domain_lock::resource(&entry.domain)));
        let running: Vec<_> = running.collect();
        // The last flush of a migration comes just before the volume is parked, and then only its domain has a lock.
        let is_used = |id: &String| locks.contains(id) || running.iter().any(|entry| entry.record.is_single(id));
        let active = self.mirrors.iter().filter(|stored| is_used(&stored.id)).collect();
        (active, running)
    }

    /// As [`Self::written`], but assumes that all volumes on the disk are in use.
    #[must_use]
    pub fn all_written(&self, loss: &Loss) -> Written {
        loss.written_now(&self.mirrors.iter().collect::<Vec<_>>(), &self.domains.iter().collect::<Vec<_>>())
    }

    /// Takes the written copies on `disk` out of their mirrors, and notes the volumes that have no other copy. `tell` learns
    /// of each record that is written.
    ///
    /// # Errors
    /// The cluster has no majority, or a record has changed since it was read. Read them again, and repeat the call.
    pub fn apply(
        self,
        client: &mut Client,
        mut loss: Loss,
        disk: &str,
        now: u64,
        mut tell: impl FnMut(Cost),
    ) -> Result<(), ClientError> {
        loss.members = self.members;
        let mirrored = self.mirrors.iter().map(|stored| stored.id.clone()).collect();
        let mut lost = BTreeSet::new();
        let mut mirrors = Vec::new();
        for stored in self.mirrors {
            let (next, volumes) = loss.of_mirror(&stored.mirror, now);
            lost.extend(volumes);
            mirrors.push((stored, next));
        }
        let mut domains = Vec::new();
        for entry in self.domains {
            let (next, volumes) = loss.of_domain(&entry.record, &mirrored, now);
            lost.extend(volumes);
            domains.push((entry, next));
        }

        for Lost { id, volume } in &lost {
            let host = self.node.clone();
            Unflushed { volume: volume.clone(), disk: disk.into(), host, time: now, ..Unflushed::default() }
                .put(client, id)?;
            tell(Cost::Writes(volume.clone()));
        }

        let mut tell_resync = || {
            // Without the file, the check still reports the stale copy.
            let _ = note_disk(disk);
            tell(Cost::Resync);
        };
        for (mut stored, next) in mirrors {
            if next != stored.mirror {
                stored.put(client, Some(next))?;
                tell_resync();
            }
        }
        for (mut entry, next) in domains {
            if next != entry.record {
                entry.put(client, next)?;
                tell_resync();
            }
        }
        Ok(())
    }
}

/// Adds the disk to the file from which this host's vg-keeper reports it.
fn note_disk(disk: &str) -> io::Result<()> {
    let file = Path::new(stalls::UNFLUSHED);
    file.parent().map_or(Ok(()), fs::create_dir_all)?;
    File::options().append(true).create(true).open(file)?.write_all(format!("{disk} \n").as_bytes())
}
