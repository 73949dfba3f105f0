//! Plans the *trials*, which test the network between each two hosts: full-size packets, jumbo frames, and the cluster's
//! ports. It also plans the *guard*, a packet filter that keeps guests away from the disks and from the nodes' addresses.

use anyhow::{Context, Result};

use crate::args::Transport;
use crate::network::{Links, Nic};
use crate::plan::Plan;
use crate::require;
use crate::survey::Host;

/// Tests the paths to and from the new hosts, before any of them has a key or a configuration. `port` is the cluster's.
pub fn before_joining(plan: &mut Plan, hosts: &[(&Host, &Links)], port: u16, transport: Transport) {
    let tries_jumbo = may_try_jumbo(hosts);
    for (host, own) in hosts {
        let mut names = Vec::new();
        let mut call = vec!["try_ways".to_owned()];
        for (other, theirs) in hosts.iter().filter(|(other, _)| other.id != host.id && (host.is_new || other.is_new)) {
            let are_xen = !host.is_witness && !other.is_witness;
            let member = if other.is_new { "" } else { "member" };
            let ports = if are_xen { format!("{port} {transport} {member}") } else { port.to_string() };
            // AoE and TCP both settle for the smaller MTU.
            let mtu = own.mtu.min(theirs.mtu).min(if tries_jumbo { 1500 } else { u32::MAX });
            let mtu = if own.is_altnet || theirs.is_altnet { "-".to_owned() } else { mtu.to_string() };
            call.push(format!("{} {} {mtu} {ports}", own.toward(theirs), theirs.toward(own)));
            if let Some(from) = own.second
                && let Some(to) = theirs.second
            {
                call.push(format!("{from} {to} - {port}"));
            }
            names.push(other.name.as_str());
            if are_xen && !tries_jumbo && own.mtu < theirs.mtu {
                let name = &host.name;
                let nic = &own.nic;
                let mtu = theirs.mtu;
                let note = format!("Give {nic} of {name} the MTU {mtu} that other hosts have.");
                if !plan.notes.contains(&note) {
                    plan.notes.push(note);
                }
            }
        }
        if !names.is_empty() {
            let call: Vec<&str> = call.iter().map(String::as_str).collect();
            plan.step(host, format!("try full-size packets and the ports to {}", names.join(", ")), &call);
        }
    }
    if tries_jumbo {
        try_jumbo(plan, hosts);
    }
}

fn try_jumbo(plan: &mut Plan, hosts: &[(&Host, &Links)]) {
    let undecided = || hosts.iter().filter(|(host, links)| has_no_mtu_yet(host, links));
    for (host, links) in undecided() {
        plan.step(host, "allow jumbo frames", &["allow_jumbo", &links.nic]);
    }
    let all = hosts.iter().map(|(_, links)| links.address.ip.to_string()).collect::<Vec<_>>().join(" ");
    for (host, links) in undecided() {
        plan.step(host, "keep them if they reach all nodes", &["keep_jumbo", &links.nic, &all]);
    }
}

/// A single host has nobody to try jumbo frames with, so it does that when others come.
fn has_no_mtu_yet(host: &Host, links: &Links) -> bool {
    host.is_new || (host.is_alone && host.shell.call(&["has_no_mtu", &links.nic]).is_ok())
}

/// Whether all members have jumbo frames, and the NICs of all new hosts are ours to configure.
fn may_try_jumbo(hosts: &[(&Host, &Links)]) -> bool {
    let is_ours = |host: &Host, links: &Links| links.is_unset || host.shell.call(&["configures", &links.nic]).is_ok();
    let allows_jumbo = |host, links: &Links| {
        if has_no_mtu_yet(host, links) { links.mtu >= 1500 && is_ours(host, links) } else { links.mtu == 9000 }
    };
    hosts.len() > 1 && hosts.iter().all(|(host, links)| allows_jumbo(host, links))
}

