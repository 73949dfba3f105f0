//! Plans the cluster's fencing: when it gets a watchdog, and the command `fence`, which adds a fence device. It also writes
//! the closing notes that say whether failover is automatic, or what is missing for that.
//!
//! A host that has lost the majority waits for a *grace* time (`quorum_grace`). Then it *seals* itself, by blocking its
//! network traffic. If it cannot do that, its watchdog resets it.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cluster_conf::check::Severity;
use cluster_conf::edit::with_grace_of_at_least;
use cluster_conf::fence::is_manual_agent;
use cluster_conf::proof::with_proof;
use cluster_conf::{Bound, ClusterNode, Conf, Device, grace_of_pair};
use fence::Agents;
use nines_cli::log;
use nines_proto::ctl::FenceNode;

use crate::network::Links;
use crate::plan::{Plan, next_version};
use crate::survey::{Host, Survey};
use crate::xml::Xml;
use crate::{args, require};

const MAX_PASSWORD: u64 = 1024;
/// A NIC needs about this long to negotiate its link again.
const LINK_FLAP_TIME: Duration = Duration::from_secs(5);

/// Whether this is a host that only a person can fence.
fn lacks_device(node: &ClusterNode) -> bool {
    !node.witness && node.methods.iter().flat_map(|method| &method.devices).all(|device| is_manual_agent(&device.agent))
}

/// Whether each fence method of this host fails when the host loses its power. As [`FenceNode::needs_own_power`], but
/// for a configuration that may not be in force yet.
fn needs_own_power(node: &ClusterNode) -> bool {
    let fails = |device: &Device| is_manual_agent(&device.agent) || FenceNode::is_on_board(&device.agent);
    !node.witness && node.methods.iter().all(|method| method.devices.iter().any(fails))
}

/// Whether the cluster needs a watchdog once the new hosts have joined, and has the three votes for it. Fence
/// devices are no substitute, because IPMI loses power with its host. Only a cluster that merely gets a disk stays as it is.
pub fn lacks_watchdog(survey: &Survey) -> bool {
    let nodes = || survey.conf.iter().flat_map(|conf| &conf.nodes);
    // A member that is down does not count: the other two would have no vote to spare.
    let present = survey.hosts.iter().filter(|host| host.is_named || host.facts.has_joined);
    let votes = present.filter(|host| nodes().all(|node| node.name != host.name || node.votes > 0)).count();
    let has_watchdog = survey.conf.as_ref().is_some_and(|conf| conf.watchdog.is_some());
    let adds_node = survey.hosts.iter().any(|host| host.is_new || (host.is_named && host.is_witness));
    votes >= 3 && !has_watchdog && (nodes().any(lacks_device) || adds_node)
}

/// The shortest grace that is safe for these hosts. `seals` has the time that each needs to try its seal, or `None` if it
/// cannot seal.
///
/// A seal can be undone, so the grace need only outlast a flap and an election, and the seal's preparation on a busy
/// host. The last two hosts need longer to fence each other. So does a host that cannot seal, because it is reset.
fn grace(conf: &Conf, seals: impl IntoIterator<Item = Option<Duration>>) -> Duration {
    let longest = grace_of_pair(conf.fence_daemon.post_fail_delay);
    let mut needed = LINK_FLAP_TIME.max(conf.token * 3);
    for seal in seals {
        let for_seal = seal.map_or(longest, |took| Duration::from_secs((took * 5).as_secs()));
        needed = needed.max(for_seal);
    }
    if conf.may_become_pair() { longest } else { needed.min(longest) }
}

