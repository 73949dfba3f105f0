//! Which disks go, and the steps that bring their data to the new ones. `replace.sh` carries those out.

use std::collections::BTreeSet;

use anyhow::Result;
use nines_proto::records::mirrors::whole_name;
use nines_proto::records::reach::SHORT_ID;

use super::records::Records;
use crate::args::Replacement;
use crate::facts::Pv;
use crate::plan::Plan;
use crate::require;
use crate::storage::{HEAD, LARGE_HEAD};
use crate::survey::{Host, Survey, ask};

/// Accepts the named disks that the node `old` has had. Each keeps its address, by which the records know its copies.
pub fn keep(survey: &mut Survey, old: &str, records: &Records) -> Result<()> {
    let Survey { hosts, pvs, .. } = survey;
    for Host { name, disks, .. } in hosts {
        for disk in disks.iter_mut().filter(|disk| disk.is_kept()) {
            let (path, owner) = (&disk.path, records.host_of(&disk.id).unwrap_or(old));
            require!(owner == old, "{name}: {path}: is a disk of {owner}, with its copies: name a blank disk");
            require!(
                name == old,
                "{name}: {path}: has the copies of {old}, so this machine needs that name. Type there: hostnamectl hostname {old}"
            );
            let mut volumes = pvs.iter().filter(|pv| pv.id == disk.id).flat_map(|pv| &pv.volumes);
            disk.former_address = volumes.find_map(|volume| records.address_of(volume)).cloned();
        }
    }
    Ok(())
}

/// The disks that leave their group.
#[derive(Default)]
pub struct Parting {
    pvs: Vec<Pv>,
    /// Their addresses in the table of the named host. An interrupted run may have left only these.
    exports: Vec<String>,
}

