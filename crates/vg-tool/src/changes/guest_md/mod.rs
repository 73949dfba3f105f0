//! Volumes that are copies in a guest's mirror (see the crate `replica`). md does not notice a change of a single copy,
//! and the guest would read a mixture of both copies. So such a change is recorded first, or refused.
//!
//! ```text
//! alone      read-only activation, and who may write to one copy: --accept-stale, and a merge
//! layout     copies that are removed, shrink or move
//! rebuild    a copy that gets new extents, or is overwritten
//! grow       the superblock at the end of a volume that grows
//! ```

mod alone;
mod grow;
mod layout;
mod rebuild;

use lvm2_format::{Lv, Vg};
use nines_cli::clean;
use nines_proto::ctl::{ClientError, ErrorKind};
use nines_proto::records::copies;
use nines_proto::records::copies::{Copy, Entry, Record};
use nines_proto::records::domain_lock;

use crate::args::stop::{Result, Stop};
use crate::changes::opened::Opened;
use crate::cluster::lock::Cluster;
pub use alone::{Alone, activate};
pub use layout::{check_places, prepare};
pub use rebuild::{check_none, rebuild, repair};

/// Whether the cluster has recorded the volume as a copy in a guest's mirror.
///
/// # Errors
/// The cluster has no majority.
pub fn is_half(opened: &mut Opened, lv: &Lv) -> Result<bool> {
    let vg = opened.vg();
    Ok(Half::in_group(opened, &vg, lv)?.is_some())
}

/// All halves of the guest's mirror that `lv` is a half of, as far as `vg` has them.
///
/// # Errors
/// The cluster has no majority.
pub fn all_of<'a>(opened: &mut Opened, vg: &'a Vg, lv: &Lv) -> Result<Vec<(&'a Lv, Copy)>> {
    let half = Half::in_group(opened, vg, lv)?;
    let copies = half.iter().flat_map(|half| half.others().chain([&half.copy]));
    Ok(copies.filter_map(|copy| Some((volume_of(vg, copy)?, copy.clone()))).collect())
}

/// Changes each half in the record of the guest that `lv` is a half of. Does nothing if `lv` is no half.
///
/// # Errors
/// The record was not written.
pub fn change_copy(opened: &mut Opened, lv: &Lv, change: impl Fn(&mut Copy)) -> Result<()> {
    let vg = opened.vg();
    let Some(cluster) = &mut opened.cluster else { return Ok(()) };
    let Some(half) = Half::of(cluster, &vg, lv)? else { return Ok(()) };
    half.change(cluster, |record| {
        let mut record = record.clone();
        record.copies.iter_mut().filter(|copy| copy.array == half.copy.array).for_each(&change);
        record
    })
}

/// Makes the guest restart a resync from `lv` that has stopped at a bad sector. md restarts one only for a new disk, so
/// the stale copies are marked to be overwritten.
///
/// # Errors
/// The record was not written.
pub fn resync_again(opened: &mut Opened, lv: &Lv) -> Result<()> {
    change_copy(opened, lv, |copy| copy.overwrite |= copy.state.is_stale() && copy.attached.is_some())
}

/// The volume of `vg` that holds this copy, if any.
fn volume_of<'a>(vg: &'a Vg, copy: &Copy) -> Option<&'a Lv> {
    vg.lvs.iter().find(|lv| vg.id_of(lv) == copy.id)
}

fn failed(error: &ClientError) -> Stop {
    Stop::failed(format_args!("Cannot access the cluster's records of the guests' mirrors: {}", error.with_causes()))
}

/// A volume that is one copy in a guest's mirror, according to the cluster's record of the domain.
#[derive(Debug)]
struct Half {
    name: String,
    domain: String,
    copy: Copy,
    record: Record,
}

impl Half {
    /// Looks the volume up in the cluster's records. `None`: it is not a mirror copy.
    fn of(cluster: &mut Cluster, vg: &Vg, lv: &Lv) -> Result<Option<Self>> {
        if cluster.records.is_none() {
            cluster.records = Some(Entry::all(&mut cluster.client).map_err(|error| failed(&error))?);
        }
        let id = vg.id_of(lv);
        let name = format!("{}/{}", vg.name, lv.name);
        Ok(copies::owner(cluster.records.as_deref().unwrap_or_default(), &id).and_then(|entry| {
            let copy = entry.record.copy(&id)?.clone();
            Some(Self { name, domain: entry.domain.clone(), copy, record: entry.record.clone() })
        }))
    }

    /// As [`Self::of`]. A local group has no halves.
    fn in_group(opened: &mut Opened, vg: &Vg, lv: &Lv) -> Result<Option<Self>> {
        match &mut opened.cluster {
            Some(cluster) => Self::of(cluster, vg, lv),
            None => Ok(None),
        }
    }

    /// The other copies of the same data, in sync or stale.
    fn others(&self) -> impl Iterator<Item = &Copy> {
        self.record.copies.iter().filter(|other| other.array == self.copy.array && other.id != self.copy.id)
    }

    /// The host that holds the domain's lock, and so runs the domain.
    fn host(&self, cluster: &mut Cluster) -> Result<Option<String>> {
        let lock = domain_lock::resource(&self.domain);
        Ok(cluster.granted()?.into_iter().find(|(name, _)| *name == lock).map(|(_, holder)| holder.node))
    }

    /// The first line of an error that refuses a change of this copy. `what` is the end of the sentence.
    fn refusal(&self, what: impl std::fmt::Display) -> Stop {
        let name = &self.name;
        let domain = clean(&self.domain);
        Stop::failed(format_args!("Logical volume {name} is a copy in the mirror of domain {domain}, {what}."))
    }

    /// Applies `change` to the newest record and writes it. Fails if the set of in-sync copies has changed meanwhile.
    fn change(&self, cluster: &mut Cluster, change: impl Fn(&Record) -> Record) -> Result<()> {
        let current = |record: &Record| record.copies.iter().map(|copy| copy.is_in_sync()).collect::<Vec<_>>();
        cluster.records = None;
        loop {
            let entry = Entry::get(&mut cluster.client, &self.domain).map_err(Stop::failed)?;
            let Some(mut entry) = entry.filter(|entry| current(&entry.record) == current(&self.record)) else {
                return Err(self.refusal("whose record has just changed").then("Try again."));
            };
            let record = change(&entry.record);
            match entry.put(&mut cluster.client, record) {
                Err(error) if error.refusal().is_some_and(|failure| failure.kind == ErrorKind::Changed) => {}
                put => return put.map_err(|error| failed(&error)),
            }
        }
    }
}
