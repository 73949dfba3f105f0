//! The disks' part of `cluster-setup replace`: finds out which old disks leave their volume group, and plans the steps that
//! move or rebuild their data on the new disks. `replace.sh` carries those steps out.

use std::collections::BTreeSet;

use anyhow::Result;
use nines_proto::records::mirrors::whole_name;
use nines_proto::records::reach::SHORT_ID;

use super::losses;
use super::records::Records;
use crate::args::Replacement;
use crate::facts::Pv;
use crate::plan::Plan;
use crate::require;
use crate::storage::{HEAD, LARGE_HEAD};
use crate::survey::{Host, Survey, ask};

/// The disks that leave their group.
#[derive(Default)]
pub struct OldDisks {
    pvs: Vec<Pv>,
    /// Their AoE addresses in their host's /etc/cluster/exports. An interrupted run may have left only these.
    exports: Vec<String>,
    /// The ids of the disks that go, also of those in the other groups.
    pub ids: Vec<String>,
    /// The groups in which the old node has further disks, which `--vg` leaves out.
    pub other_groups: BTreeSet<String>,
}

impl OldDisks {
    /// Finds the disks that go. If the machine of the node `old` is replaced, these are all its disks. Otherwise it is the
    /// disk on the command line, or else all dead disks of that node.
    pub fn find(survey: &Survey, old: &str, args: &Replacement, records: &Records) -> Result<Self> {
        let new = survey.named();
        let running = survey.leaver();
        if new.is_witness {
            return Ok(Self::default());
        }
        let machine_goes = new.is_new || new.name != old;

        // Only its own host can tell a dead disk from a dead link.
        let all =
            if new.facts.has_joined && !machine_goes { ask(&new.shell, &["pv_facts"])? } else { survey.pvs.clone() };
        let named = match args.old.disks.first() {
            Some(disk) => Some(id_of(new, disk)?),
            None => None,
        };
        let is_named = |id: &str| named.as_ref().is_some_and(|named| id.starts_with(named));
        let is_lost = |pv: &Pv| (pv.is_missing() || records.has_failed(&pv.id)) && records.may_have(old, &pv.id);
        let exported = match running {
            Some(host) => host.shell.call(&["exported_ids"])?,
            None => String::new(),
        };
        let is_of_old = |pv: &Pv| match records.host_of(&pv.id) {
            Some(host) => host == old,
            None => exported.contains(&pv.id),
        };
        // Whether the disk stays behind in the old machine, in this replacement or from an earlier one.
        let is_left = |pv: &Pv| {
            let was_left_earlier = records.left_by(&pv.id) == Some(old) && is_remote(pv);
            (machine_goes && is_of_old(pv)) || was_left_earlier
        };
        let is_meant = |pv: &&Pv| if named.is_some() { is_named(&pv.id) } else { is_lost(pv) || is_left(pv) };
        let meant = all.iter().filter(is_meant).filter(|pv| new.disks.iter().all(|disk| disk.id != pv.id));
        let (pvs, others): (Vec<Pv>, Vec<Pv>) =
            meant.cloned().partition(|pv| args.vg.as_ref().is_none_or(|vg| *vg == pv.group));

        let is_going = |id: &str| is_named(id) || pvs.iter().any(|pv| pv.id == id);
        let labels = running.unwrap_or(new).facts.labels();
        let exports: Vec<_> = labels.filter(|(_, id)| is_going(id)).map(|(it, _)| it.to_owned()).collect();

        let is_first_run = new.disks.iter().all(|disk| disk.group.is_empty());
        let is_new_machine = !new.facts.has_joined || new.disks.iter().all(|disk| !disk.address.is_empty());
        let has_found_disk = !pvs.is_empty() || !exports.is_empty();
        let may_find_none = !is_first_run || (named.is_none() && is_new_machine);
        require!(
            has_found_disk || may_find_none,
            "{old} has no such disk, or no dead one. This lists them: vg-tool pvs -o +pv_host,pv_uuid"
        );
        for pv in &pvs {
            let owner = records.host_of(&pv.id).unwrap_or(old);
            require!(
                owner == old && (machine_goes || is_left(pv) || !is_remote(pv)),
                "{} is not a disk of {old}: see vg-tool pvs -o +pv_host,pv_uuid",
                pv.id
            );
            require!(
                pv.group == pvs[0].group,
                "{old} has disks in several groups: replace those of one at a time, with --vg {}",
                pv.group
            );
        }

        let mut at_stake: Vec<&Pv> = pvs.iter().collect();
        // A node takes the disks of all groups with it.
        if machine_goes {
            at_stake.extend(&others);
        }
        for pv in at_stake.iter().filter(|pv| pv.is_missing() && !new.facts.has_joined) {
            let path = new.shell.call(&["find_pv", &pv.id])?;
            require!(
                path.is_empty(),
                "{}: {} has copies of {old} too: name this disk as well, after a comma",
                new.name,
                path.trim()
            );
        }
        losses::check(survey, old, &at_stake, &all, records)?;

        let ids: Vec<_> = at_stake.iter().map(|pv| pv.id.clone()).collect();
        let old_disks = Self { pvs, exports, ids, other_groups: others.into_iter().map(|pv| pv.group).collect() };
        if is_first_run {
            old_disks.check_room(new)?;
        }
        Ok(old_disks)
    }

    pub fn group(&self) -> Option<&str> {
        self.pvs.first().map(|pv| pv.group.as_str())
    }

    /// The exports that end before the new ones begin. The new disk may have the name of a dead one.
    pub fn dead_exports(&self, survey: &Survey) -> Vec<String> {
        let is_readable = |id: &str| self.pvs.iter().any(|pv| pv.id == id && !pv.is_missing());
        let dead = survey.named().facts.labels().filter(|(_, id)| !is_readable(id));
        dead.map(|(address, _)| address.to_owned()).filter(|address| self.exports.contains(address)).collect()
    }

