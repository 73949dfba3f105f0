//! When a cluster of one host gets more hosts, its guests should get mirrors and failover. This module warns beforehand of
//! the guests that will not, for example because a volume cannot be mirrored, or the new hosts lack memory.

use std::collections::BTreeMap;

use anyhow::Result;
use nines_proto::records::{Enrolment, Need};
use serde::Deserialize;

use crate::facts::Volume;
use crate::join::dom0_mib;
use crate::plan::Plan;
use crate::survey::{Host, Survey, ask};

/// An enrolled guest of this host, as `host.sh` reports it.
#[derive(Deserialize)]
struct Guest {
    name: String,
    /// The guest mirrors volumes itself.
    has_halves: bool,
    #[serde(flatten)]
    enrolment: Enrolment,
}

/// Adds the warnings to the plan.
pub fn name_unprotected(plan: &mut Plan, survey: &Survey) -> Result<()> {
    let local = survey.local();
    let others = survey.xen_hosts().skip(1).collect::<Vec<_>>();
    if !local.is_alone || others.is_empty() {
        return Ok(());
    }
    let guests: Vec<Guest> = ask(&local.shell, &["enrolment_facts"])?;
    let volumes: Vec<Volume> = if guests.is_empty() { Vec::new() } else { ask(&local.shell, &["volume_facts"])? };
    for guest in &guests {
        let name = &guest.name;
        let causes = why_unprotected(guest, &volumes, local, &others);
        if !causes.is_empty() {
            plan.losses.push(format!("{name} will not be protected: {}.", causes.join("; ")));
        }
    }
    let shortages = shortages(survey, &others, &guests, &volumes)?;
    plan.losses.extend(shortages.iter().map(|what| format!("Not all guests will be protected: {what}.")));
    Ok(())
}

fn why_unprotected(guest: &Guest, volumes: &[Volume], local: &Host, others: &[&Host]) -> Vec<String> {
    let enrolment = &guest.enrolment;
    let mut causes = Vec::new();
    if enrolment.copies != Some(1) {
        for volume in volumes.iter().filter(|volume| enrolment.volumes.contains(&volume.lv_full_name)) {
            let name = &volume.lv_full_name;
            if let Some(why) = volume.why_no_mirror() {
                causes.push(format!("{name} {why}"));
            } else if enrolment.copies.is_none() {
                causes.push(format!("{name} is not to have two copies: see enroll --copies"));
            }
        }
    }
    // A volume is listed once for each of its segments.
    causes.dedup();

    for need in enrolment.needs.iter().filter(|need| others.iter().all(|host| lacks(host, need))) {
        causes.push(format!("{} lacks the {} {}", others[0].name, need.what, need.name));
    }
    if guest.has_halves {
        causes.push("both halves of its own mirror are on one host: move one with vg-tool pvmove".into());
    }
    if enrolment.devices {
        causes.push(format!("it uses devices of {}", local.name));
    }
    causes
}

/// The memory and the disk space that the guests would lack.
fn shortages(survey: &Survey, others: &[&Host], guests: &[Guest], volumes: &[Volume]) -> Result<Vec<String>> {
    let local = survey.local();
    let mut all = Vec::new();
    if guests.is_empty() {
        return Ok(all);
    }
    let wanted: u64 = guests.iter().filter(|it| !it.enrolment.best_effort).map(|it| it.enrolment.memory).sum();
    let memory = |host: &&Host| {
        let total: u64 = host.facts.xen("total_memory")?.parse().ok()?;
        Some(total - dom0_mib(total))
    };
    if let Some(free) = others.iter().map(memory).sum::<Option<u64>>()
        && free < wanted
    {
        all.push(format!("they have {wanted} MiB of memory, and the new hosts {free} for guests"));
    }

    let used = survey.pvs.iter().map(|pv| pv.used).sum::<u64>() >> 20;
    let room = others.iter().flat_map(|host| &host.disks).map(|disk| disk.bytes).sum::<u64>() >> 20;
    if room < used {
        all.push(format!("the volumes have {used} MiB, and the new disks {room}"));
    }

    let is_linear = |name: &&String| volumes.iter().any(|it| it.lv_full_name == **name && it.why_no_mirror().is_none());
    let mirrored = guests.iter().filter(|it| it.enrolment.copies > Some(1)).flat_map(|it| &it.enrolment.volumes);
    let groups: Vec<_> =
        mirrored.filter(is_linear).filter_map(|name| name.split_once('/')).map(|(group, _)| group).collect();
    let free_extents: BTreeMap<String, usize> = ask(&local.shell, &["free_extents"])?;
    for (group, free) in free_extents {
        let needed = groups.iter().filter(|it| **it == group).count();
        if free < needed && local.disks.is_empty() {
            all.push(format!("their mirrors need {needed} free extents on {}, and {group} has {free}", local.name));
        }
    }
    Ok(all)
}

fn lacks(host: &Host, Need { kind, name, .. }: &Need) -> bool {
    match kind.as_str() {
        "file" | "disk" => host.shell.call(&["test", "-e", name]).is_err(),
        // A host makes the bridge of a VLAN itself, such as xenbr0v30 from xenbr0.
        "bridge" => {
            let untagged = name.rsplit_once('v').filter(|(_, id)| id.parse::<u16>().is_ok()).map(|(bridge, _)| bridge);
            host.facts.nics.iter().all(|nic| nic.ifname != *name && Some(nic.ifname.as_str()) != untagged)
        }
        _ => false,
    }
}
