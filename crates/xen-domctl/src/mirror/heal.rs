//! Attaches the old copies of a running domain again, so that the guest fills them.

use std::path::PathBuf;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow};
use copies::gate::Gate;
use copies::{Copy, Entry, Record, Superblock};
use nines_cli::{Exit, No, log};
use nines_sys::blk::Disk;
use nines_sys::child::output;
use nines_sys::dm::Control;

use super::{CLOSE, all_gates, superblock};
use crate::Context;
use crate::disk;
use crate::domain::Domain;
use crate::identity::Identity;
use crate::late_writes::wait_for_late_writes;
use crate::lock::situation;
use crate::state::RunDir;
use crate::volume::{Active, Use};

/// How long to wait until the guest has noted the loss of a copy. A guest that writes needs less time. Other commands
/// for the domain wait meanwhile.
const NOTED: Duration = Duration::from_secs(3);
/// Time between two looks at the newest copy.
const LOOK: Duration = Duration::from_millis(250);

/// Heals the domain that a person calls `typed`. `overwrite` names a copy that may be overwritten although it has
/// writes that no other copy has. With `only_one` a single copy is attached, because vg-keeper limits how many are
/// filled at a time.
pub fn heal(context: &Context, typed: &str, overwrite: Option<&str>, only_one: bool) -> anyhow::Result<Exit> {
    let (run, name, guard) = context.guard(typed)?;
    guard.mark_brief()?;
    let name = name.as_str();
    let mut cluster = context.cluster()?;
    cluster.require_ours(name)?;
    let entry = Entry::get(&mut cluster.client, name).map_err(anyhow::Error::msg)?;
    let Some(entry) = entry.filter(|entry| !entry.record.copies.is_empty()) else {
        return Err(No(format!("{name}: has no copies that are kept")).into());
    };
    let rows = context.xl.find(&Identity::of(&run, name)?)?;
    let [row] = &rows[..] else { return Err(No(format!("{name}: does not run")).into()) };
    let mut domain = run.read(name)?.ok_or_else(|| anyhow!("{}: is missing", run.config(name).display()))?;
    // A disk may be back before the aoe driver has noticed it. Hosts without AoE do not have the program, so an error
    // does not matter.
    let _ = output(&mut Command::new("aoe-discover"), 0, CLOSE);
    let gates = Gate::all(&Control::open()?)?;
    let gate = |copy: &Copy| gates.iter().find(|gate| gate.id == copy.id);
    let (mut attached, mut failure) = (0, Ok(()));
    let vacated = situation(&mut cluster.client)?.vacated();
    let is_back = |copy: &&Copy| !copy.current && !vacated.contains(&copy.home);
    for copy in entry.record.copies.iter().filter(is_back) {
        if only_one && (attached > 0 || gate(copy).is_some_and(|gate| gate.holds)) {
            continue;
        }
        let newest = entry.record.partners(copy).filter_map(gate).find(|gate| !gate.failed && gate.holds);
        let newest = newest.map(|gate| Newest::read(gate.device())).transpose()?.flatten();
        let newest =
            newest.ok_or_else(|| No(format!("{name}: has no working copy that another one could be filled from")))?;
        // The guest has this copy already, and is filling it.
        if let Some(gate) = gate(copy).filter(|gate| gate.holds && !gate.failed)
            && superblock(&gate.device())?.is_some_and(|own| newest.superblock.counts(&own))
        {
            continue;
        }
        let overwrite = overwrite == Some(copy.volume.as_str());
        match attach(context, &run, (row.id, &mut domain), copy, &newest, overwrite) {
            Ok(()) => {
                log(format_args!("{name}: has {} again; it is current when the guest has filled it", copy.volume));
                attached += 1;
            }
            // The command goes on, because the other old copies may be on disks that work.
            Err(error) => failure = Err(error.context(format!("{name}: {}", copy.volume))),
        }
    }
    failure?;
    if attached == 0 {
        return Err(No(format!("{name}: has no old copy that could be attached")).into());
    }
    Ok(Exit::Ok)
}

/// The copy that another one is filled from.
struct Newest {
    /// The device behind its gate.
    device: PathBuf,
    superblock: Superblock,
}

impl Newest {
    /// `None`: it has no superblock.
    fn read(device: PathBuf) -> anyhow::Result<Option<Self>> {
        Ok(superblock(&device)?.map(|superblock| Self { device, superblock }))
    }

    /// Waits a moment until the guest has noted that it does not use the copy `own` any more. It notes that when it
    /// writes for the first time after the copy's disk has gone.
    fn await_loss_of(&self, own: &Superblock) -> anyhow::Result<bool> {
        let until = Instant::now() + NOTED;
        while superblock(&self.device)?.is_none_or(|newest| !newest.has_dropped(own)) {
            if Instant::now() >= until {
                return Ok(false);
            }
            sleep(LOOK);
        }
        Ok(true)
    }
}

