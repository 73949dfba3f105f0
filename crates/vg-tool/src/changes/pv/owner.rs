//! Finds out which volume group uses a disk. A disk is free only if all its metadata areas are readable and empty.

use std::collections::BTreeMap;

use lvm2_edit::volumes_on;
use lvm2_format::Lv;
use lvm2_format::mirrored::{Leg, Mirrored};

use crate::args::say::ask;
use crate::args::stop::{Result, Stop};
use crate::changes::forecast;
use crate::changes::session::Session;
use crate::changes::transaction::enrolled::{self, Harm, full_name};
use crate::disks::dev::member::check_whole;
use crate::disks::dev::{Device, foreign};
use crate::disks::groups::World;

/// Which volume group uses a disk, or why that is unknown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Owner {
    Nobody,
    /// The volume group of that name.
    Group(String),
    /// The label says that a volume group has the disk, but no metadata area on the disk names the group.
    Unnamed,
    /// The disk may be in use. Its label has no in-use flag, because LVM2 before 2.02.99 wrote it, and the disk has no
    /// active metadata area.
    OldLabel,
    /// A metadata area cannot be read.
    Unreadable,
    /// The label itself is damaged, or the disk cannot be read.
    BadLabel,
}

impl Owner {
    #[must_use]
    pub fn of(world: &World, device: &Device) -> Self {
        if world.unreadable.contains(device) {
            return Self::BadLabel;
        }
        let Some(at) = world.pv_on(device) else { return Self::Nobody };
        let pv = &world.pvs[at];
        let text = || pv.areas.iter().find_map(|area| area.text.as_ref().map(|vg| vg.name.clone()));
        let unread = || pv.areas.iter().find_map(|area| area.problem.as_ref()?.group.clone());
        // The group that lists the disk, or else the name in the disk's own metadata, even if that is damaged.
        let named = world.group_of(at).map(|(group, _)| group.vg.name.clone()).or_else(text).or_else(unread);
        let is_spare = |header: &lvm2_format::mda::Header| header.is_ignored();
        match named {
            Some(group) => Self::Group(group),
            None if pv.areas.iter().any(|area| area.problem.is_some()) => Self::Unreadable,
            None if pv.label.is_used() => Self::Unnamed,
            None if pv.label.extension.is_none() && pv.areas.iter().all(|area| area.header.iter().all(is_spare)) => {
                Self::OldLabel
            }
            None => Self::Nobody,
        }
    }

    /// The message that says why the disk `name` may not be overwritten, in some cases with advice.
    #[must_use]
    pub fn claim(&self, name: &str) -> String {
        match self {
            Self::Nobody => format!("PV {name} is not used."),
            Self::Group(group) => format!("PV {name} is used by VG {group} so please use vgreduce first."),
            Self::Unnamed => format!("PV {name} is used by a VG but its metadata is missing."),
            Self::OldLabel => format!("PV {name} may be used by a VG: its label is too old to tell."),
            Self::Unreadable if std::path::Path::new(name).starts_with(transport::devices()) => {
                format!("PV {name} may be used by a VG: its metadata cannot be read. It is another host's disk.")
            }
            // LVM2 refuses to take such a disk even with `-ff`.
            Self::Unreadable => format!(
                "PV {name} may be used by a VG: its metadata cannot be read.\n\
                 See whose it is with 'pvck --dump metadata_search {name}'.\n\
                 If nobody needs it, erase it with 'wipefs -a {name}' first."
            ),
            Self::BadLabel => format!(
                "PV {name} may be used by a VG: its label cannot be read.\n\
                 To get it back see pvck in vg-tool(8)."
            ),
        }
    }

    fn whose(&self) -> String {
        match self {
            Self::Group(group) => format!("of volume group \"{group}\""),
            _ => "of an unknown volume group".to_owned(),
        }
    }

    /// Whether the admin wants to take the disk although it is in use. Asks, unless `--yes` was given.
    #[must_use]
    pub fn confirm_override(&self, session: &Session, doing: &str, name: &str) -> bool {
        let question = format!("Really {doing} physical volume \"{name}\" {}?", self.whose());
        session.options.has("yes") || ask(question)
    }
}