    /// The bytes that the data needs.
    fn needed_bytes(&self) -> u64 {
        self.pvs.iter().map(|pv| pv.used).sum()
    }

    /// The bytes that the new disks hold, if LVM keeps `head` bytes in front of the extents.
    fn capacity(&self, new: &Host, head: u64) -> u64 {
        let extent = self.pvs.first().map_or(1, |pv| pv.extent.max(1));
        new.disks.iter().map(|disk| disk.bytes.saturating_sub(head) / extent * extent).sum()
    }

    /// Whether the data would not fit beside a large metadata area.
    pub fn needs_all_room(&self, new: &Host) -> bool {
        self.capacity(new, LARGE_HEAD) < self.needed_bytes()
    }

    fn check_room(&self, new: &Host) -> Result<()> {
        let needed = self.needed_bytes();
        let room = self.capacity(new, HEAD);
        require!(
            room >= needed,
            "the data needs {} MiB, and the new disk holds {}: take a larger one, or name a second one after a comma",
            needed >> 20,
            room >> 20
        );
        Ok(())
    }

    /// Plans to move the data off the disks that work, to rebuild the copies of those that have failed, and to remove both.
    pub fn plan(&self, plan: &mut Plan, survey: &Survey, records: &Records) {
        let new = survey.named();
        let group = self.group().unwrap_or_default();
        let targets = new.disks.iter().map(|disk| disk.path.as_str()).collect::<Vec<_>>().join(" ");
        let (failed, working): (Vec<&Pv>, Vec<&Pv>) =
            self.pvs.iter().partition(|pv| pv.is_missing() || records.has_failed(&pv.id));
        for Pv { id, path, used, .. } in working {
            let what = format!("move {} MiB from {path} to {targets}; vg-tool lvs -a shows how far it is", used >> 20);
            plan.step(new, what, &["empty_disk", id, &targets]);
            plan.step(new, format!("vg-tool vgreduce {group} {path}"), &["remove_disk", group, id]);
        }

        let ids = failed.iter().map(|pv| pv.id.as_str()).collect::<Vec<_>>().join(" ");
        let missing = failed.iter().filter(|pv| pv.is_missing()).map(|pv| pv.id.as_str()).collect::<Vec<_>>().join(" ");
        let parts = || failed.iter().flat_map(|pv| &pv.volumes);
        let is_copy = |part: &&String| whole_name(part) != *part || records.guest_with_half(part).is_some();
        let volumes: BTreeSet<_> = parts().filter(is_copy).map(|part| whole_name(part)).collect();
        // One at a time, so that the guests keep most of their disks' speed.
        for (volume, number) in volumes.iter().zip(1..) {
            let what = format!("rebuild the copy of {volume}, {number} of {}", volumes.len());
            let Some(guest) = records.guest_with_half(volume) else {
                plan.step(new, what, &["rebuild", volume, &ids, &targets, &missing]);
                continue;
            };
            let domain = guest.domain;
            match survey.hosts.iter().find(|it| Some(it.name.as_str()) == guest.host) {
                Some(host) => plan.step(host, what, &["rebuild_half", volume, &ids, domain]),
                None => plan.step(new, what, &["rebuild", volume, &ids, &targets, &missing]),
            }
            if guest.host.is_none() {
                plan.notes.push(format!("{domain} has only one copy until it runs again, and resyncs {volume}."));
            }
        }

        if !failed.is_empty() {
            plan.step(new, "wait until nothing needs the old disk", &["await_unneeded", &ids, &targets, &missing]);
        }
        for address in self.exports.iter().filter(|address| !survey.dropped.contains(address)) {
            plan.drop_export(survey.leaver().unwrap_or(new), address);
        }
        if !failed.is_empty() {
            // A disk that can still be read is missing only for the other hosts.
            let other = survey.xen_hosts().find(|host| !host.is_named).unwrap_or(new);
            let spent = survey.pvs.iter().filter(|pv| is_spent(survey, &pv.id, records));
            let spent = spent.map(|pv| pv.id.as_str()).collect::<Vec<_>>().join(" ");
            plan.step(other, format!("take the old disk out of {group}"), &["remove_missing", group, &ids, &spent]);
        }
    }
}

fn is_remote(pv: &Pv) -> bool {
    pv.path.starts_with("/dev/etherd/")
}

/// Whether an earlier replacement has emptied this disk, and may have had to leave it in its group.
fn is_spent(survey: &Survey, id: &str, records: &Records) -> bool {
    let is_exported = survey.hosts.iter().flat_map(|host| host.facts.labels()).any(|(_, label)| label == id);
    let is_of_former_node = records.host_of(id).is_some_and(|host| records.state_of(host).is_none());
    is_of_former_node || (records.has_failed(id) && !is_exported)
}

/// The id of a disk, or the start of it. `disk` is from the command line: a path, or the start of an id.
fn id_of(host: &Host, disk: &str) -> Result<String> {
    let id = if disk.starts_with('/') { host.shell.call(&["id_of", disk])?.trim().to_owned() } else { disk.to_owned() };
    let name = &host.name;
    let new = host.disks.iter().map(|disk| disk.path.as_str()).collect::<Vec<_>>().join(",");
    require!(
        id.len() >= SHORT_ID && host.disks.iter().all(|disk| !disk.id.starts_with(&id)),
        "{name}: {disk}: is not a readable disk of the cluster. To replace the host's dead disks: \
         cluster-setup replace --write {name} {new}"
    );
    Ok(id)
}
