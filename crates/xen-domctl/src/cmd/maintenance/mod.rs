//! `xen-domctl maintenance`: has the keepers move all domains off a host, and move them back afterwards.

pub mod drain;
pub mod emptiness;
mod evacuate;
mod reboot;

use clap::ValueEnum;
use nines_cli::{Exit, No, clean, log};
use nines_proto::records::{Keyed, Maintenance, keys};
use xen_plan::{Exposure, Gap, Situation};

use super::maintenance::emptiness::{last_copy, show};
use crate::cluster::{Cluster, about};
use crate::context::Context;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Switch {
    On,
    Off,
}

/// The command's arguments.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct Order {
    /// The host's name in cluster.conf
    node: String,
    /// Begin or end the maintenance; if omitted, show which domains are still on the host
    switch: Option<Switch>,
    /// With `on': first move all data off the host's disks, so that the host can be removed permanently
    #[arg(long, requires = "switch")]
    evacuate: bool,
    /// Only show what --evacuate would move
    #[arg(long, requires = "evacuate")]
    dry_run: bool,
    /// Print one JSON object
    #[arg(long, conflicts_with = "switch")]
    json: bool,
    /// For rolling-upgrade: exit with 1 unless the cluster can spare the host's vote for a reboot
    #[arg(long, hide = true, conflicts_with_all = ["switch", "json"])]
    may_reboot: bool,
    /// For node-drain: neither begin nor end a manual maintenance.
    #[arg(skip)]
    drain: bool,
    /// For node-drain: the host shuts down in any case, so refuse nothing.
    #[arg(skip)]
    going_down: bool,
}

/// Begins or ends the maintenance of a host, or shows which domains are still on it.
pub fn maintenance(context: &Context, order: &Order) -> anyhow::Result<Exit> {
    if order.evacuate {
        anyhow::ensure!(order.switch == Some(Switch::On), "--evacuate needs `on'");
        evacuate::evacuate(context, &order.node, order.dry_run)?;
        if order.dry_run {
            return Ok(Exit::Ok);
        }
    }
    let node = order.node.as_str();
    let mut cluster = context.cluster()?;
    // Read the newest state. With an outdated key, this command could wrongly find nothing to do.
    if order.switch.is_some() {
        cluster.catch_up()?;
    }
    loop {
        let situation = cluster.with_fencing()?;
        let Some(host) = situation.nodes.get(node) else {
            return Err(No(format!("{node}: not one of the cluster's nodes")).into());
        };
        if order.may_reboot {
            return reboot::check(&mut cluster, &situation, node);
        }
        let Some(switch) = order.switch else { return show(&mut cluster, node, order.json) };

        let former = host.maintenance.clone().unwrap_or_default();
        let mut now = former.value.clone();
        // node-drain never ends a maintenance that a person has begun; only a person can end it.
        now.lasting = if order.drain { now.on && now.lasting } else { switch == Switch::On };
        now.on = switch == Switch::On || now.lasting;
        let begins = now.on && !former.value.on;
        if begins && !order.going_down {
            refuse_last_copies(&situation, node)?;
        }
        if switch == Switch::On {
            // Remove failed moves from the list, so that the keeper tries them again.
            now.moves
                .retain(|domain, moved| situation.is_on(domain, &moved.to) || (!begins && moved.failed.is_empty()));
        }
        if now == former.value {
            return Ok(Exit::Ok);
        }

        let value = if now.on || !now.moves.is_empty() { Some(serde_json::to_string(&now)?) } else { None };
        if cluster.replace(keys::maintenance(node), value, former.revision)? {
            if begins {
                // The backups of other hosts may read this host's disks, or have their snapshots there.
                crate::backup::lock::call_off_if(context, "maintenance", |_, _| true);
            }
            if begins && !order.going_down {
                tell_forecast(&situation, node);
            }
            return Ok(Exit::Ok);
        }
        cluster.catch_up()?;
    }
}

impl Cluster {
    /// Refuses to give a domain to a host in maintenance. A start takes the domain's lock and then reads the
    /// maintenance key. A maintenance writes the key and then reads the locks. So at least one of them sees the other.
    ///
    /// # Errors
    /// [`No`], or the cluster has no majority.
    pub fn refuse_maintenance(&mut self, domain: &str, node: &str) -> anyhow::Result<()> {
        let key = keys::maintenance(node);
        let entry = self.current_key(&key).map_err(|error| about(&key, error))?;
        let is_off = |text: &str| serde_json::from_str(text).is_ok_and(|maintenance: Maintenance| !maintenance.on);
        if entry.is_none_or(|entry| is_off(&entry.value)) {
            return Ok(());
        }
        Err(No(format!(
            "{domain}: {node} is in maintenance and may be switched off: use another host, or type xen-domctl \
             maintenance {node} off"
        ))
        .into())
    }

    /// As [`Self::refuse_maintenance`], for this host.
    pub fn refuse_own_maintenance(&mut self, domain: &str) -> anyhow::Result<()> {
        let node = self.client.status()?.node;
        self.refuse_maintenance(domain, &node)
    }

    /// Renames the domain in the maintenance keys, so that it still returns to its host after the maintenance.
    pub fn rename_moves(&mut self, name: &str, to: &str) -> anyhow::Result<()> {
        loop {
            let nodes = self.situation()?.nodes.into_iter();
            let mut all = nodes.filter_map(|(node, host)| Some((node, host.maintenance?)));
            let Some((node, Keyed { revision, mut value })) = all.find(|(_, of)| of.value.moves.contains_key(name))
            else {
                return Ok(());
            };
            if let Some(moved) = value.moves.remove(name) {
                value.moves.insert(to.to_owned(), moved);
            }
            self.replace(keys::maintenance(&node), Some(serde_json::to_string(&value)?), revision)?;
        }
    }
}

/// Says what follows when the host is switched off. The maintenance is not refused for this.
fn tell_forecast(situation: &Situation, node: &str) {
    let mut forecast = situation.forecast_without(node);
    // The mirrors give up their copies on the host first, and then need no majority for that.
    let mut vacated = situation.clone();
    vacated.copies.clear();
    let stalls = vacated.stops_without(node);
    forecast.stops.retain(|stop| stop.gap != Gap::Stall || stalls.contains(stop));
    for line in forecast.lines() {
        log(format_args!("without {node}: {}", clean(&line)));
    }
    if forecast.stops.iter().any(|stop| stop.gap == Gap::Stall) && situation.hands_vote_over(node) {
        log(format_args!("so do not cut the power of {node}: a shutdown or a reboot hands its vote over first"));
    }
}

/// Refuses the maintenance of a host that has the only in-sync copy of a running domain's data.
fn refuse_last_copies(situation: &Situation, node: &str) -> Result<(), No> {
    let reason = |stop: &Exposure| match &stop.gap {
        Gap::Data(volume) => Some(format!("{}: {}", stop.domain, last_copy(situation, &stop.domain, volume)?)),
        _ => None,
    };
    let reasons: Vec<_> = situation.stops_without(node).iter().filter_map(reason).collect();
    if reasons.is_empty() {
        return Ok(());
    }
    Err(No(format!("{node}: maintenance cannot begin now: {}", clean(&reasons.join("; ")))))
}
