//! Keeps the volumes that this host mirrors (see `copies::mirror`): looks at their tables, and carries out what
//! [`decide`] says.

mod alone;
mod decide;
mod refresh;

use std::collections::BTreeMap;
use std::io;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use copies::mirror::{Health, LEGS, Stored, Top};
use decide::{Situation, Step, decide};
use nines_cli::{log, now};
use nines_sys::dm::{By, Control};
pub use refresh::Refreshes;

use crate::Gates;
use crate::cluster::Cluster;
use crate::known::{Known, View};

/// How long a leg must look whole before it counts.
const STEADY: Duration = Duration::from_millis(900);
/// How long a volume may be suspended before vg-keeper believes that vg-tool was ended.
const SUSPENDED: Duration = Duration::from_secs(3);
/// How long writes wait for vg-tool after a part was let go.
const HELD: Duration = Duration::from_secs(10);
/// At most this many volumes of one host are filled at a time.
const AT_ONCE: usize = 2;

#[derive(Debug, Default)]
pub struct Mirrors {
    /// Since when a step has been due, by the id of the volume, and the revision of its record at that time.
    due: BTreeMap<String, (u64, Step, Instant)>,
    /// The threads of [`alone::go_on`], by the id of the volume.
    swaps: BTreeMap<String, JoinHandle<()>>,
}

/// The device of a volume.
struct Device {
    /// Its path below /dev/mapper.
    path: String,
    /// See [`Situation::table`].
    table: Option<BTreeMap<String, Health>>,
}

fn top(control: &Control, id: &str) -> Option<Top> {
    let uuid = format!("LVM-{id}{LEGS}");
    let table = |status| control.table(By::Uuid(&uuid), status).ok();
    Top::read(&table(false)?, &table(true)?)
}

fn device(control: &Control, stored: &Stored) -> Option<Device> {
    let status = |id: &str| control.status(By::Uuid(&format!("LVM-{id}"))).ok().flatten();
    let info = status(&stored.id)?;
    let is_running = !info.suspended && status(&format!("{}{LEGS}", stored.id)).is_some_and(|legs| !legs.suspended);
    let table = top(control, &stored.id).filter(|_| is_running).map(|top| {
        let health = |id: &String| {
            let part = status(id)?;
            Some((id.clone(), *top.parts.get(&format!("{}:{}", part.major, part.minor))?))
        };
        stored.mirror.parts().filter_map(health).collect()
    });
    Some(Device { path: format!("/dev/mapper/{}", info.name), table })
}

/// The parked volumes of this host: their ids and their paths.
///
/// # Errors
/// Device-mapper does not answer.
pub fn parked(control: &Control) -> io::Result<Vec<(String, String)>> {
    let mut parked = Vec::new();
    for device in control.list()? {
        if let Some(id) = device.uuid.as_deref().and_then(|uuid| uuid.strip_prefix("LVM-")?.strip_suffix(LEGS))
            && top(control, id).is_some_and(|top| top.is_parked)
        {
            parked.push((id.to_owned(), format!("/dev/mapper/{}", device.name.strip_suffix(LEGS).unwrap_or_default())));
        }
    }
    Ok(parked)
}

/// The step for each volume that has a part on this host, with the volume's index in `known.mirrors` and its path.
fn steps(control: &Control, known: &Known, quorate: bool, gates: &Gates) -> Vec<(usize, String, Step)> {
    let is_here = |(_, stored): &(usize, &Stored)| stored.mirror.parts().any(|id| gates.contains_key(id));
    let here = known.mirrors.iter().enumerate().filter(is_here);
    let here: Vec<_> = here.filter_map(|(index, stored)| Some((index, device(control, stored)?))).collect();
    let tables = here.iter().filter_map(|(_, device)| device.table.as_ref());
    let filling = tables.filter(|table| table.values().any(|health| matches!(health, Health::Filling(_)))).count();
    let step = |(index, Device { path, table }): (usize, Device)| {
        let mirror = &known.mirrors[index].mirror;
        let step = decide(&Situation { mirror, gates, table: table.as_ref(), known, now: now() }, quorate)?;
        (step != Step::Heal || filling < AT_ONCE).then_some((index, path, step))
    };
    here.into_iter().filter_map(step).collect()
}

impl Mirrors {
    /// Whether nothing is due, as far as is known without asking the cluster.
    pub fn can_rest(control: &Control, view: &View, gates: &Gates, refreshes: &Refreshes) -> bool {
        let is_due = |(_, path, step): &(usize, String, Step)| *step != Step::Heal || refreshes.is_due(path);
        !steps(control, &view.known, view.quorate, gates).iter().any(is_due)
    }

    /// Does what is due. Returns whether more may follow at once.
    pub fn keep(
        &mut self,
        (control, cluster, refreshes): (&Control, &mut Cluster, &mut Refreshes),
        view: &mut View,
        gates: &Gates,
    ) -> bool {
        let (former, mut done) = (std::mem::take(&mut self.due), false);
        for (index, path, step) in steps(control, &view.known, view.quorate, gates) {
            let stored = &mut view.known.mirrors[index];
            let is_same = |(revision, due, _): &&(u64, Step, Instant)| {
                *revision == stored.revision && std::mem::discriminant(due) == std::mem::discriminant(&step)
            };
            let since = former.get(&stored.id).filter(is_same).map_or_else(Instant::now, |(.., since)| *since);
            self.due.insert(stored.id.clone(), (stored.revision, step.clone(), since));
            let is_let_go = |id: &String| gates.get(id).is_some_and(|seen| !seen.gate.holds);
            match step {
                Step::Confirm(..) if since.elapsed() < STEADY => {}
                Step::Record(mirror, why) | Step::Confirm(mirror, why) => match cluster.mirror(stored, mirror) {
                    Ok(()) => {
                        log(format_args!("{path}: {why}"));
                        done = true;
                    }
                    Err(error) => {
                        log(format_args!("{path}: its record is not changed: {error}"));
                        // The cluster may have accepted it. Until it is read again, no leg is known to be old.
                        stored.mirror.legs.clear();
                    }
                },
                Step::LetGo(ids) => {
                    for id in ids {
                        match gates[&id].gate.let_go(control) {
                            Ok(()) => done = true,
                            Err(error) => log(format_args!("gate of {id}: {error}")),
                        }
                    }
                }
                Step::Reload if self.swaps.get(&stored.id).is_some_and(|swap| !swap.is_finished()) => {}
                Step::Reload if stored.mirror.parts().any(is_let_go) && since.elapsed() >= HELD => {
                    match alone::go_on(control, cluster, stored, gates) {
                        Ok(Some((leg, swap))) => {
                            self.swaps.insert(stored.id.clone(), swap);
                            log(format_args!("{path}: goes on with {leg} alone, without waiting for vg-tool"));
                        }
                        Ok(None) => {}
                        Err(error) => log(format_args!("{path}: its writes still wait: {error:#}")),
                    }
                    refreshes.hurry(&path);
                }
                Step::Reload if stored.mirror.parts().any(is_let_go) || since.elapsed() >= SUSPENDED => {
                    refreshes.hurry(&path);
                }
                Step::Reload => {}
                Step::Heal => refreshes.in_turn(&path),
            }
        }
        done
    }
}
