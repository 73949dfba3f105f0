//! Guards the disks of enrolled domains. LVM2 asks only about active volumes, and the volumes of a stopped domain are not
//! active. So a change that harms such a disk names the domain and asks. For a domain with `--protect` it is refused.

use std::time::Duration;

use lvm2_edit::moved_volumes;
use lvm2_format::{Lv, Vg};
use nines_cli::clean;
use nines_proto::ctl::Client;
use nines_proto::records::copies::Entry;
use nines_proto::records::{Enrolment, keys};

use crate::args::say::ask_within;
use crate::args::stop::{Context, Result, Stop};
use crate::changes::session::Session;

/// How long a question waits for its answer. The command holds the group's lock meanwhile, and a failover waits only a
/// minute for that lock.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// What a change does to a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Harm {
    Removal,
    Shrinking,
    Renaming,
    /// A snapshot is merged into it.
    Merge,
    /// The snapshot that is being merged into it is removed.
    HalfMerge,
    /// A disk with its only copy gets another label, or none.
    Wiping,
    /// Older metadata replaces the present one.
    Rollback,
}

impl Harm {
    fn description(self) -> &'static str {
        match self {
            Self::Removal => "is about to be removed",
            Self::Shrinking => "is about to shrink, and to lose the data at its end",
            Self::Renaming => "is about to lose the name by which the domain finds it",
            Self::Merge => "is about to lose all writes since the snapshot",
            Self::HalfMerge => "is about to stay half merged",
            Self::Wiping => "is about to lose its only copy",
            Self::Rollback => "is missing, smaller, renamed or on other extents in the older metadata",
        }
    }

    /// Whether `--protect` allows this for a half of a guest's mirror. A half can be rebuilt, and `guest_md` keeps the
    /// last one in sync.
    fn is_allowed_for_half(self) -> bool {
        matches!(self, Self::Removal | Self::Shrinking | Self::Wiping)
    }
}

/// A volume that the file of an enrolled domain names.
#[derive(Debug)]
pub struct Disk {
    /// As VG/LV.
    pub volume: String,
    pub domain: String,
    is_protected: bool,
}

impl Disk {
    fn refusal(&self) -> Stop {
        let Self { volume, domain, .. } = self;
        Stop::failed(format_args!("{volume} is a disk of the protected domain {domain}."))
            .then(format_args!("Run this first: xen-domctl set {domain} --reset protect"))
    }
}

/// The disks that enrolled domains expect in the group. A local group has none.
///
/// # Errors
/// cluster-join does not answer.
pub fn disks(vg: &Vg) -> Result<Vec<Disk>> {
    let mut disks = Vec::new();
    if !vg.is_clustered() {
        return Ok(disks);
    }
    let (_, entries) = Client::connect(None).and_then(|mut client| client.last_seen_keys(keys::DOMAIN)).at(&vg.name)?;
    let prefix = format!("{}/", vg.name);
    for entry in entries {
        let Ok(enrolment) = serde_json::from_str::<Enrolment>(&entry.value) else { continue };
        for volume in enrolment.volumes.into_iter().filter(|volume| volume.starts_with(&prefix)) {
            let domain = clean(&entry.key[keys::DOMAIN.len()..]).into_owned();
            disks.push(Disk { volume, domain, is_protected: enrolment.protect });
        }
    }
    Ok(disks)
}

/// The name of a volume as a domain's enrolment has it.
#[must_use]
pub fn full_name(vg: &Vg, lv: &Lv) -> String {
    format!("{}/{}", vg.name, lv.name)
}

/// Confirms the change from `old` to `new`.
///
/// # Errors
/// As [`confirm`].
pub fn confirm_change(session: &Session, old: &Vg, new: &Vg) -> Result<()> {
    if !old.is_clustered() {
        return Ok(());
    }
    // The command that began a merge has asked about its snapshot. vg-extender may be the one that ends the merge.
    let is_merging = |lv: &Lv| old.snapshot(lv).is_some_and(|snapshot| snapshot.is_merging);
    let mut harms = Vec::new();
    for lv in &old.lvs {
        if let Some(harm) = harm_to(old, lv, new)
            && !is_merging(lv)
        {
            harms.push((full_name(old, lv), harm));
        }
    }
    confirm(session, old, &harms)
}

