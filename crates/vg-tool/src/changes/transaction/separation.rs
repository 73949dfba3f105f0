//! Checks that new extents of mirrored volumes obey the separation rules of lvm.conf. Two legs must not be on disks
//! that share a tag of `cling_tag_list`. With `mirror_logs_require_separate_pvs`, the log needs a disk without legs.

use lvm2_edit::{Policy, disks};
use lvm2_format::mirrored::Mirrored;
use lvm2_format::{Lv, Vg};

use crate::args::stop::{Result, Stop};
use crate::args::values;
use crate::changes::session::Session;

/// Checks the change from `old` to `new`. Only new extents count: parts that broke a rule before may stay in place.
///
/// # Errors
/// A leg or the log would get a disk that the rules forbid.
pub fn check(session: &Session, old: &Vg, new: &Vg) -> Result<()> {
    let alloc = values::alloc(&session.options, &session.conf)?;
    let log_needs_own_disk = session.conf.flag("allocation", "mirror_logs_require_separate_pvs", false);
    if alloc.tags.is_empty() && !log_needs_own_disk {
        return Ok(());
    }
    let new_disks_of = |part: &Lv| {
        let before = old.lvs.with_id(part.id).map(|part| disks(old, part)).unwrap_or_default();
        let is_new = |pv: &usize| before.iter().all(|known| old.pvs[*known].id != new.pvs[*pv].id);
        disks(new, part).into_iter().filter(is_new).collect::<Vec<_>>()
    };
    for lv in &new.lvs {
        let Some(mirrored) = Mirrored::of(new, lv) else { continue };
        if alloc.policy_for(new, Some(lv)) == Policy::Anywhere {
            continue;
        }
        let refuse = |why: String| {
            Err(Stop::failed(format_args!(
                "Insufficient suitable allocatable extents for logical volume {}: {why}.",
                lv.name
            ))
            .then("Name other devices, or use --alloc anywhere."))
        };
        let legs = || mirrored.legs.iter().map(|leg| leg.image);
        for leg in legs() {
            let others = legs().filter(|other| other.id != leg.id).flat_map(|other| disks(new, other));
            let pairs: Vec<_> =
                others.flat_map(|other| new_disks_of(leg).into_iter().map(move |own| (own, other))).collect();
            if let Some(tag) = pairs.into_iter().find_map(|(own, other)| alloc.shared_tag(new, own, other)) {
                return refuse(format!("two legs would be on disks with the tag {tag} of cling_tag_list"));
            }
        }
        let gains_disk_of = |part: &Lv, other: &Lv| new_disks_of(part).iter().any(|pv| disks(new, other).contains(pv));
        if mirrored.log.is_some_and(|log| {
            log_needs_own_disk && legs().any(|leg| gains_disk_of(log, leg) || gains_disk_of(leg, log))
        }) {
            return refuse("its log would be on the disk of a leg, against mirror_logs_require_separate_pvs".into());
        }
    }
    Ok(())
}
