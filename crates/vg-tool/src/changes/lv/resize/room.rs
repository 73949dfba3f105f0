//! The extents that a volume may grow onto. A half of a guest's mirror avoids the disks and hosts of the other halves.
//! Otherwise the loss of one disk or host would destroy both halves.

use lvm2_edit::{Policy, Refusal, Run, disks};
use lvm2_format::{Lv, Vg};

use super::request::Request;
use crate::args::stop::{Result, Stop};
use crate::changes::mirror::hosts;
use crate::changes::opened::Opened;
use crate::changes::ranges;

#[derive(Debug)]
pub struct Room {
    /// The extents that the allocation may choose from.
    pub within: Vec<Run>,
    /// The other halves of the mirror, if their disks were excluded.
    avoided: Vec<String>,
}

impl Room {
    /// Finds the extents that `lv` may grow onto.
    ///
    /// # Errors
    /// The command line names a device that the volume cannot use, or the cluster has no majority.
    pub fn of(opened: &mut Opened, lv: &Lv, request: &Request) -> Result<Self> {
        let vg = opened.vg();
        let mut within = ranges::named(opened, &request.devices)?;
        let may_go_anywhere = request.alloc.policy_for(&vg, Some(lv)) == Policy::Anywhere;
        let halves = if may_go_anywhere { Vec::new() } else { other_halves(opened, &vg, lv)? };
        if halves.is_empty() {
            return Ok(Self { within, avoided: Vec::new() });
        }
        let hosts = hosts(opened);
        let own = disks(&vg, lv);
        let all = within.len();
        let theirs: Vec<usize> = halves.iter().flat_map(|half| disks(&vg, half)).collect();
        within.retain(|run| is_apart(&hosts, &own, &theirs, run.pv));
        if within.len() == all {
            return Ok(Self { within, avoided: Vec::new() });
        }
        let avoided = halves.iter().map(|half| format!("{}/{}", vg.name, half.name));
        Ok(Self { avoided: avoided.collect(), within })
    }

    /// Converts a refused resize to an error. Adds an explanation if the disks of the other halves were excluded.
    #[must_use]
    pub fn explain(&self, refusal: Refusal) -> Stop {
        if self.avoided.is_empty() || !matches!(refusal, Refusal::TooFewFree { .. }) {
            return refusal.into();
        }
        Stop::from(refusal)
            .then(format_args!(
                "The volume is mirrored with {}, and must not share a disk or host with it.",
                self.avoided.join(", ")
            ))
            .then("Add a disk with vgextend. With --alloc anywhere, one failure can take both halves.")
    }
}

/// Whether a half on the disks `own` may grow onto the disk `pv`, if the other halves are on `theirs`. If one host has
/// both halves already, only the disks are kept apart.
fn is_apart(hosts: &[String], own: &[usize], theirs: &[usize], pv: usize) -> bool {
    let on_host_of = |pvs: &[usize]| pvs.iter().any(|other| hosts[*other] == hosts[pv]);
    own.contains(&pv) || (!theirs.contains(&pv) && (!on_host_of(theirs) || on_host_of(own)))
}

/// The other halves of the guest's mirror that `lv` belongs to. The cluster records them at the guest's first start.
/// Before that, they are recognised only by their names: `NAME_mirror0`, `NAME_mirror1`.
fn other_halves<'v>(opened: &mut Opened, vg: &'v Vg, lv: &Lv) -> Result<Vec<&'v Lv>> {
    fn guest(name: &str) -> Option<&str> {
        name.rsplit_once("_mirror").filter(|(_, number)| number.parse::<u8>().is_ok()).map(|(guest, _)| guest)
    }
    let recorded = opened.other_copies(lv)?;
    let is_half = |other: &&Lv| {
        recorded.contains(&vg.id_of(other))
            || guest(&lv.name).is_some_and(|own| other.id != lv.id && guest(&other.name) == Some(own))
    };
    Ok(vg.lvs.iter().filter(is_half).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_half_keeps_off_the_host_of_the_other_one_or_at_least_off_its_disks() {
        let allowed = |hosts: &str| {
            let hosts: Vec<String> = hosts.chars().map(String::from).collect();
            (0..hosts.len()).filter(|pv| is_apart(&hosts, &[0], &[1], *pv)).collect::<Vec<_>>()
        };
        assert_eq!(allowed("ababc"), [0, 2, 4]);
        assert_eq!(allowed("aaab"), [0, 2, 3]);
    }
}
