//! Attaches the stale mirror copies of a running domain again, so that the guest resyncs them.

use std::collections::BTreeSet;

use anyhow::Context as _;
use nines_cli::{Exit, No, log};
use nines_proto::records::copies::{Copy, Entry, Record, State, owner};
use nines_proto::records::{Use, keys, vacated};
use nines_sys::dm::Control;
use replica::gate::Gate;
use xen_host::disk;
use xen_host::domain::Domain;
use xen_host::identity::Identity;
use xen_host::notes::RunDir;

use super::resync::ResyncSource;
use crate::cluster::Cluster;
use crate::cluster::late_writes::wait_for_late_writes;
use crate::context::Context;
use crate::gates::all_gates;
use crate::guest_md::superblock;
use crate::volume::{Active, CLOSE_TIMEOUT};

/// Attaches the stale copies of the domain named `typed`. `overwrite` names a copy that may be overwritten although it
/// has writes that no other copy has. With `only_one` a single copy is attached, because vg-keeper limits how many are
/// resynced at a time.
pub fn heal(context: &Context, typed: &str, overwrite: Option<&str>, only_one: bool) -> anyhow::Result<Exit> {
    let (run, name, guard) = context.guard(typed)?;
    guard.mark_brief()?;
    if let Some(copy) = overwrite {
        context.cluster()?.refuse_protected(&name, &format!("losing the writes of {copy}"))?;
    }
    attach_stale(context, &run, &name, overwrite, only_one)
}

/// As [`heal`], for a command that has the domain's guard.
pub fn attach_stale(
    context: &Context,
    run: &RunDir,
    name: &str,
    overwrite: Option<&str>,
    only_one: bool,
) -> anyhow::Result<Exit> {
    let mut cluster = context.cluster()?;
    cluster.require_ours(name)?;
    let entry = Entry::get(&mut cluster.client, name).map_err(anyhow::Error::msg)?;
    let Some(entry) = entry.filter(|entry| !entry.record.copies.is_empty()) else {
        return Err(No(format!("{name}: the cluster has no record of its copies")).into());
    };
    let rows = context.xl.find(&Identity::of(run, name)?)?;
    let [row] = &rows[..] else { return Err(No(format!("{name}: does not run")).into()) };
    let mut domain = run.require(name)?;

    // A disk may be back before its driver notices.
    transport::discover();
    let gates = Gate::all(&Control::open()?)?;
    let gate = |copy: &Copy| gates.iter().find(|gate| gate.id == copy.id);
    let mut attached = 0;
    let mut failure = Ok(());
    let (status, entries, locks) = cluster.client.snapshot(keys::MAINTENANCE)?;
    let vacated = vacated(&status, &entries, &locks);
    // Copies on a host that has been emptied for its maintenance stay stale.
    let may_be_resynced = |copy: &&Copy| !copy.is_in_sync() && !vacated.contains(&copy.home);
    for copy in entry.record.copies.iter().filter(may_be_resynced) {
        if only_one && (attached > 0 || gate(copy).is_some_and(|gate| gate.holds)) {
            continue;
        }
        let source = entry.record.partners(copy).filter_map(gate).find(|gate| !gate.failed && gate.holds);
        let newest = match source {
            Some(gate) => ResyncSource::read(gate.device())?,
            None => None,
        };
        let newest =
            newest.ok_or_else(|| No(format!("{name}: has no working copy that another one could be resynced from")))?;
        // The guest has this copy already, and is resyncing it.
        if let Some(gate) = gate(copy).filter(|gate| gate.holds && !gate.failed && !copy.overwrite)
            && superblock(&gate.device())?.is_some_and(|own| newest.superblock.counts(&own))
        {
            continue;
        }
        let overwrite = overwrite == Some(copy.volume.as_str());
        let guest = Guest { run, id: row.id, domain: &mut domain };
        match attach(context, &mut cluster, guest, copy, &newest, overwrite) {
            Ok(()) => {
                log(format_args!(
                    "{name}: has {} again; that copy is in sync when the guest has resynced it",
                    copy.volume
                ));
                attached += 1;
            }
            // The command goes on, because the other stale copies may be on disks that work.
            Err(error) => failure = Err(error.context(format!("{name}: {}", copy.volume))),
        }
    }
    failure?;
    if attached == 0 {
        return Err(No(format!("{name}: has no stale copy that could be attached")).into());
    }
    Ok(Exit::Ok)
}

/// Returns the copy's record. If a new volume has taken the copy's name, records that volume; this needs `overwrite`.
fn follow_name(
    context: &Context,
    cluster: &mut Cluster,
    name: &str,
    copy: &Copy,
    overwrite: bool,
) -> anyhow::Result<Copy> {
    let volume = copy.volume.parse().map_err(anyhow::Error::msg)?;
    let command = format!("xen-domctl heal {name} --overwrite {}", copy.volume);
    let id = match context.vg_tool.id_of(&volume)? {
        Some(id) if id == copy.id => return Ok(copy.clone()),
        Some(id) if overwrite => id,
        Some(_) => {
            return Err(No(format!("is another volume now; {command} overwrites it with the guest's data")).into());
        }
        None => return Err(No(format!("was removed; create it again, and then: {command}")).into()),
    };
    if let Some(other) = owner(&Entry::all(&mut cluster.client)?, &id) {
        return Err(No(format!("is a copy in the mirror of the domain {} now", other.domain)).into());
    }

    let mut registered = cluster.registered(name)?.value;
    registered.volumes.retain(|used| used.id != copy.id && used.id != id);
    registered.volumes.push(Use { id: id.clone(), ..Use::alone(volume) });
    cluster.claim(name, &registered, |_| None)?;
    let state = State::Incomplete;
    let why = "it is a new volume".into();
    let new = Copy { id, state, home: String::new(), exports: BTreeSet::new(), overwrite: true, why, ..copy.clone() };
    cluster.change_copies(name, |record| {
        for own in record.copies.iter_mut().filter(|own| own.id == copy.id) {
            own.clone_from(&new);
        }
    })?;
    Ok(new)
}