/// Says what the volumes of a clustered group lose with the disk. Their guests may run on any host.
///
/// # Errors
/// The disk has the only copy of a protected domain's volume.
pub fn warn_of_volumes(session: &Session, world: &World, device: &Device) -> Result<()> {
    let Some((group, at)) = world.pv_on(device).and_then(|pv| world.group_of(pv)) else { return Ok(()) };
    let vg = &group.vg;
    if !vg.is_clustered() {
        return Ok(());
    }
    let parts = volumes_on(vg, &[vg.pvs[at].id]);
    let is_elsewhere = |leg: &Leg<'_>| leg.parts().all(|part| !parts.contains(&part.name));
    let volumes = parts.iter().filter_map(|part| vg.lv(part)).map(|part| vg.whole(part).unwrap_or(part));
    let volumes: BTreeMap<_, _> = volumes.filter(|lv| lv.is_visible()).map(|lv| (&lv.name, lv)).collect();
    let mut harms = Vec::new();
    for (name, lv) in volumes {
        let has_leg = Mirrored::of(vg, lv).is_some_and(|mirrored| mirrored.legs.iter().any(is_elsewhere));
        let what = if has_leg { "one of its legs" } else { "its data" };
        session.say.warning(format_args!("{}/{name} loses {what} with {}.", vg.name, device.name()));
        if !has_leg {
            harms.extend(vg.with_dependents(lv).into_iter().map(|lost| (full_name(vg, lost), Harm::Wiping)));
        }
    }
    let is_whole = |lv: &&Lv| Mirrored::of(vg, lv).is_some();
    forecast::before_losing(session, vg, parts.iter().filter_map(|part| vg.lv(part)).filter(|lv| !is_whole(lv)));
    enrolled::confirm(session, vg, &harms)
}

/// Checks that no other device has the same label. The two devices may be a disk and its clone, or one disk under two
/// names, and their content does not show which.
///
/// # Errors
/// Another device has the label.
pub fn check_single(world: &World, device: &Device) -> Result<()> {
    let all = || world.pvs.iter().chain(&world.duplicates);
    let Some(own) = all().find(|found| found.device == *device) else { return Ok(()) };
    let Some(other) = all().find(|found| found.label.id == own.label.id && found.device != *device) else {
        return Ok(());
    };
    let name = device.name();
    let other = other.device.name();
    Err(Stop::failed(format_args!("Cannot use device {name} with duplicates."))
        .then(format_args!("{other} may be the same disk. If you are sure that it is not, add --devices {name}.")))
}

/// Checks that a disk may get a new label: it is free, or the user has given `-ff` and confirmed.
///
/// # Errors
/// The disk is in use. The message says by which group.
pub fn check_free(session: &Session, world: &World, device: &Device) -> Result<()> {
    let name = device.name();
    check_whole(&session.conf, device)?;
    check_single(world, device)?;
    if world.pv_on(device).is_none() {
        foreign::check(device)?;
    }
    let forced = session.options.count("force") > 1;
    let owner = Owner::of(world, device);
    match &owner {
        Owner::Nobody => return Ok(()),
        Owner::Unreadable => return Err(Stop::failed(owner.claim(&name))),
        _ if forced => {}
        Owner::Group(group) => {
            return Err(Stop::failed(format_args!(
                "Can't initialize physical volume \"{name}\" of volume group \"{group}\" without -ff"
            )));
        }
        _ => {
            return Err(
                Stop::failed(owner.claim(&name)).then(format_args!("Can't initialize PV '{name}' without -ff."))
            );
        }
    }
    warn_of_volumes(session, world, device)?;
    if !owner.confirm_override(session, "INITIALIZE", &name) {
        return Err(Stop::failed(format_args!("{name}: physical volume not initialized.")));
    }
    session.say.warning(format_args!("Forcing physical volume creation on {name} {}", owner.whose()));
    Ok(())
}
