//! `vgck --updatemetadata --accept-stale`: goes back to older metadata of a clustered group. A mirror copy that was
//! rebuilt or moved since then gets its former extents back, which have missed writes or belong to another volume.

use lvm2_edit::{Lost, disks};
use lvm2_format::mirrored::Mirrored;
use lvm2_format::{Lv, Vg};
use md_format::{Meta, Superblock};
use nines_cli::{clean, now};
use nines_proto::ctl::Client;
use nines_proto::records::copies::{Copy, Entry, Record, State};
use nines_proto::records::groups::Standing;
use nines_proto::records::keys;
use nines_proto::records::mirrors::{Leg, Mirror, Stored};

use crate::args::say::ask;
use crate::args::stop::{Context, Result, Stop};
use crate::changes::opened::Opened;
use crate::changes::session::Session;
use crate::changes::transaction::enrolled::{self, Harm, full_name};
use crate::cluster::lock::lv_resource;
use crate::cluster::reach::{Reached, Vote};
use crate::cluster::seqno::Newest;
use crate::devices::read_start_on_disk;
use crate::disks::groups::World;

const STALE_REASON: &str = "older metadata gave it its former extents";

/// Checks that the newer metadata is gone, says what is lost with it, and records the copies that become stale.
///
/// # Errors
/// A host reads the newer metadata or may still use it, the user says no, or the cluster has no majority.
pub fn prepare(session: &Session, opened: &mut Opened) -> Result<()> {
    let vg = opened.vg();
    let absent = opened.group().missing();
    let name = &vg.name;
    let Some(cluster) = &mut opened.cluster else { return Ok(()) };
    let newest = Newest::read(&vg)?;
    let reached = Reached::of(&opened.world, &vg);
    if newest.standing(&vg) != Standing::TooOld {
        return reached.check();
    }
    let vote = reached.vote()?;
    if !vote.against().is_empty() {
        return Err(newest.refusal(&vg, &vote));
    }
    let domains = Entry::all(&mut cluster.client).at(name)?;
    let (_, mirrors) = cluster.client.current_keys(keys::MIRRORS).at(name)?;
    let mirrors: Vec<_> = mirrors.iter().filter_map(|entry| Stored::read(entry)?.ok()).collect();
    let legs = mirrors.iter().flat_map(|stored| &stored.mirror.legs).map(|leg| &leg.copy);
    let copies: Vec<_> = domains.iter().flat_map(|entry| &entry.record.copies).chain(legs).collect();
    let is_elsewhere =
        |lv: &Lv| copies.iter().any(|copy| copy.id == vg.id_of(lv) && is_elsewhere(&vg, lv, copy, &vote));
    let moved: Vec<_> = vg.lvs.iter().filter(|lv| newest.has_moved(&vg, lv) || is_elsewhere(lv)).collect();

    // The lock of a volume begins with the id of its group.
    for (lock, holder) in cluster.granted()?.into_iter().filter(|(lock, _)| lock.starts_with(vg.id.compact())) {
        let is_locked = |lv: &Lv| lv_resource(&vg, lv) == lock;
        let stays = vg.lvs.iter().any(is_locked) && !moved.iter().copied().any(is_locked);
        if holder.node != cluster.node || !stays {
            let volume = clean(&holder.note);
            let host = clean(&holder.node);
            return Err(Stop::failed(format_args!(
                "Cannot go back to older metadata of VG {name}: {volume} is active on {host}, and may write to \
                 extents that would be free."
            ))
            .then(format_args!("Shut down the domains on {host}, and run there: vg-tool vgchange -an {name}"))
            .then(format_args!("If {host} does not find the volume any more, reboot it.")));
        }
    }

    session.say.warning(format_args!(
        "All changes of VG {name} from seqno {} to {} are undone, also on the disks that return.",
        vg.seqno.saturating_add(1),
        newest.committed()
    ));
    let is_lost = |id: &str| id.starts_with(vg.id.compact()) && vg.lvs.iter().all(|lv| vg.id_of(lv) != id);
    let singles = domains.iter().flat_map(|entry| &entry.record.singles).map(|single| (&single.id, &single.volume));
    for (_, volume) in copies.iter().map(|copy| (&copy.id, &copy.volume)).chain(singles).filter(|(id, _)| is_lost(id)) {
        session.say.warning(format_args!("{volume} is not in the older metadata, and is lost."));
    }
    for lv in &moved {
        session.say.warning(format_args!(
            "{name}/{} goes back to its former extents, which may lack writes or have been used for other data.",
            lv.name
        ));
    }
    if session.is_test {
        return Ok(());
    }
    confirm_for_domains(session, &vg, &newest, &moved)?;
    let must_ask = !moved.is_empty() && !session.options.has("yes");
    if must_ask && !ask("Are the disks with the newer metadata gone for good?") {
        return Err(Stop::failed(format_args!("VG {name} is not changed.")));
    }
    // A disk that is away may have had newer metadata, which gave the former extents to another volume.
    let is_absent = |lv: &Lv| disks(&vg, lv).iter().any(|pv| absent.contains(pv));
    let is_whole = |lv: &Lv| !is_absent(lv) && has_had_all(&opened.world, &vg, lv);
    let was_rebuilt = |lv: &Lv| Lost::of(&vg, lv).is_some_and(|lost| !lost.has_returned);
    let ids = |is: &dyn Fn(&Lv) -> bool| moved.iter().filter(|lv| is(lv)).map(|lv| vg.id_of(lv)).collect::<Vec<_>>();
    let blank = ids(&|lv| is_absent(lv) || (was_rebuilt(lv) && !is_whole(lv)));
    let whole = ids(&is_whole);
    let moved: Vec<_> = moved.iter().map(|lv| vg.id_of(lv)).collect();
    mark_stale(&mut cluster.client, domains, mirrors, &moved, &blank, &whole)
        .map_err(|stop| stop.then(format_args!("VG {name} is not changed. Run this command again.")))
}

