//! Warns an administrator of the consequences for the guests before a host leaves the cluster, or before `cluster.conf`
//! changes. The crate `xen-plan` computes the forecast. The command is refused only if guests would stop, at once or at
//! the next reboot.

use std::io::Write;

use anyhow::bail;
use cluster_conf::fence::is_manual_agent;
use cluster_conf::{ClusterNode, Conf, Method, NodeId};
use nines_cli::{No, clean, log};
use nines_proto::ctl::{Client, FenceNode, Fences};
use nines_proto::records::{self, Loss};
use xen_plan::{Forecast, Gap, Layout, Situation};

/// Logs what would follow if this host left, and fails if guests would stop. With `remove`, the host would also be removed
/// from the configuration. With `force` nothing is refused.
pub fn before_leaving(client: &mut Client, remove: bool, force: bool) -> anyhow::Result<()> {
    // systemd sets this for a unit's ExecStop. The daemon ends in any case then.
    if std::env::var_os("SERVICE_RESULT").is_some() {
        return Ok(());
    }
    let Some((situation, fences)) = read(client) else { return Ok(()) };
    let node = &situation.node;
    // The daemon refuses a host that has a domain, and the list of its locks helps more.
    if !force && situation.held.keys().any(|domain| situation.is_on(domain, node)) {
        return Ok(());
    }

    let forecast = if remove { removal(client, &situation, &fences) } else { Some(situation.forecast_without(node)) };
    let Some(mut forecast) = forecast else { return Ok(()) };
    let is_vote_needed = !remove && forecast.stops.iter().any(|it| it.gap == Gap::Stall);
    let hands_over = is_vote_needed && situation.hands_vote_over(node);
    if hands_over {
        forecast.keep_majority();
    }
    log_forecast(&format!("without {node}"), &forecast);
    if is_vote_needed {
        for host in situation.going_before(node) {
            log(format_args!("{} is in maintenance, and counts as switched off", clean(host)));
        }
    }

    let has_watchdog = fences.nodes.iter().any(|node| node.bound.is_some());
    let stops = forecast.stops.iter().any(|it| forbids(&it.gap, remove, has_watchdog));
    if !force && (stops || !forecast.stops_at_reboot.is_empty()) {
        bail!(No(format!(
            "{node} stays, because guests would stop: shut them down, or give them what they would lack; \
             cluster-leave --force leaves all the same"
        )));
    }
    if !force && hands_over && has_watchdog {
        bail!(No(format!(
            "{node} stays, because the others need its vote: a shutdown or a reboot hands it over first, and so does \
             cluster-leave --force; the cluster then depends on the hosts that stay"
        )));
    }
    if !forecast.stops.is_empty() {
        log(format_args!("do not switch {node} off while these guests run"));
    }
    Ok(())
}

/// Whether this reason for a stop forbids the host to leave. A host that leaves without `remove` goes on serving its disks,
/// so the mirrors of the other hosts need no majority. Only a watchdog stops their guests then.
fn forbids(gap: &Gap, remove: bool, has_watchdog: bool) -> bool {
    match gap {
        Gap::Stall => remove || has_watchdog,
        Gap::Data(_) => remove,
        _ => false,
    }
}

/// Logs what would follow if `text` became the configuration, and fails if guests would stop.
pub fn before_update(client: &mut Client, text: &str) -> anyhow::Result<()> {
    let Some((situation, fences)) = read(client) else { return Ok(()) };
    let Ok(conf) = Conf::parse("", text) else { return Ok(()) };
    let forecast = situation.forecast_with(&layout(&conf, &fences), is_manual_agent);
    log_forecast(&format!("with version {}", conf.version), &forecast);
    let remedy = if forecast.stops.iter().any(|it| it.gap == Gap::Stall) {
        "remove only nodes that are away"
    } else if !forecast.stops_at_reboot.is_empty() {
        conf.remedy_for_two_voters()
    } else {
        return Ok(());
    };
    bail!(No(format!("version {} of cluster.conf is not used, because guests would stop: {remedy}", conf.version)))
}

/// The hidden verb `cluster-stat forecast`, which vg-tool runs. It reads a [`Loss`] as JSON, and prints what would follow.
pub fn answer(client: &mut Client) -> anyhow::Result<()> {
    let loss: Loss = serde_json::from_reader(std::io::stdin().lock())?;
    let lines = read_all(client).map(|(situation, _)| situation.forecast_after(&loss).lines());
    let mut out = nines_cli::stdout();
    for line in lines.iter().flatten() {
        writeln!(out, "{}", clean(line))?;
    }
    Ok(out.flush()?)
}

fn read_all(client: &mut Client) -> Option<(Situation, Fences)> {
    let (status, entries, locks) = records::snapshot(client).ok()?;
    let mut situation = Situation::read(&status, &entries, &locks);
    let fences = client.fences().ok()?;
    situation.learn_fencing(&fences, is_manual_agent);
    Some((situation, fences))
}

/// `None`: nothing can be foreseen. Without a majority the daemon has the better answer.
fn read(client: &mut Client) -> Option<(Situation, Fences)> {
    let (situation, fences) = read_all(client)?;
    let has_guests = !situation.held.is_empty() || situation.waiting().next().is_some();
    (situation.quorate && has_guests).then_some((situation, fences))
}

/// The forecast for a configuration without this host. `None`: the host cannot be removed, and the daemon says why.
fn removal(client: &mut Client, situation: &Situation, fences: &Fences) -> Option<Forecast> {
    let id = NodeId(situation.nodes.get(&situation.node)?.id);
    let present = client.conf(None).ok()?.text?;
    let text = cluster_conf::without(&present, id).ok()?;
    let conf = Conf::parse("", &text).ok()?;
    Some(situation.forecast_with(&layout(&conf, fences), is_manual_agent))
}

/// The voters and the fence methods that the daemon would report with `conf`. The result of a fence test in `now` stays
/// valid if the node keeps its devices.
fn layout(conf: &Conf, now: &Fences) -> Layout {
    let method = |method: &Method| {
        let devices = method.devices.iter().map(|device| format!("{} ({})", device.name, device.agent));
        format!("{}: {}", method.name, devices.collect::<Vec<_>>().join(", "))
    };
    let node = |node: &ClusterNode| {
        let methods: Vec<_> = node.methods.iter().map(method).collect();
        let same = now.nodes.iter().find(|it| it.node == node.name && it.methods == methods);
        let bound = cluster_conf::Bound::of(conf).map(|bound| bound.after_lease().as_secs());
        let tested = same.and_then(|same| same.tested.clone());
        FenceNode {
            node: node.name.clone(),
            methods,
            bound,
            short_bound: None,
            why_long: None,
            armed: false,
            held: false,
            tested,
        }
    };
    Layout {
        voters: conf.voters().into_iter().map(|id| conf.name_of(id)).collect(),
        two_node: conf.two_node,
        fences: Fences { nodes: conf.nodes.iter().map(node).collect(), ..Fences::default() },
    }
}

fn log_forecast(when: &str, forecast: &Forecast) {
    for line in forecast.lines() {
        log(format_args!("{}: {}", clean(when), clean(&line)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_watchdog_keeps_a_host_that_goes_on_serving_its_disks() {
        let data = Gap::Data("vg/web".into());
        assert!(!forbids(&Gap::Stall, false, false) && !forbids(&data, false, true));
        assert!(forbids(&Gap::Stall, false, true));
        assert!(forbids(&Gap::Stall, true, false) && forbids(&data, true, false));
    }
}