/// With `is_new`, gives the cluster its watchdog. Otherwise raises the grace of a cluster that has one, if a host that is set
/// up now needs that.
pub fn plan_watchdog(plan: &mut Plan, survey: &Survey, links: &[Links], conf: &mut Conf, is_new: bool) -> Result<()> {
    let delay = conf.fence_daemon.post_fail_delay;
    // The way to the other nodes can be tried only once all have their addresses.
    let known = if links.iter().any(|it| it.is_unset) { &[] } else { links };
    let addresses: String = known.iter().map(|it| format!("address {}:{}\n", it.address.ip, conf.port)).collect();
    let is_set_up_now = |host: &Host| host.is_new || host.is_named;
    let asked = survey.xen_hosts().filter(|host| is_new || (is_set_up_now(host) && conf.watchdog.is_some()));
    let mut seals = Vec::new();
    for host in asked {
        let answer = host.shell.call(&["try_seal", &addresses]).with_context(|| host.name.clone())?;
        let seal = answer.trim().parse().ok().map(Duration::from_millis);
        seals.push(seal);
        if seal.is_none() {
            plan.notes.push(format!("Without a majority {} is reset, not sealed: {}.", host.name, answer.trim()));
        }
    }

    let grace = grace(conf, seals);
    if is_new {
        let timeout = (conf.token * 4).as_secs().max(10);
        return plan.update(survey.local(), conf, "the watchdog", |xml| xml.add_watchdog(timeout, grace, delay));
    }
    // An administrator may have chosen less than this program ever does.
    if grace > self::grace(conf, []) { raise_grace(plan, survey, conf, grace) } else { Ok(()) }
}

fn raise_grace(plan: &mut Plan, survey: &Survey, conf: &mut Conf, grace: Duration) -> Result<()> {
    plan.update(survey.local(), conf, &format!("a quorum_grace of {} s", grace.as_secs()), |xml| {
        xml.0 = with_grace_of_at_least(&xml.0, grace)?;
        Ok(())
    })
}

/// The notes about fencing with which each command ends.
pub fn verdict(conf: &Conf) -> Vec<String> {
    let has_devices = conf.nodes.iter().any(|node| !node.witness && !lacks_device(node));
    let fences_too_soon = has_devices && conf.fence_daemon.post_fail_delay < LINK_FLAP_TIME;
    let warning =
        "A link that is down for a few seconds gets a host switched off: see post_fail_delay in cluster.conf(5).";
    let mut notes = Vec::new();
    if fences_too_soon {
        notes.push(warning.to_owned());
    }
    for ClusterNode { name, .. } in conf.nodes.iter().filter(|node| !node.unproven.is_empty()) {
        notes.push(format!(
            "A fence device of {name} counts only once it has been seen to reset {name}. When no guest runs there, \
             type on another host: cluster-fence test --really {name}"
        ));
    }
    let has_watchdog = conf.watchdog.is_some() && conf.voters().len() >= 3;
    if has_watchdog || conf.nodes.iter().all(|node| node.unproven.is_empty()) {
        notes.push(failover(conf));
    } else {
        notes.push(format!(
            "Until then, a failover may wait for cluster-fence --ack. Afterwards: {}",
            failover(&all_proven(conf))
        ));
    }
    notes
}

/// The configuration as it would work after all trials. Its text stays as it is.
fn all_proven(conf: &Conf) -> Conf {
    let mut conf = conf.clone();
    for node in &mut conf.nodes {
        node.methods.append(&mut node.unproven);
    }
    conf
}

/// Says whether guests fail over without a person, or what is missing for that.
fn failover(conf: &Conf) -> String {
    if conf.nodes.len() == 1 {
        return "Nothing is redundant yet. The guests get their mirrors with: cluster-setup add HOST:DISK --witness HOST".into();
    }
    let has_third = conf.voters().len() >= 3;
    let witness = "a third vote (cluster-setup add --witness HOST)";
    if !has_third && !conf.two_node {
        return format!("Automatic failover needs {witness}.");
    }

    let has_devices = !conf.nodes.iter().any(lacks_device);
    let by_device = "a lost host is switched off by its fence device";
    if has_third && let Some(bound) = Bound::of(conf) {
        let seconds = (conf.token + bound.after_lease()).as_secs();
        let who = if has_devices { format!("{by_device}, or else") } else { "a lost host is".to_owned() };
        let short = (conf.token + bound.short_after_lease().max(conf.fence_daemon.post_fail_delay)).as_secs();
        let sooner =
            if short < seconds { format!(", and within {short} s if it can seal itself") } else { String::new() };
        return format!("Failover is automatic: {who} fenced by its watchdog within {seconds} s{sooner}.");
    }

    let without_outlet: Vec<&str> =
        conf.nodes.iter().filter(|node| needs_own_power(node)).map(|node| node.name.as_str()).collect();
    let Some(first) = without_outlet.first() else { return format!("Failover is automatic: {by_device}.") };
    let remedy = if has_third { "a watchdog (see cluster.conf(5))" } else { witness };
    let outlets =
        format!("a switched power outlet for {} (cluster-setup fence {first} AGENT ...)", without_outlet.join(" and "));
    if has_devices {
        format!(
            "Failover is automatic only if the device answers: {by_device}. IPMI loses power with its host, and \
             then the guests wait for cluster-fence --ack. To cover that, add {remedy}, or {outlets}."
        )
    } else {
        format!("Automatic failover needs {remedy}, or {outlets}.")
    }
}

