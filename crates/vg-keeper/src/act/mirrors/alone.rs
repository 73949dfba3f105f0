//! Reduces a volume of type `mirror` to one leg, without vg-tool. After an error, that type blocks all writes until its
//! table is replaced. vg-tool would need the group's lock, and the lock's holder may itself wait for a blocked write.

use std::thread::{self, JoinHandle};

use anyhow::Context as _;
use nines_cli::{log, now};
use nines_proto::records::mirrors::Stored;
use nines_sys::dm::{By, Control, Event, Target};
use replica::host_raid::LEGS;

use crate::cluster::Cluster;
use crate::decide::rounds::Gates;

/// Switches the volume to one in-sync leg. Returns that leg's name, and the thread that swaps the table. The swap waits
/// for I/O in the gates, which only the caller can end. `None`: the volume blocks no writes, or has no usable leg.
pub fn go_on(
    control: &Control,
    cluster: &mut Cluster,
    stored: &mut Stored,
    gates: &Gates,
) -> anyhow::Result<Option<(String, JoinHandle<()>)>> {
    let uuid = format!("LVM-{}{LEGS}", stored.id);
    let legs = By::Uuid(&uuid);
    let works = |id: &str| gates.get(id).is_some_and(|seen| seen.gate.holds && !seen.gate.failed);
    let index = stored.mirror.legs.iter().position(|leg| leg.copy.is_in_sync() && works(&leg.copy.id));
    let is_running = running_length(control, legs)?.is_some();
    let Some(index) = index else { return Ok(None) };
    if !is_running {
        return Ok(None);
    }

    let mut next = stored.mirror.clone();
    next.log_is_old = true;
    for (_, leg) in next.legs.iter_mut().enumerate().filter(|(other, _)| *other != index) {
        leg.mark(false, now(), "a disk of its volume failed while the group was locked");
    }
    let leg = next.legs[index].copy.clone();
    if let Err(error) = cluster.record_mirror(stored, next) {
        // The cluster may still have applied the write, so the legs are unknown until the record is read again.
        stored.mirror.legs.clear();
        return Err(error.into());
    }

    let image = control.status(By::Uuid(&format!("LVM-{}", leg.id)))?.context("the device of its leg is gone")?;
    let Some(length) = running_length(control, legs)? else { return Ok(None) };
    let params = format!("{}:{} 0", image.major, image.minor);
    control.load(legs, &[Target { start: 0, length, kind: "linear".into(), params }], false)?;
    let swap = move || {
        if let Err(error) = Control::open().and_then(|control| control.swap(By::Uuid(&uuid), Event::OURS)) {
            log(format_args!("{uuid}: cannot switch the mirror to one leg: {error}"));
        }
    };
    let thread = thread::Builder::new().name("alone".into()).spawn(swap)?;
    Ok(Some((leg.volume, thread)))
}

/// The sectors of the device `legs`, if it has the type `mirror` and runs. A suspended device is left alone: vg-tool
/// suspends it before reading the record, so it may be at work now.
fn running_length(control: &Control, legs: By<'_>) -> anyhow::Result<Option<u64>> {
    let is_running = control.status(legs)?.is_some_and(|info| !info.suspended && !info.inactive_table);
    let table = control.table(legs, false)?;
    Ok(table.first().filter(|target| is_running && target.kind == "mirror").map(|target| target.length))
}