/// Confirms that the metadata `earlier` replaces `now`. No data moves with a restore, so other extents are a harm too.
///
/// # Errors
/// As [`confirm`].
pub fn confirm_restore(session: &Session, now: &Vg, earlier: &Vg) -> Result<()> {
    let moved = moved_volumes(earlier, now);
    let suffers = |lv: &&Lv| harm_to(now, lv, earlier).is_some() || moved.iter().any(|other| other.id == lv.id);
    let harms: Vec<_> = now.lvs.iter().filter(suffers).map(|lv| (full_name(now, lv), Harm::Rollback)).collect();
    confirm(session, now, &harms)
}

fn harm_to(old: &Vg, lv: &Lv, new: &Vg) -> Option<Harm> {
    match new.lvs.with_id(lv.id) {
        None => Some(Harm::Removal),
        Some(after) if new.sectors(after) < old.sectors(lv) => Some(Harm::Shrinking),
        Some(after) if after.name != lv.name || new.name != old.name => Some(Harm::Renaming),
        Some(_) => None,
    }
}

/// Names the domains whose disks are among the harmed volumes of `vg`, and asks once, unless `--yes` or `--force` was
/// given. A command asks only once about each volume.
///
/// # Errors
/// A domain is protected, the answer is no, or cluster-join does not answer.
pub fn confirm(session: &Session, vg: &Vg, harms: &[(String, Harm)]) -> Result<()> {
    if harms.is_empty() {
        return Ok(());
    }
    let mut harmed = Vec::new();
    for disk in disks(vg)? {
        let Some((_, harm)) = harms.iter().find(|(volume, _)| *volume == disk.volume) else { continue };
        if disk.is_protected {
            let is_exempt = harm.is_allowed_for_half() && is_half(&disk)?;
            if !is_exempt {
                return Err(disk.refusal());
            }
        }
        if !session.confirmed.borrow().contains(&disk.volume) {
            harmed.push((disk, *harm));
        }
    }
    if harmed.is_empty() {
        return Ok(());
    }
    for (Disk { volume, domain, .. }, harm) in &harmed {
        session.say.warning(format_args!("{volume}, a disk of the enrolled domain {domain}, {}.", harm.description()));
    }
    if !is_answered(session) && !ask_within("Do you really want to go on?", ANSWER_TIMEOUT) {
        return Err(Stop::failed(format_args!("Volume group {} not changed.", vg.name)));
    }
    session.confirmed.borrow_mut().extend(harmed.into_iter().map(|(disk, _)| disk.volume));
    Ok(())
}

fn is_answered(session: &Session) -> bool {
    // vgcfgrestore needs its `--force` for every group with thin volumes, so that says nothing about domains.
    session.options.has("yes") || (session.options.has("force") && session.command != "vgcfgrestore")
}

fn is_half(disk: &Disk) -> Result<bool> {
    let mut client = Client::connect(None).at(&disk.volume)?;
    let entry = Entry::get(&mut client, &disk.domain).map_err(Stop::failed)?;
    Ok(entry.is_some_and(|entry| entry.record.copies.iter().any(|copy| copy.volume == disk.volume)))
}

/// Refuses a disk of a protected domain, and asks nothing. It is for `--accept-stale`, which counts as a confirmation.
///
/// # Errors
/// The volume is a disk of a protected domain, or cluster-join does not answer.
pub fn refuse_protected(vg: &Vg, lv: &Lv) -> Result<()> {
    let volume = full_name(vg, lv);
    match disks(vg)?.iter().find(|disk| disk.is_protected && disk.volume == volume) {
        Some(disk) => Err(disk.refusal()),
        None => Ok(()),
    }
}