/// Plans the command `fence`. The device is tested first, also in a dry run, because the test switches nothing.
pub fn plan_device(survey: &Survey, args: &args::Device) -> Result<Plan> {
    let mut conf = survey.conf.clone().context("this host is in no cluster")?;
    let node =
        conf.find(&args.node).ok().with_context(|| format!("{}: no such node: see cluster-stat nodes", args.node))?;
    require!(!node.witness, "{}: is a witness, which is never fenced", node.name);
    let node = node.name.clone();
    let device = device_of(args, &node)?;

    let mut plan = Plan::default();
    for host in survey.hosts.iter().filter(|host| host.facts.is_conf_public) {
        plan.step(host, "let only root read /etc/cluster/cluster.conf", &["hide_conf"]);
    }
    let options = device.attributes.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let attributes: Vec<_> = [("agent", device.agent.as_str())].into_iter().chain(options).collect();
    plan.update(survey.local(), &mut conf, &device.name, |xml| xml.set_device(&node, &device.name, &attributes))?;
    let is_unfenced = conf.find(&node).is_ok_and(|it| it.methods.is_empty());
    require!(
        !(conf.two_node && conf.watchdog.is_some() && is_unfenced),
        "until the device is proven, a loss of {node} would have the watchdog seal or reset the other host: first add a witness"
    );

    check_power(survey, &device, &node)?;
    match survey.xen_hosts().find(|host| host.name != node && host.facts.knows_proofs) {
        Some(tester) => {
            plan.step(tester, format!("cluster-fence test {node}"), &["record_test", &node]);
            if conf.two_node {
                plan_trial(&mut plan, survey, tester, &node, &mut conf)?;
            }
        }
        None => plan.notes.push("The trial of a fence device needs another host that runs version 0.7.0.".into()),
    }
    plan.notes.extend(verdict(&conf));
    Ok(plan)
}

/// A pair has no watchdog to rely on, so its device is proven at once. `conf` becomes the configuration after that.
fn plan_trial(plan: &mut Plan, survey: &Survey, tester: &Host, node: &str, conf: &mut Conf) -> Result<()> {
    let Some(method) = conf.find(node).ok().and_then(|it| it.unproven.first()) else { return Ok(()) };
    let Some(host) = survey.hosts.iter().find(|host| host.name == node) else { return Ok(()) };
    if survey.local().name == node {
        plan.notes.push(format!("The trial is left out, because it would end this command: {node} is this host."));
        return Ok(());
    }
    // During the trial the other host has no majority, and a wrong plug would switch that host off.
    if survey.xen_hosts().any(|host| host.facts.guests > 0) {
        plan.notes.push("The trial is left out, because the guests of both hosts would stand still for it.".into());
        return Ok(());
    }
    plan.losses.push(format!(
        "To prove the device, it switches {node} off and on. If {} goes off instead, the device is wired wrongly.",
        tester.name
    ));
    plan.step(host, "write its caches to its disks", &["sync"]);
    plan.step(tester, format!("cluster-fence test --really {node}, and wait for its boot"), &["prove_device", node]);
    let Xml(next) = next_version(conf)?;
    let text = with_proof(&next, node, method)?;
    *conf = Conf::parse("the new cluster.conf", &text)?;
    Ok(())
}

/// Refuses the device unless it tells each other host that the power of `node` is on.
pub fn check_power(survey: &Survey, device: &Device, node: &str) -> Result<()> {
    let question = status_question(device, node)?;
    // A host often cannot reach its own IPMI, and never needs to.
    for host in survey.xen_hosts().filter(|host| host.name != node) {
        host.shell.call(&["ask_device", &device.agent, &question]).with_context(|| host.name.clone())?;
        log(format_args!("{}: the fence device answers that the power is on", host.name));
    }
    Ok(())
}