fn attach(
    context: &Context,
    run: &RunDir,
    (id, domain): (u32, &mut Domain),
    copy: &Copy,
    newest: &Newest,
    overwrite: bool,
) -> anyhow::Result<()> {
    let used = Use::alone(copy.volume.parse().map_err(anyhow::Error::msg)?);
    if context.vg_tool.id_of(&used.volume)?.is_some_and(|id| id != copy.id) {
        return Err(No("is another volume now; the domain's next start takes it".into()).into());
    }
    // If a disk has refused a flush once, the guest's front end never sends it a flush again. So the guest gets a new
    // disk.
    detach(context, run, (id, domain), copy)?;
    context.vg_tool.set(&used, Active::Exclusive, None)?;
    if let Err(error) = prepare(&domain.name, copy, newest, overwrite, &used) {
        context.vg_tool.set(&used, Active::No, None)?;
        return Err(error);
    }
    context.vg_tool.gate(std::slice::from_ref(&copy.volume))?;
    domain.add_disk(&copy.disk).map_err(anyhow::Error::msg)?;
    run.write(&domain.name, &domain.to_xl())?;
    let attached = context.xl.attach(id, &copy.disk);
    if attached.is_err() {
        // If the gate stayed, vg-keeper would believe that the guest has this copy, and would not try again.
        detach(context, run, (id, domain), copy)?;
    }
    attached
}

/// Takes the copies that were let go away from the domain with this id, before it moves. The other host may not have
/// their disks. And its new gates would let requests pass again, before the guest has noticed the loss.
pub fn detach_let_go(context: &Context, run: &RunDir, (id, name): (u32, &str), record: &Record) -> anyhow::Result<()> {
    let Some(mut domain) = run.read(name)? else { return Ok(()) };
    let gates = all_gates();
    let is_let_go = |copy: &&Copy| !copy.current && !gates.iter().any(|gate| gate.id == copy.id && gate.holds);
    for copy in record.copies.iter().filter(is_let_go) {
        if domain.disks.iter().any(|disk| disk.specification == copy.disk) {
            detach(context, run, (id, &mut domain), copy).with_context(|| copy.volume.clone())?;
            log(format_args!("{name}: moves without {}, which is an old copy", copy.volume));
        }
    }
    Ok(())
}

/// Takes a copy away from the guest, if it has the copy, and deactivates the volume.
fn detach(context: &Context, run: &RunDir, (id, domain): (u32, &mut Domain), copy: &Copy) -> anyhow::Result<()> {
    let vdev = disk::Disk::parse(&copy.disk).map_err(anyhow::Error::msg)?.vdev;
    if domain.disks.iter().any(|disk| disk.vdev == vdev) {
        // xl also fails if an earlier attempt has taken the disk away. The next step shows whether the guest has it.
        let _ = context.xl.detach(id, &vdev);
    }
    let used = Use::alone(copy.volume.parse().map_err(anyhow::Error::msg)?);
    let hint = "is not free; a guest before Linux 5.14 gives it up after mdadm ARRAY --remove failed";
    context.vg_tool.set_all(&[used], Active::No, CLOSE).context(hint)?;
    domain.remove_disk(&copy.disk);
    run.write(&domain.name, &domain.to_xl()).map(drop)
}

/// Makes sure that md will fill this copy, which is active but not attached yet.
fn prepare(domain: &str, copy: &Copy, newest: &Newest, overwrite: bool, used: &Use) -> anyhow::Result<()> {
    wait_for_late_writes(std::slice::from_ref(used))?;
    let path = format!("/dev/{}", copy.volume);
    let Some(own) = superblock(path.as_ref())? else { return Ok(()) };
    // The newest copy is read again, because beside its earlier numbers the old copy could seem newer.
    let present = superblock(&newest.device)?;
    if !own.counts(&newest.superblock) || present.is_some_and(|newest| own.is_ahead_of(&newest)) {
        if overwrite {
            return Superblock::erase(&Disk::open(path.as_ref(), true, false)?).context(path);
        }
        return Err(No(format!(
            "has run alone, and has writes that the current copy lacks; xen-domctl heal {domain} --overwrite {} gives \
             them up",
            copy.volume
        ))
        .into());
    }
    if copy.replaced {
        // md would believe the superblock, and copy only what its bitmap lists.
        return Superblock::erase(&Disk::open(path.as_ref(), true, false)?).context(path);
    }
    // Before the guest has noted the loss of this copy, both copies look as if they had the same data.
    if !newest.await_loss_of(&own)? {
        return Err(
            No("the guest has not noticed yet that this copy's disk was away; it does when it writes".into()).into()
        );
    }
    Ok(())
}