impl Parting {
    /// The named disk of the node `old`, or else all that it has lost.
    pub fn find(survey: &Survey, old: &str, args: &Replacement, records: &Records) -> Result<Self> {
        let new = survey.named();
        if new.is_witness {
            return Ok(Self::default());
        }
        // Only its own host can tell a dead disk from a dead link.
        let mut pvs: Vec<Pv> = if new.facts.has_joined { ask(&new.shell, &["pv_facts"])? } else { survey.pvs.clone() };
        pvs.retain(|pv| new.disks.iter().all(|disk| disk.id != pv.id));
        pvs.retain(|pv| args.vg.as_ref().is_none_or(|vg| *vg == pv.group));
        let named = args.old.disks.first().map(|disk| id_of(new, disk)).transpose()?;
        let is_named = |id: &str| named.as_ref().is_some_and(|named| id.starts_with(named));
        let is_lost = |pv: &Pv| (pv.is_missing() || records.has_failed(&pv.id)) && records.may_have(old, &pv.id);
        pvs.retain(|pv| if named.is_some() { is_named(&pv.id) } else { is_lost(pv) });
        let parts = |id: &str| is_named(id) || pvs.iter().any(|pv| pv.id == id);
        let exports = Vec::from_iter(new.facts.labels().filter(|(_, id)| parts(id)).map(|(it, _)| it.to_owned()));
        let is_first_run = new.disks.iter().all(|disk| disk.group.is_empty());
        let is_new_machine = !new.facts.has_joined || new.disks.iter().all(|disk| !disk.address.is_empty());
        require!(
            !pvs.is_empty() || !exports.is_empty() || !is_first_run || named.is_none() && is_new_machine,
            "{old} has no such disk, or no dead one. This lists them: vg-tool pvs -o +pv_host,pv_uuid"
        );
        for pv in &pvs {
            let owner = records.host_of(&pv.id).unwrap_or(old);
            require!(
                owner == old && !pv.path.starts_with("/dev/etherd/"),
                "{} is not a disk of {old}: see vg-tool pvs -o +pv_host,pv_uuid",
                pv.id
            );
            require!(
                pv.group == pvs[0].group,
                "{old} had disks in several groups: replace those of one at a time, with --vg {}",
                pv.group
            );
            if pv.is_missing() && !new.facts.has_joined {
                let path = new.shell.call(&["find_pv", &pv.id])?;
                require!(
                    path.is_empty(),
                    "{}: {} has copies of {old} too: name it as well, after a comma",
                    new.name,
                    path.trim()
                );
            }
        }
        let parting = Self { pvs, exports };
        parting.check_copies(records)?;
        if is_first_run {
            parting.check_room(new)?;
        }
        Ok(parting)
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

    fn check_copies(&self, records: &Records) -> Result<()> {
        let lost = BTreeSet::from_iter(self.pvs.iter().filter(|pv| pv.is_missing()).flat_map(|pv| &pv.volumes));
        for copies in &records.mirrors {
            let mut current = copies.iter().filter(|copy| copy.is_in_sync()).peekable();
            let Some(volume) = current.peek().map(|copy| whole_name(&copy.volume)) else { continue };
            let way = match records.guest_with_half(volume) {
                Some((domain, _)) => format!("xen-domctl create --accept-stale dead {domain}"),
                None => format!("vg-tool lvchange -aey --accept-stale dead {volume} && vg-tool lvchange -an {volume}"),
            };
            let is_last = current.all(|copy| lost.contains(&copy.volume));
            require!(
                !is_last || copies.iter().any(|copy| !lost.contains(&copy.volume) && !copy.state.is_incomplete()),
                "the old disk has the only whole copy of {volume}: bring it back. Or remove that, and restore it from a backup: vg-tool lvremove {volume}"
            );
            require!(
                !is_last,
                "the old disk has the only copy in sync of {volume}: bring it back. Or lose the newest writes, with its guest stopped: {way}"
            );
        }
        Ok(())
    }

    /// The bytes that the data needs, and those that the new disks hold behind a `head` of this size.
    fn room(&self, new: &Host, head: u64) -> (u64, u64) {
        let extent = self.pvs.first().map_or(1, |pv| pv.extent.max(1));
        let room = new.disks.iter().map(|disk| disk.bytes.saturating_sub(head) / extent * extent).sum();
        (self.pvs.iter().map(|pv| pv.used).sum(), room)
    }

    pub fn needs_all_room(&self, new: &Host) -> bool {
        let (needed, room) = self.room(new, LARGE_HEAD);
        room < needed
    }

    fn check_room(&self, new: &Host) -> Result<()> {
        let (needed, room) = self.room(new, HEAD);
        require!(
            room >= needed,
            "the data needs {} MiB, and the new disk holds {}: take a larger one, or name a second one after a comma",
            needed >> 20,
            room >> 20
        );
        Ok(())
    }

    pub fn plan(&self, plan: &mut Plan, survey: &Survey, records: &Records) {
        let (new, group) = (survey.named(), self.group().unwrap_or_default());
        let targets = Vec::from_iter(new.disks.iter().map(|disk| disk.path.as_str())).join(" ");
        let (failed, working): (Vec<&Pv>, Vec<&Pv>) =
            self.pvs.iter().partition(|pv| pv.is_missing() || records.has_failed(&pv.id));
        for Pv { path, used, .. } in working {
            let what = format!("move {} MiB from {path} to {targets}; vg-tool lvs -a shows how far it is", used >> 20);
            plan.step(new, what, &["empty_disk", path, &targets]);
            plan.step(new, format!("vg-tool vgreduce {group} {path}"), &["vg-tool", "vgreduce", group, path]);
        }
        let ids = Vec::from_iter(failed.iter().map(|pv| pv.id.as_str())).join(" ");
        let parts = || failed.iter().flat_map(|pv| &pv.volumes);
        let is_copy = |part: &&String| whole_name(part) != *part || records.guest_with_half(part).is_some();
        let volumes = BTreeSet::from_iter(parts().filter(is_copy).map(|part| whole_name(part)));
        // One at a time, so that the guests keep most of their disks' speed.
        for (volume, number) in volumes.iter().zip(1..) {
            let what = format!("rebuild the copy of {volume}, {number} of {}", volumes.len());
            let running = |(domain, host)| Some((domain, survey.hosts.iter().find(|it| Some(&*it.name) == host)?));
            match records.guest_with_half(volume).and_then(running) {
                Some((domain, host)) => plan.step(host, what, &["rebuild_half", volume, &ids, domain]),
                None => plan.step(new, what, &["rebuild", volume, &ids, &targets]),
            }
            if let Some((domain, None)) = records.guest_with_half(volume) {
                plan.notes.push(format!("{domain} has only one copy until it runs again, and fills {volume}."));
            }
        }
        if !failed.is_empty() {
            plan.step(new, "wait until nothing needs the old disk", &["await_unneeded", &ids, &targets]);
        }
        for address in self.exports.iter().filter(|address| !survey.dropped.contains(address)) {
            plan.drop_export(new, address);
        }
        if !failed.is_empty() {
            // A disk that can still be read is missing only for the other hosts.
            let other = survey.xen_hosts().find(|host| !host.is_named).unwrap_or(new);
            plan.step(other, format!("take the old disk out of {group}"), &["remove_missing", group, &ids]);
        }
    }
}

/// The first letters of the id of a disk that is named by these, or by its path.
fn id_of(host: &Host, disk: &str) -> Result<String> {
    let id = if disk.starts_with('/') { host.shell.call(&["id_of", disk])?.trim().to_owned() } else { disk.to_owned() };
    let (name, new) = (&host.name, Vec::from_iter(host.disks.iter().map(|disk| disk.path.as_str())).join(","));
    require!(
        id.len() >= SHORT_ID && host.disks.iter().all(|disk| !disk.id.starts_with(&id)),
        "{name}: {disk}: is no old disk that can be read. This replaces the dead ones: cluster-setup replace --write {name} {new}"
    );
    Ok(id)
}
