//! Plans `replace`: the new machine or disk is added as by `add`, and then takes over from the old one.
//!
//! A new machine gets a new node id, and a new disk a new id and address. So nothing old counts if it returns.

mod disks;
mod records;

use anyhow::{Context, Result};
use cluster_conf::ClusterNode;
use nines_proto::ctl::MemberState;

use crate::args::{Hosts, Named, Replacement};
use crate::plan::Plan;
use crate::shell::Shell;
use crate::survey::{Host, Survey};
use crate::{join, require};
use records::Records;

pub fn plan(args: &Replacement) -> Result<Plan> {
    let (mut survey, records) = (Survey::of_this_member()?, Records::read()?);
    require!(!survey.local().is_witness, "this host is a witness: run this on a host with a disk");
    let old = survey.conf.as_ref().and_then(|conf| conf.find(&args.old.target).ok()).cloned();
    let name = old.as_ref().map_or(&args.old.target, |node| &node.name);
    let named = Named { target: way_to(args, old.as_ref(), &records), disks: args.new.disks.clone() };
    let new = survey.visit_named(&named).with_context(|| named.target.clone())?;
    // A node that has never joined is the successor that an interrupted run has put into cluster.conf.
    let is_fresh = !new.facts.has_conf && !new.facts.has_log;
    new.is_new |= new.name == *name && is_fresh && records.state_of(name) != Some(MemberState::Absent);
    let new_name = new.name.clone();
    match &old {
        Some(node) if new.is_new => {
            may_go(node, new, args, &records)?;
            survey.replaced.clone_from(&old);
        }
        Some(_) => require!(new_name == *name, "{new_name} is a node already: name a new machine, or a disk of {name}"),
        // An interrupted run exports the new disks before it takes the old node out.
        None => require!(
            !new.is_new && new.disks.iter().all(|disk| !disk.address.is_empty()),
            "{name}: no such node: see cluster-stat nodes"
        ),
    }
    // Each of two dead nodes would wait for the other one's replacement.
    let is_dead = |name: &String| !matches!(records.state_of(name), Some(MemberState::Member | MemberState::Held));
    let nodes = survey.conf.iter().flat_map(|conf| &conf.nodes).map(|node| node.name.clone());
    survey.skipped = nodes.filter(|other| *other != new_name && is_dead(other)).collect();
    survey.visit_members()?;
    survey.skip_retired_ids();

    disks::keep(&mut survey, name, &records)?;
    let parting = disks::Parting::find(&survey, name, args, &records)?;
    let vg = parting.group().or(args.vg.as_deref()).map(str::to_owned);
    let options = Hosts { hosts: Vec::new(), witness: None, network: args.network.clone(), vg, no_watchdog: true };
    survey.dropped = parting.dead_exports(&survey);
    survey.needs_all_room = parting.needs_all_room(survey.named());
    let mut plan = join::plan(&survey, &options, None)?;
    parting.plan(&mut plan, &survey, &records);
    if let Some(node) = &survey.replaced {
        for other in survey.skipped.iter().filter(|other| *other != name) {
            plan.notes.push(format!(
                "{other} is away too. If it returns, give it this host's line for {new_name} in /etc/hosts."
            ));
        }
        plan.notes.push(format!("Keep the former {name} off the networks: see \"Replacing\" in cluster-setup(8)."));
        plan.notes.extend((!node.methods.is_empty()).then(|| match survey.named().keeps_disks() {
            true => format!("{name} keeps its fence devices. Make sure that they still switch it: fire-drill {name}"),
            false => format!("The fence devices of {name} are dropped: cluster-setup fence {new_name} AGENT ..."),
        }));
    }
    Ok(plan)
}

/// How ssh finds the new machine. A node's name leads to the storage network, where a new machine has no address yet.
fn way_to(args: &Replacement, old: Option<&ClusterNode>, records: &Records) -> String {
    let target = if args.new.target.is_empty() { &args.old.target } else { &args.new.target };
    let is_away =
        |node: &&ClusterNode| *target == args.old.target && records.state_of(&node.name) != Some(MemberState::Member);
    let second = old.filter(is_away).and_then(|node| Some(node.resolve(0).ok()?[1].first()?.ip().to_string()));
    second.filter(|second| Shell::Ssh(second.clone()).call(&["true"]).is_ok()).unwrap_or_else(|| target.clone())
}

/// Refuses unless the old node has been fenced, has left, or holds nothing.
fn may_go(old: &ClusterNode, new: &Host, args: &Replacement, records: &Records) -> Result<()> {
    let name = &old.name;
    require!(args.old.disks.is_empty(), "a new machine replaces all of {name}: leave out its disk");
    require!(!old.witness || new.is_witness, "{name} is a witness: name its successor without a disk");
    require!(old.witness || !new.is_witness, "{name} has disks: name its successor with one, as {}:/dev/sdb", new.name);
    require!(
        !matches!(records.state_of(name), Some(MemberState::Member | MemberState::Held)),
        "{name} still runs. Move its guests away and end it first: ssh {name} systemctl disable --now fivenines.target"
    );
    require!(
        !records.has_locks(name),
        "{name} has locks, and is not fenced yet. Wait for that, or type if you are sure that it is off: cluster-fence --ack {name}"
    );
    Ok(())
}