/// The running guest that gets a copy back.
struct Guest<'a> {
    run: &'a RunDir,
    /// xl's id of the domain.
    id: u32,
    /// Its note, which is updated.
    domain: &'a mut Domain,
}

/// Gives one stale copy back to the guest, prepared for a resync from `newest`.
fn attach(
    context: &Context,
    cluster: &mut Cluster,
    Guest { run, id, domain }: Guest<'_>,
    copy: &Copy,
    newest: &ResyncSource,
    overwrite: bool,
) -> anyhow::Result<()> {
    let copy = &follow_name(context, cluster, &domain.name, copy, overwrite)?;
    let used = Use::alone(copy.volume.parse().map_err(anyhow::Error::msg)?);
    // Detach first, so that the guest gets a new disk. Once a disk has failed a flush, the guest's front end sends it
    // no more flushes.
    detach(context, run, id, domain, copy)?;
    context.vg_tool.set(&used, Active::Exclusive, None)?;
    if let Err(error) = prepare_resync(cluster, &domain.name, &used, copy, newest, overwrite) {
        context.vg_tool.set(&used, Active::No, None)?;
        return Err(error);
    }

    context.vg_tool.gate(std::slice::from_ref(&copy.volume))?;
    domain.add_disk(&copy.disk).map_err(anyhow::Error::msg)?;
    run.write(&domain.name, &domain.to_xl())?;
    xen_host::pygrub::share_new_disks(domain);
    let attached = context.xl.attach(id, &copy.disk);
    if attached.is_err() {
        // If the gate stayed, vg-keeper would believe that the guest has this copy, and would not try again.
        detach(context, run, id, domain, copy)?;
    }
    attached
}

/// Prepares the copy, whose volume `used` is active, so that the guest resyncs all that it lacks.
fn prepare_resync(
    cluster: &mut Cluster,
    name: &str,
    used: &Use,
    copy: &Copy,
    newest: &ResyncSource,
    overwrite: bool,
) -> anyhow::Result<()> {
    wait_for_late_writes(std::slice::from_ref(used))?;
    newest.prepare(name, copy, overwrite)?;
    if !copy.overwrite {
        return Ok(());
    }
    // Clear `overwrite` in the record. Otherwise vg-keeper would fail the copy again.
    cluster.change_copies(name, |record| {
        for own in record.copies.iter_mut().filter(|own| own.id == copy.id) {
            own.overwrite = false;
        }
    })
}

/// Detaches the failed copies from domain `id` before it migrates. The destination may not have their disks. Also, the
/// new gates there would let requests pass again before the guest has noticed the loss.
pub fn detach_failed(context: &Context, run: &RunDir, id: u32, name: &str, record: &Record) -> anyhow::Result<()> {
    let Some(mut domain) = run.read(name)? else { return Ok(()) };
    let gates = all_gates();
    let is_failed = |copy: &&Copy| !copy.is_in_sync() && !gates.iter().any(|gate| gate.id == copy.id && gate.holds);
    for copy in record.copies.iter().filter(is_failed) {
        if domain.disks.iter().any(|disk| disk.specification == copy.disk) {
            detach(context, run, id, &mut domain, copy).with_context(|| copy.volume.clone())?;
            log(format_args!("{name}: moves without {}, which is a stale copy", copy.volume));
        }
    }
    Ok(())
}

/// Detaches a copy from the guest, if it is attached, and deactivates the volume.
fn detach(context: &Context, run: &RunDir, id: u32, domain: &mut Domain, copy: &Copy) -> anyhow::Result<()> {
    let vdev = disk::Disk::parse(&copy.disk).map_err(anyhow::Error::msg)?.vdev;
    if domain.disks.iter().any(|disk| disk.vdev == vdev) {
        // Ignore errors: xl also fails if the disk is detached already. The next step fails if the guest still has it.
        let _ = context.xl.detach(id, &vdev);
    }
    let used = Use::alone(copy.volume.parse().map_err(anyhow::Error::msg)?);
    let hint = "is still in use; a guest before Linux 5.14 releases it after mdadm ARRAY --remove failed";
    context.vg_tool.set_all(&[used], Active::No, CLOSE_TIMEOUT).context(hint)?;
    domain.remove_disk(&copy.disk);
    run.write(&domain.name, &domain.to_xl()).map(drop)
}

/// Detaches a stale half from the guest, and deactivates it. The caller has the domain's guard.
pub fn take_away(context: &Context, run: &RunDir, name: &str, half: &Copy) -> anyhow::Result<()> {
    if half.is_in_sync() {
        return Err(No("the guest has not noticed yet that the copy's disk is away".into()).into());
    }
    let rows = context.xl.find(&Identity::of(run, name)?)?;
    let [row] = &rows[..] else { return Err(No("the domain does not run".into()).into()) };
    let mut domain = run.require(name)?;
    detach(context, run, row.id, &mut domain, half)
}