/// Connects to the daemons, because a firewall that rejects looks like a port without a daemon until then.
pub fn after_joining(plan: &mut Plan, hosts: &[(&Host, &Links)]) {
    let xen = || hosts.iter().filter(|(host, _)| !host.is_witness);
    for (host, _) in xen() {
        let others = xen().filter(|(other, _)| other.id != host.id && (host.is_fresh() || other.is_fresh()));
        let addresses: Vec<String> = others.map(|(_, links)| links.address.ip.to_string()).collect();
        if !addresses.is_empty() {
            plan.step(host, "try the port for migrations", &["try_receivers", &addresses.join(" ")]);
        }
    }
}

/// Gives the new hosts `aoe-boot --guard`. If a bridge of any host is on the storage network, that joins the guests' network
/// to it. Then every host needs the guard's rules for the storage.
pub fn guard(plan: &mut Plan, hosts: &[(&Host, &Links)]) -> Result<()> {
    let xen = || hosts.iter().filter(|(host, _)| !host.is_witness);
    let mut is_shared = false;
    for (host, links) in xen() {
        let nics = host.facts.exports().next().map_or(links.nic.as_str(), |(_, nics)| nics);
        let bridges = host.shell.call(&["bridges_beside", nics]).with_context(|| host.name.clone())?;
        require!(
            host.facts.has_conf || nics != "xenbr0" || !bridges.is_empty(),
            "{}: xenbr0 is no Linux bridge, so its guests cannot be kept off the storage network: name another NIC",
            host.name
        );
        let guards_storage = host.facts.has_guard && !host.facts.is_storage_apart;
        if guards_storage || !bridges.is_empty() {
            is_shared = true;
        }
    }

    // The guests of a member without the guard will come to the new hosts too.
    let is_unguarded = xen().any(|(host, _)| host.facts.has_conf && !host.facts.has_guard);
    for (host, _) in xen().filter(|(host, _)| !host.facts.has_guard || (is_shared && host.facts.is_storage_apart)) {
        let Host { name, facts, .. } = host;
        let may_stay_unguarded = !is_shared && (is_unguarded || !facts.can_guard);
        // A member's guests may use AoE on purpose, or route for a node.
        if facts.has_conf || may_stay_unguarded {
            let (danger, line) =
                if is_shared { ("reach all disks", "") } else { ("take a node's address", "storage apart") };
            plan.notes.push(format!(
                "Guests on {name} can {danger}: see --guard in aoe-boot(8), first of all if a guest routes for a node. \
                 There: apt-get install nftables; echo {line} >/etc/cluster/aoe-guard; systemctl enable --now aoe-guard"
            ));
        } else if is_shared {
            require!(
                facts.can_guard,
                "{name}: guests share the storage network, and need a packet filter: apt-get install nftables"
            );
            plan.step(host, "keep guests away from the disks, with aoe-guard.service", &["start_guard"]);
        } else {
            plan.step(
                host,
                "keep guests from taking a node's address, with aoe-guard.service",
                &["start_guard", "storage apart"],
            );
        }
    }
    Ok(())
}

/// Says which of the named hosts lose all other nodes with one cable or one switch.
pub fn note_single_links(plan: &mut Plan, hosts: &[(&Host, &Links)]) {
    for (host, links) in hosts.iter().filter(|(host, _)| hosts.len() > 1 && (host.is_named || host.is_alone)) {
        let name = &host.name;
        let has_second = |nic: &&Nic| nic.addresses().any(|address| Some(address.ip) == links.second);
        match host.facts.nics.iter().find(has_second) {
            None => {
                plan.notes
                    .push(format!("{name} has only one link to the other nodes: see altname in cluster.conf(5)."));
            }
            Some(second) if host.shell.call(&["share_a_card", &links.nic, &second.ifname]).is_ok() => {
                plan.notes.push(format!("Both links of {name} use the same NICs, so they fail together."));
            }
            Some(_) => {}
        }
    }
}