fn device_of(args: &args::Device, node: &str) -> Result<Device> {
    let kind = args.agent.strip_prefix("fence_").unwrap_or(&args.agent);
    let mut attributes = args.options.clone();
    if let Some(path) = &args.password_file {
        let password = read_password(path).with_context(|| path.display().to_string())?;
        attributes.push(("password".into(), password));
    }
    for (name, value) in &attributes {
        // An agent reads a line for each option.
        ensure!(!value.contains(char::is_control), "{name}: the value of this option has a control character");
    }
    Ok(Device { name: format!("{kind}-{node}"), agent: format!("fence_{kind}"), attributes })
}

fn read_password(path: &Path) -> Result<String> {
    let file = File::open(path)?;
    let line = BufReader::new(file.take(MAX_PASSWORD + 1)).lines().next().transpose()?.unwrap_or_default();
    ensure!((1..=MAX_PASSWORD).contains(&(line.len() as u64)), "the password must have 1 to {MAX_PASSWORD} bytes");
    Ok(line)
}

/// Checks the options against the agent's description. Returns the agent's input that asks for the state of the power.
fn status_question(device: &Device, node: &str) -> Result<String> {
    let agents = Agents::from_env();
    let agent = &device.agent;
    require!(agents.find(agent).is_ok(), "{agent} is missing: apt-get install fence-agents, on every host");
    let metadata = agents.metadata(agent)?;
    // An agent that does not know an action may reboot the node instead.
    require!(metadata.offers("status"), "{agent} cannot be tested: add it by hand, see cluster.conf(5)");
    for (severity, what) in metadata.complaints(device) {
        require!(severity != Severity::Error, "{what}");
        log(format_args!("{what}"));
    }
    let options = fence::options::build(device, node, Some("status"), Some(&metadata));
    Ok(options.iter().map(|(name, value)| format!("{name}={value}\n")).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdict on hosts with these agents. Two hosts are a pair, and three have a watchdog.
    fn said(agents: &str) -> String {
        let mut xml = Xml::new("c");
        for (agent, id) in agents.split(' ').zip(1_u64..) {
            let node = format!("n{id}");
            let device = format!("d{id}");
            xml.add_node(&node, id, false, None).unwrap();
            if agent != "-" {
                xml.set_device(&node, &device, &[("agent", agent)]).unwrap();
            }
        }
        if agents.split(' ').count() == 2 {
            xml.make_pair().unwrap();
        } else {
            xml.add_watchdog(10, LINK_FLAP_TIME, Duration::from_secs(10)).unwrap();
        }
        failover(&all_proven(&Conf::parse("", &xml.0).unwrap()))
    }

    #[test]
    fn the_slowest_seal_decides_the_grace() {
        let mut xml = Xml::new("c");
        xml.add_node("n1", 1, false, None).unwrap();
        let conf = Conf::parse("", &xml.0).unwrap();
        let with = |other: Option<u64>| grace(&conf, [Some(200), other].map(|it| it.map(Duration::from_millis)));
        assert_eq!([Some(300), Some(2100), Some(9000), None].map(|it| with(it).as_secs()), [5, 10, 25, 25]);
    }

    #[test]
    fn only_a_device_on_the_hosts_own_board_is_not_enough_for_a_pair() {
        for (agents, wanted) in [
            ("fence_apc fence_apc", "Failover is automatic: a lost host is switched off by its fence device."),
            ("fence_apc fence_ilo4", "IPMI loses power with its host"),
            ("fence_apc fence_ilo4", "or a switched power outlet for n2 ("),
            ("fence_ipmilan -", "--witness HOST), or a switched power outlet for n1 and n2 ("),
            ("- - -", "a lost host is fenced by its watchdog"),
            ("fence_ilo4 fence_ilo4 fence_ilo4", "by its fence device, or else fenced by its watchdog"),
        ] {
            assert!(said(agents).contains(wanted), "{agents}: {}", said(agents));
        }
    }
}