/// The newer metadata cannot be read. So a disk of a domain counts as lost if `vg` lacks it, and it was not lacking before.
fn confirm_for_domains(session: &Session, vg: &Vg, newest: &Newest, moved: &[&Lv]) -> Result<()> {
    let is_intact = |volume: &String| {
        vg.lvs.iter().any(|lv| full_name(vg, lv) == *volume && moved.iter().all(|other| other.id != lv.id))
    };
    let volumes = enrolled::disks(vg)?.into_iter().map(|disk| disk.volume);
    let harmed = volumes.filter(|volume| !is_intact(volume) && !newest.lacks().contains(volume));
    let harms: Vec<_> = harmed.map(|volume| (volume, Harm::Rollback)).collect();
    enrolled::confirm(session, vg, &harms)
}

/// Whether the superblock of this half, or of this leg of a `raid1`, says that its last resync has ended.
fn has_had_all(world: &World, vg: &Vg, lv: &Lv) -> bool {
    let Some(whole) = vg.whole(lv) else {
        let superblock = world.extents(vg, lv).and_then(|extents| Superblock::of(&extents).ok()?);
        return superblock.is_some_and(|it| it.counts(&it) && !it.lacks_data());
    };
    let legs = Mirrored::of(vg, whole).map(|mirrored| mirrored.legs).unwrap_or_default();
    let start = legs
        .iter()
        .find(|leg| leg.image.id == lv.id)
        .and_then(|leg| read_start_on_disk(world, vg, leg.meta?, Meta::LENGTH).ok());
    start.and_then(|start| Meta::read(&start, vg.sectors(whole))).is_some_and(|meta| !meta.is_resyncing)
}

/// Whether the copy is recorded on another host than the one with the volume's disks. That shows a rebuild which the
/// group's record does not list, because it is older than that list, or because the list is full.
fn is_elsewhere(vg: &Vg, lv: &Lv, copy: &Copy, vote: &Vote) -> bool {
    let is_other = |pv: usize| vote.views.host_of(&vg.pvs[pv].id.to_string()).is_some_and(|host| host != copy.home);
    let disks = disks(vg, lv);
    vote.views.has_report(&copy.home) && !disks.is_empty() && disks.into_iter().all(is_other)
}

/// Records the volumes `moved` as stale copies, and those of them that are `blank` as copies without data. Those
/// that are `whole` on their former extents count as stale even if their rebuild has not ended.
fn mark_stale(
    client: &mut Client,
    domains: Vec<Entry>,
    mirrors: Vec<Stored>,
    moved: &[String],
    blank: &[String],
    whole: &[String],
) -> Result<()> {
    let complete = |copy: &mut Copy| {
        if whole.contains(&copy.id) {
            copy.state = State::Stale;
        }
    };
    for mut entry in domains {
        let mut next = with_stale_halves(&entry.record, moved);
        next.copies.iter_mut().for_each(complete);
        let next = next.after_replacing(blank, now()).unwrap_or(next);
        if next != entry.record {
            let domain = entry.domain.clone();
            entry.put(client, next).at(format_args!("Cannot update the cluster's record of domain {domain}"))?;
        }
    }
    for mut stored in mirrors {
        let mut next = with_stale_legs(&stored.mirror, moved);
        next.legs.iter_mut().for_each(|leg| complete(&mut leg.copy));
        let next = next.after_replacing(blank, now()).unwrap_or(next);
        if next != stored.mirror {
            stored.put(client, Some(next)).at("Cannot update the cluster's record of a mirrored volume")?;
        }
    }
    Ok(())
}

fn with_stale_halves(record: &Record, moved: &[String]) -> Record {
    let mut next = moved.iter().fold(record.clone(), |record, id| record.with_full_resync_due(id, now(), STALE_REASON));
    next.copies.iter_mut().filter(|copy| moved.contains(&copy.id)).for_each(forget_place);
    next
}

fn with_stale_legs(mirror: &Mirror, moved: &[String]) -> Mirror {
    let has_moved = |leg: &Leg| leg.parts().any(|id| moved.contains(id));
    // A full resync needs a source.
    let has_source = !mirror.legs.iter().all(has_moved);
    let mut next = mirror.clone();
    for leg in next.legs.iter_mut().filter(|leg| has_moved(leg)) {
        leg.mark(false, now(), STALE_REASON);
        leg.rebuild = has_source;
        next.log_is_old = true;
        forget_place(&mut leg.copy);
    }
    next
}

/// vg-keeper records the copy's host again when the volume is active.
fn forget_place(copy: &mut Copy) {
    copy.home.clear();
    copy.exports.clear();
}
