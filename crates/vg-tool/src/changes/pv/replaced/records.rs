//! Records in the cluster that the copies on replaced disks are stale: legs of mirrored volumes, and halves of guests'
//! mirrors. This is the only place where a host changes these records without holding their lock. So it only marks
//! copies as stale, and uses compare-and-set.

use lvm2_edit::disks;
use lvm2_format::family::MAX_DEPTH;
use lvm2_format::mirrored::Mirrored;
use lvm2_format::{Id, Lv, Vg};
use nines_cli::now;
use nines_proto::ctl::Client;
use nines_proto::records::copies::{Copy, Entry};
use nines_proto::records::keys;
use nines_proto::records::mirrors::Stored;

use crate::args::stop::{Context, Result, Stop};
use crate::changes::session::Session;

const NOT_RECORDED: &str = "the record of its copies is not changed; run this command again";

/// Marks the copies on the disks `blank` (indexes in [`Vg::pvs`]) as stale. With `is_test`, only checks. Returns
/// the ids of the halves among them.
///
/// # Errors
/// Some data would have no in-sync copy left; then no record has changed. Or the cluster refuses a record.
pub fn mark_copies_stale(session: &Session, vg: &Vg, blank: &[usize], is_test: bool) -> Result<Vec<Id>> {
    let id = |lv: &Lv| vg.id_of(lv);
    let lost: Vec<_> = vg.lvs.iter().filter(|lv| lies_on(vg, lv, blank, MAX_DEPTH)).map(id).collect();
    let mut client = Client::connect(None).at(&vg.name)?;
    let mut mirrors = Vec::new();
    let mut domains = Vec::new();
    for (lv, mirrored) in vg.lvs.iter().filter_map(|lv| Some((lv, Mirrored::of(vg, lv)?))) {
        let name = format!("{}/{}", vg.name, lv.name);
        let stored = Stored::get(&mut client, &id(lv)).at(&name)?;
        // Without a record it is unknown which leg is in sync. The leg on the other disk may be stale.
        let on_blank = mirrored.legs.iter().filter(|leg| leg.parts().any(|part| lost.contains(&id(part)))).count();
        let is_unknown = stored.revision == 0 && (1..mirrored.legs.len()).contains(&on_blank);
        let next = if is_unknown { None } else { stored.mirror.after_replacing(&lost, now()).ok() };
        let next =
            next.ok_or_else(|| no_copy_left(&name, &format!("vg-tool lvchange -aey --accept-stale REASON {name}")))?;
        mirrors.push((name, stored, next));
    }
    let (_, guests) = client.current_keys(keys::COPIES).at(&vg.name)?;
    for key in guests {
        let entry = Entry::read(&key).at(&vg.name)?;
        let name = format!("domain {}", entry.domain);
        let next = entry.record.after_replacing(&lost, now());
        let next = next
            .map_err(|_| no_copy_left(&name, &format!("xen-domctl create --accept-stale REASON {}", entry.domain)))?;
        domains.push((name, entry, next));
    }
    let is_lost_half = |id: &String| lost.contains(id) && domains.iter().any(|(_, _, next)| next.copy(id).is_some());
    let halves = vg.lvs.iter().filter(|lv| is_lost_half(&id(lv))).map(|lv| lv.id).collect();
    if is_test {
        return Ok(halves);
    }
    let tell = |copy: &Copy| {
        if lost.contains(&copy.id) {
            session.say.warning(format_args!("{} is on a new disk, and is stale until its resync.", copy.volume));
        }
    };
    for (name, mut stored, next) in mirrors.into_iter().filter(|(_, stored, next)| stored.mirror != *next) {
        stored.put(&mut client, Some(next)).at(format_args!("{name}: {NOT_RECORDED}"))?;
        for leg in &stored.mirror.legs {
            tell(&leg.copy);
        }
    }
    for (name, mut entry, next) in domains.into_iter().filter(|(_, entry, next)| entry.record != *next) {
        entry.put(&mut client, next).at(format_args!("{name}: {NOT_RECORDED}"))?;
        entry.record.copies.iter().for_each(tell);
    }
    Ok(halves)
}

/// Whether the volume has data on one of the disks `blank`. The legs of a mirrored volume do not count.
pub fn lies_on(vg: &Vg, lv: &Lv, blank: &[usize], depth: usize) -> bool {
    let origin = vg.snapshot(lv).map(|snapshot| snapshot.origin);
    let mut below = vg.parts(lv).into_iter().chain(vg.named_by(lv, "thin_pool")).chain(origin);
    disks(vg, lv).iter().any(|pv| blank.contains(pv))
        || (depth > 0 && Mirrored::of(vg, lv).is_none() && below.any(|part| lies_on(vg, part, blank, depth - 1)))
}

fn no_copy_left(name: &str, accept: &str) -> Stop {
    Stop::failed(format_args!("No in-sync copy of {name} is known, except on a disk that was given an old id."))
        .then(format_args!("If that disk is new, go on with a stale copy first: {accept}"))
        .then("If only its label was lost, say so: vg-tool vgcfgrestore --has-data DEVICE VG")
}
