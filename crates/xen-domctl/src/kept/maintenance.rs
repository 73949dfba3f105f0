//! `xen-domctl maintenance`: has the keepers empty a host, and bring back afterwards what they moved.

use std::io::Write;

use clap::ValueEnum;
use copies::{Copy, Entry, Record};
use nines_cli::{Exit, No, clean, log};
use xen_plan::{Keyed, Maintenance, Situation, keys};

use super::enroll::displaced;
use crate::Context;
use crate::lock::{Cluster, situation};

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Switch {
    On,
    Off,
}

/// Begins or ends the maintenance of `node`, or shows what is still there.
pub fn maintenance(context: &Context, node: &str, switch: Option<Switch>) -> anyhow::Result<Exit> {
    let mut cluster = context.cluster()?;
    loop {
        let situation = situation(&mut cluster.client)?;
        let Some(host) = situation.nodes.get(node) else {
            return Err(No(format!("{node}: not one of the cluster's nodes")).into());
        };
        let former = host.maintenance.clone().unwrap_or_default();
        let Some(switch) = switch else { return show(&mut cluster, &situation, node, &former.value) };
        let mut now = former.value.clone();
        now.on = switch == Switch::On;
        if now.on == former.value.on {
            return Ok(Exit::Ok);
        }
        if now.on {
            refuse_last_copies(&mut cluster, &situation, node)?;
            // Moves that have failed in the last maintenance are tried again in a new one.
            now.moves.retain(|domain, moved| situation.is_on(domain, &moved.to));
        }
        let value = (now.on || !now.moves.is_empty()).then(|| serde_json::to_string(&now)).transpose()?;
        if cluster.replace(keys::maintenance(node), value, former.revision)? {
            if now.on {
                warn_of_homeless(&situation, node, now);
            }
            return Ok(Exit::Ok);
        }
        cluster.catch_up()?;
    }
}

/// A maintenance is never refused because it leaves too little room for a failover.
fn warn_of_homeless(situation: &Situation, node: &str, maintenance: Maintenance) {
    let mut next = situation.clone();
    next.held.retain(|_, holder| holder.node != node);
    next.nodes
        .entry(node.to_owned())
        .and_modify(|host| host.maintenance = Some(Keyed { revision: 0, value: maintenance }));
    if let Some(victims) = displaced(situation, next) {
        log(format_args!("{node}: during its maintenance {}", clean(&victims)));
    }
}

/// Refuses the maintenance of a host that has the only current copy of a running domain's data.
fn refuse_last_copies(cluster: &mut Cluster, situation: &Situation, node: &str) -> anyhow::Result<()> {
    let (entries, _) = copies::entries(&mut cluster.client)?;
    let mut reasons = Vec::new();
    for Entry { domain, record, .. } in entries.iter().filter(|entry| situation.held.contains_key(&entry.domain)) {
        let is_last = |copy: &&Copy| {
            copy.current && copy.home == node && record.partners(copy).all(|partner| partner.home == node)
        };
        reasons.extend(record.copies.iter().filter(is_last).map(|copy| last_copy(domain, record, copy)));
    }
    if reasons.is_empty() {
        return Ok(());
    }
    Err(No(format!("{node}: no maintenance now: {}", clean(&reasons.join("; ")))).into())
}

/// Says that no other host has the data of `copy`, and how far the old copies are filled.
fn last_copy(domain: &str, record: &Record, copy: &Copy) -> String {
    let mut text = format!("{domain}: only {}, on this host's disks, has all its data", copy.volume);
    for old in record.copies.iter().filter(|old| !old.current && old.array == copy.array) {
        text += &format!(" ({} is {})", old.volume, old.progress().unwrap_or_else(|| "not being filled".into()));
    }
    text
}

fn show(cluster: &mut Cluster, situation: &Situation, node: &str, maintenance: &Maintenance) -> anyhow::Result<Exit> {
    let mut out = nines_cli::stdout();
    if !maintenance.on {
        writeln!(out, "{node}: not in maintenance")?;
        for (name, moved) in &maintenance.moves {
            writeln!(out, "{name}: returns from {} when its copies on {node} are filled", clean(&moved.to))?;
        }
        return Ok(Exit::No);
    }
    let left: Vec<_> = situation.held.iter().filter(|(_, holder)| holder.node == node).map(|(name, _)| name).collect();
    for name in &left {
        let told = match maintenance.moves.get(*name) {
            Some(moved) if moved.failed.is_empty() => format!("moves to {}", moved.to),
            Some(moved) => format!("not moved: {}; move or stop it, the keeper does not try again", moved.failed),
            None => "waits for a host that can take it".to_owned(),
        };
        writeln!(out, "{name}: {}", clean(&told))?;
    }
    if !left.is_empty() {
        return Ok(Exit::No);
    }
    let needed = needed(cluster, situation, node)?;
    for why in &needed {
        writeln!(out, "{}", clean(why))?;
    }
    if !needed.is_empty() {
        writeln!(out, "{node}: runs no domain, but its disks are needed")?;
        return Ok(Exit::No);
    }
    writeln!(out, "{node}: empty, may be switched off")?;
    Ok(Exit::Ok)
}

/// The reasons why running domains would stand still, or lose their data, without the disks of `node`.
fn needed(cluster: &mut Cluster, situation: &Situation, node: &str) -> anyhow::Result<Vec<String>> {
    let (entries, _) = copies::entries(&mut cluster.client)?;
    let mut needed = Vec::new();
    for Entry { domain, record, .. } in entries.iter().filter(|entry| situation.held.contains_key(&entry.domain)) {
        for single in record.singles.iter().filter(|single| single.home == node || single.home.is_empty()) {
            let is = if single.home == node { "is" } else { "may be" };
            needed.push(format!(
                "{domain}: {} has no mirror, and {is} on this host's disks; stop the domain",
                single.volume
            ));
        }
        for copy in record.copies.iter().filter(|copy| copy.current) {
            let volume = &copy.volume;
            let has_other = || record.partners(copy).any(|partner| !partner.home.is_empty() && partner.home != node);
            if copy.home == node && has_other() {
                needed.push(format!("{domain}: still uses {volume}; vg-keeper is about to change that"));
            } else if copy.home == node {
                needed.push(last_copy(domain, record, copy));
            } else if copy.home.is_empty() && record.copies.iter().any(|copy| !copy.current) {
                needed.push(format!("{domain}: only {volume} has all its data, and nobody knows on whose disks"));
            }
        }
    }
    Ok(needed)
}
