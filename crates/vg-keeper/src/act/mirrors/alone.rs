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
    // Leave a suspended device alone: vg-tool suspends it before reading the record, so it may be at work now.
    let running = || -> anyhow::Result<Option<u64>> {
        let is_running = control.status(legs)?.is_some_and(|info| !info.suspended && !info.inactive_table);
        Ok(control.table(legs, false)?.first().filter(|it| is_running && it.kind == "mirror").map(|it| it.length))
    };
    let works = |id: &str| gates.get(id).is_some_and(|seen| seen.gate.holds && !seen.gate.failed);
    let index = stored.mirror.legs.iter().position(|leg| leg.copy.is_in_sync() && works(&leg.copy.id));
    let (Some(index), Some(_)) = (index, running()?) else { return Ok(None) };
    let mut next = stored.mirror.clone();
    next.log_is_old = true;
    for (_, leg) in next.legs.iter_mut().enumerate().filter(|(other, _)| *other != index) {
        leg.mark(false, now(), "a disk of its volume failed while the group was locked");
    }
    let leg = next.legs[index].copy.clone();
    cluster.mirror(stored, next).inspect_err(|_| stored.mirror.legs.clear())?;
    let image = control.status(By::Uuid(&format!("LVM-{}", leg.id)))?.context("the device of its leg is gone")?;
    let Some(length) = running()? else { return Ok(None) };
    let params = format!("{}:{} 0", image.major, image.minor);
    control.load(legs, &[Target { start: 0, length, kind: "linear".into(), params }], false)?;
    let swap = move || {
        if let Err(error) = Control::open().and_then(|control| control.swap(By::Uuid(&uuid), Event::OURS)) {
            log(format_args!("{uuid}: cannot switch the mirror to one leg: {error}"));
        }
    };
    Ok(Some((leg.volume, thread::Builder::new().name("alone".into()).spawn(swap)?)))
}
