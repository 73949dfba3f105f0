//! Plans `replace`: the new machine or disk is added as by `add`, and then takes over from the old one.
//!
//! A new machine gets a new node id, and a new disk a new id and address. So an old machine or disk that returns is never
//! taken for its successor.

mod disks;
mod kept;
mod losses;
mod node;
mod records;

use anyhow::{Context, Result};
use cluster_conf::ClusterNode;
use nines_proto::ctl::MemberState;

use crate::args::{Hosts, Named, Replacement};
use crate::facts::Disk;
use crate::plan::Plan;
use crate::shell::Shell;
use crate::survey::Survey;
use crate::{join, require};
pub use kept::adopt;
use records::Records;

pub fn plan(args: &Replacement) -> Result<Plan> {
    let mut survey = Survey::of_this_member()?;
    let records = Records::read(survey.conf.as_ref())?;
    let name = &visit_hosts(&mut survey, args, &records)?;
    kept::disks(&mut survey, name, &records)?;
    let old_disks = disks::OldDisks::find(&survey, name, args, &records)?;

    let old = survey.replaced.clone().or_else(|| survey.leaving.clone());
    let is_for_machine = old.is_none() && !args.new.target.is_empty();
    survey.moved = if is_for_machine { kept::moved_with_devices(&survey, name, &records)? } else { None };
    let why_no_devices = match &old {
        Some(old) => kept::why_no_devices(&survey, old, &records)?,
        None => survey.moved.as_ref().map(|_| kept::OTHER_MACHINE.to_owned()),
    };
    survey.drops_devices = why_no_devices.is_some();
    survey.old_disks.clone_from(&old_disks.ids);
    survey.dropped = old_disks.dead_exports(&survey);
    survey.needs_all_room = old_disks.needs_all_room(survey.named());

    let vg = old_disks.group().or(args.vg.as_deref()).map(str::to_owned);
    let options = Hosts { hosts: Vec::new(), witness: None, network: args.network.clone(), vg, no_watchdog: true };
    let (mut plan, mut conf) = join::steps(&survey, &options, None)?;
    // A node that has died beside its successor only costs a vote, so it goes first.
    if survey.leaver().is_none()
        && let Some(old) = &survey.leaving
    {
        node::retire(&mut plan, &survey, old, &mut conf)?;
    }
    old_disks.plan(&mut plan, &survey, &records);
    let stays = survey.leaver().is_some() && !old_disks.other_groups.is_empty();
    if survey.leaver().is_some()
        && !stays
        && let Some(old) = &survey.leaving
    {
        node::retire(&mut plan, &survey, old, &mut conf)?;
    }
    join::conclude(&mut plan, &survey, &conf);

    let new = &survey.named().name;
    if let Some(why) = why_no_devices {
        plan.losses.push(format!(
            "{new} does not get the fence devices of {name} ({why}). Give it its own: cluster-setup fence {new} AGENT ..."
        ));
    }
    if old.is_some() || new != name {
        for other in survey.skipped.iter().filter(|other| *other != name) {
            plan.notes.push(format!(
                "{other} is away too, and does not know {new}. When it is back, type this command again."
            ));
        }
        for group in &old_disks.other_groups {
            plan.notes.push(format!("{name} has disks in {group} too: replace them next, with --vg {group}"));
        }
        if old.is_some() && !stays {
            plan.notes.push(format!("Keep the former {name} off the networks: see \"Replacing\" in cluster-setup(8)."));
            plan.notes.push(
                "If it has left your hands, change the key and the passwords: see SECURITY in fivenines(7).".into(),
            );
        }
    }
    Ok(plan)
}

/// Visits the new machine and the members, and notes whether a node goes. Returns the name of the old node.
fn visit_hosts(survey: &mut Survey, args: &Replacement, records: &Records) -> Result<String> {
    require!(!survey.local().is_witness, "this host is a witness: run this on a host with a disk");
    let old = survey.conf.as_ref().and_then(|conf| conf.find(&args.old.target).ok()).cloned();
    let name = old.as_ref().map_or(&args.old.target, |node| &node.name);
    let named = Named { target: way_to(survey, args, old.as_ref(), records), disks: args.new.disks.clone() };
    let new = survey.visit_named(&named).with_context(|| named.target.clone())?;
    // A node that has never joined is the successor that an interrupted run has put into cluster.conf.
    let has_never_joined = records.state_of(name) == Some(MemberState::Absent);
    let is_fresh = !new.facts.has_conf && !new.facts.has_log;
    if new.name == *name && is_fresh && !has_never_joined {
        new.is_new = true;
    }
    let mut new = new.clone();
    if let Some(node) = &old
        && node.name == new.name
        && !new.is_new
        && !new.facts.has_log
    {
        new.is_new = kept::is_another_machine(survey, node, records)?;
        for host in survey.hosts.iter_mut().filter(|host| host.is_named) {
            host.is_new = new.is_new;
        }
    }

    // Each of two dead nodes would wait for the other one's replacement.
    let is_dead = |name: &String| !matches!(records.state_of(name), Some(MemberState::Member | MemberState::Held));
    let nodes = survey.conf.iter().flat_map(|conf| &conf.nodes).map(|node| node.name.clone());
    survey.skipped = nodes.filter(|other| *other != new.name && is_dead(other)).collect();
    match &old {
        Some(node) if new.is_new || new.name != *name => node::choose_way(survey, node, args, records)?,
        Some(_) => {}
        None => {
            // An interrupted run exports the new disks before it takes the old node out.
            let has_begun = new.disks.iter().all(|disk| !disk.address.is_empty());
            let has_left_disks = survey.pvs.iter().any(|pv| records.host_of(&pv.id) == Some(name.as_str()));
            let replaces_left_disks = has_left_disks && !new.disks.iter().any(Disk::is_kept);
            require!(
                !new.is_new && (has_begun || replaces_left_disks),
                "{name}: no such node: see cluster-stat nodes. To add a node instead: cluster-setup add --write {}{}",
                if new.is_witness { "--witness " } else { "" },
                new.as_named()
            );
        }
    }
    survey.visit_members()?;
    survey.skip_retired_ids();
    Ok(name.clone())
}

/// How ssh finds the new machine. A node's name leads to the storage network, where a new machine has no address yet.
/// Nor has a member whose storage NIC has got another name: it has joined over its second link.
fn way_to(survey: &Survey, args: &Replacement, old: Option<&ClusterNode>, records: &Records) -> String {
    let target = if args.new.target.is_empty() { &args.old.target } else { &args.new.target };
    let old = old.filter(|node| *target == args.old.target && node.name != survey.local().name);
    let answers = |address: &String| Shell::Ssh(address.clone()).call(&["true"]).is_ok();
    let Some(node) = old else { return target.clone() };
    let Ok([_, second_link]) = node.resolve(0) else { return target.clone() };
    let Some(socket) = second_link.first() else { return target.clone() };
    let second = socket.ip().to_string();
    if records.is_member(&node.name) && answers(target) {
        return target.clone();
    }
    if answers(&second) { second } else { target.clone() }
}
