//! Plans the steps by which hosts and disks join the cluster: `create`, `add`, and the first half of `replace`. A step is
//! left out if the hosts show that it has been done.
//!
//! The order makes an interruption harmless: all hosts have their addresses, names and key before any cluster.conf names a
//! new node, and this host has a cluster.conf before any other.

use std::net::{IpAddr, Ipv4Addr};

use anyhow::{Context, Result};
use cluster_conf::Conf;
use nines_cli::No;

use crate::args::{Hosts, Transport};
use crate::network::{self, Links};
use crate::plan::Plan;
use crate::survey::{Host, Survey};
use crate::xml::{WATCHDOG, Xml};
use crate::{etc_hosts, fencing, guests, routes, settings, storage, take_over, transport, trials};

/// The cluster's port, unless cluster.conf names another.
const PORT: u16 = 5405;
/// The units that a witness with all four packages must not run.
const HOST_UNITS: [&str; 6] =
    ["node-drain", "xen-receive", "vg-keeper", "xen-scrub.timer", "domu-backup.timer", "xen-keeper"];

pub fn plan(survey: &Survey, args: &Hosts, transport: Option<Transport>) -> Result<Plan> {
    let (mut plan, conf) = steps(survey, args, transport)?;
    conclude(&mut plan, survey, &conf);
    Ok(plan)
}

/// The notes with which the command ends, for the configuration that the cluster has then.
pub fn conclude(plan: &mut Plan, survey: &Survey, conf: &Conf) {
    plan.notes.extend(fencing::verdict(conf));
    plan.notes.extend(settings::advice(survey));
}

/// Returns the plan without its closing notes, and the configuration that the cluster has after it.
pub fn steps(survey: &Survey, args: &Hosts, transport: Option<Transport>) -> Result<(Plan, Conf)> {
    let transport = transport::choose(survey, transport)?;
    let links = network::links(survey, args.network.as_deref())?;
    let hosts: Vec<(&Host, &Links)> = survey.hosts.iter().zip(&links).collect();
    let adds_watchdog = !args.no_watchdog && fencing::lacks_watchdog(survey);
    let has_watchdog = survey.conf.iter().flat_map(|conf| &conf.watchdog).any(|watchdog| watchdog.device == WATCHDOG);
    let mut plan = Plan::default();
    plan.busy_host = survey.hosts[1..].iter().find(|host| host.facts.is_busy).map(|host| host.name.clone());

    for host in survey.hosts.iter().filter(|host| host.is_named && host.facts.guests > 0) {
        if !host.facts.has_conf || host.disks.iter().any(|disk| disk.is_local) {
            let name = &host.name;
            plan.obstacles
                .push(format!("{name} runs guests that no cluster lock protects. Type there: xl shutdown -a -w."));
        }
    }

    take_over::check(&mut plan, survey)?;
    guests::name_unprotected(&mut plan, survey)?;

    let port = survey.conf.as_ref().map_or(PORT, |conf| conf.port);
    connect(&mut plan, &hosts, port, transport)?;
    let is_without_watchdog = args.no_watchdog && !has_watchdog;
    routes::plan(&mut plan, &hosts, is_without_watchdog);
    // After the trials, because ssh follows the names.
    share_names(&mut plan, survey, &hosts);
    transport::prepare(&mut plan, &hosts, transport)?;
    trials::guard(&mut plan, &hosts)?;
    routes::follow_with_names(&mut plan, &hosts);
    share_key(&mut plan, survey);

    for host in survey.hosts.iter().filter(|host| host.is_named) {
        prepare(&mut plan, host);
    }
    for host in survey.xen_hosts().filter(|host| (adds_watchdog || has_watchdog) && !host.facts.has_watchdog) {
        plan.step(host, format!("load Xen's watchdog as {WATCHDOG}, now and at each boot"), &["load_watchdog"]);
    }

    let (mut exports, held_back) = storage::export(&mut plan, &hosts, args.network.as_deref())?;
    exports.retain(|address, _| !survey.is_dead(address) && !survey.dropped.contains(address));
    for address in &survey.dropped {
        plan.drop_export(survey.named(), address);
    }

    let mut conf = start(&mut plan, survey, &hosts)?;
    // Only when the third vote counts: with two, the watchdog would reset the survivor of a failure too.
    fencing::plan_watchdog(&mut plan, survey, &links, &mut conf, adds_watchdog)?;
    take_over::plan(&mut plan, survey, &held_back, &exports);
    trials::after_joining(&mut plan, &hosts);
    storage::fill_group(&mut plan, survey, &exports, args.vg.as_deref())?;
    settings::plan(&mut plan, survey);

    trials::note_single_links(&mut plan, &hosts);
    for host in survey.hosts.iter().filter(|host| host.is_witness && host.is_new) {
        plan.notes.push(format!("Root on the witness {} is root on all hosts: guard it as you guard them.", host.name));
    }
    for (host, links) in hosts.iter().filter(|(host, links)| host.is_named && links.is_leased) {
        plan.notes.push(format!(
            "{} has {} by DHCP: have the server always give it that address.",
            host.name, links.address.ip
        ));
    }
    Ok((plan, conf))
}

/// Gives the hosts their storage addresses, and tests the network paths between them.
fn connect(plan: &mut Plan, hosts: &[(&Host, &Links)], port: u16, transport: Transport) -> Result<()> {
    for (host, Links { nic, address, .. }) in hosts.iter().filter(|(_, links)| links.is_unset) {
        host.shell.call(&["may_configure", nic]).with_context(|| host.name.clone())?;
        let what = format!("give {nic} the address {address}, in /etc/network/interfaces.d/fivenines");
        plan.step(host, what, &["set_address", nic, &address.to_string()]);
    }
    trials::before_joining(plan, hosts, port, transport);
    Ok(())
}

/// The addresses of the nodes that are away.
fn absent_nodes(survey: &Survey) -> Vec<(&String, Ipv4Addr)> {
    let nodes = survey.conf.iter().flat_map(|conf| &conf.nodes);
    let away = nodes.filter(|node| survey.skipped.contains(&node.name) && survey.replaced.as_ref() != Some(*node));
    let mut addresses = Vec::new();
    for node in away {
        let Ok([first_link, _]) = node.resolve(0) else { continue };
        if let Some(socket) = first_link.first()
            && let IpAddr::V4(ip) = socket.ip()
        {
            addresses.push((&node.name, ip));
        }
    }
    addresses
}

/// Whether the member `host` does not resolve the name of `other` correctly. Members normally do, perhaps from a name server.
/// But `host` may have been away when `other` joined.
fn has_missed((host, own): (&Host, &Links), (other, theirs): (&Host, &Links)) -> bool {
    if !other.is_named || other.id == host.id {
        return false;
    }
    let mut call = vec!["resolves".to_owned(), other.name.clone(), theirs.address.ip.to_string()];
    if own.is_altnet
        && let Some(second) = theirs.second
    {
        call.push(second.to_string());
    }
    host.shell.call(&call).is_err_and(|error| error.is::<No>())
}

/// Puts the names of the nodes into the /etc/hosts of each host that does not know them.
fn share_names(plan: &mut Plan, survey: &Survey, hosts: &[(&Host, &Links)]) {
    let away = absent_nodes(survey);
    for &(host, own) in hosts {
        let mut unknown = Vec::new();
        for &(other, theirs) in hosts {
            if other.is_new || !host.facts.has_conf || has_missed((host, own), (other, theirs)) {
                // For new nodes, `routes::follow_with_names` puts in the second address later.
                let ip = if host.facts.has_conf && !other.is_new { theirs.toward(own) } else { theirs.address.ip };
                unknown.push((&other.name, ip));
            }
        }
        if !host.facts.has_conf {
            unknown.extend(&away);
        }

        let mut text = host.facts.etc_hosts.clone();
        let mut added = Vec::new();
        for (name, ip) in unknown {
            let new = etc_hosts::with_name(&text, name, ip);
            if new != text {
                added.push(format!("{ip} {name}"));
                text = new;
            }
        }
        if host.facts.cloud_init_may_rewrite_hosts && (!added.is_empty() || !host.facts.has_conf) {
            plan.step(host, "keep cloud-init from rewriting /etc/hosts", &["stop_cloud_init_hosts"]);
        }
        if !added.is_empty() {
            plan.step(host, format!("set in /etc/hosts: {}", added.join(", ")), &["put_hosts", &(text + "\n")]);
        }
    }
}

fn share_key(plan: &mut Plan, survey: &Survey) {
    if survey.local().facts.key.is_empty() {
        plan.step(survey.local(), format!("make {}", survey.key), &["make_key", &survey.key]);
    }
    for host in survey.hosts[1..].iter().filter(|host| host.is_named && host.facts.key.is_empty()) {
        plan.copy_key(host, &survey.key);
    }
}

/// Switches off the units that must not run, checks for a bridge, and sets the memory of domain 0.
fn prepare(plan: &mut Plan, host: &Host) {
    let Host { name, facts, .. } = host;
    if host.is_witness {
        if facts.has_keeper {
            plan.step(host, "switch off the units for guests", &[&["switch_off"], &HOST_UNITS[..]].concat());
        }
        return;
    }
    if facts.nics.iter().all(|nic| nic.ifname != "xenbr0") {
        plan.notes.push(format!("{name} has no bridge xenbr0: make one, or name yours with domu-new --bridge."));
    }
    // When xendomains stops, it saves all guests.
    if facts.has_xendomains && (facts.guests == 0 || !facts.has_conf) {
        plan.step(host, "switch xendomains off", &["switch_off", "xendomains"]);
    }
    if facts.xen("xen_commandline").is_some_and(|line| line.contains("dom0_mem=")) {
        return;
    }
    let total = facts.xen("total_memory").and_then(|total| total.parse().ok()).unwrap_or(4096);
    let size = dom0_mib(total);
    let option = format!("dom0_mem={size}M,max:{size}M");
    if !facts.has_grub {
        plan.notes.push(format!("{name} has no update-grub: give Xen the option {option} yourself, and reboot."));
        return;
    }
    if !facts.grub_has_dom0_mem {
        plan.step(host, format!("give Xen {option}, in /etc/default/grub.d/fivenines.cfg"), &["set_dom0_mem", &option]);
    }
    plan.notes.push(format!("Reboot {name} while the other nodes are up, so that dom0_mem takes effect."));
}

/// The memory for domain 0. More memory means more guests, each with its back ends and perhaps a qemu.
pub fn dom0_mib(total: u64) -> u64 {
    (total / 16).next_multiple_of(256).clamp(2048, 8192).min(total / 2)
}

/// Gives the host its element in cluster.conf: a new one, or that of the node that it replaces at once.
fn add_node(xml: &mut Xml, survey: &Survey, host: &Host, links: &Links) -> Result<()> {
    if let Some(old) = &survey.replaced {
        if survey.drops_devices {
            xml.remove_devices(old)?;
        }
        xml.replace_node(&old.name, &host.name, host.id, links.second)?;
        xml.note_disks(&host.name, &old.name, &survey.old_disks)?;
    } else {
        xml.add_node(&host.name, host.id, host.is_witness, links.second)?;
        if let Some(old) = &survey.leaving {
            xml.set_successor(old, &host.name)?;
            xml.note_disks(&host.name, &old.name, &survey.old_disks)?;
        }
    }
    xml.set_altnet(&host.name, links.is_altnet)
}

/// Makes the hosts members. Returns the configuration that they have then.
fn start(plan: &mut Plan, survey: &Survey, hosts: &[(&Host, &Links)]) -> Result<Conf> {
    let Some(mut conf) = survey.conf.clone() else {
        let mut xml = Xml::new(&survey.cluster);
        for (host, links) in hosts {
            add_node(&mut xml, survey, host, links)?;
        }
        if hosts.len() == 2 && hosts.iter().all(|(host, _)| !host.is_witness) {
            xml.make_pair()?;
        }
        let conf = plan.accept(xml)?;
        start_together(plan, &conf, &survey.hosts.iter().collect::<Vec<_>>());
        return Ok(conf);
    };

    if let Some(node) = &survey.moved {
        let what = format!("{} without its former fence devices", node.name);
        plan.update(survey.local(), &mut conf, &what, |xml| xml.remove_devices(node))?;
    }
    routes::move_members(plan, hosts, &mut conf)?;
    for (host, links) in hosts.iter().filter(|(host, _)| host.is_alone) {
        if conf.nodes[0].altname.is_none()
            && let Some(second) = links.second
        {
            plan.update(host, &mut conf, &format!("the second link of {}", host.name), |xml| {
                xml.set_altname(&host.name, second)
            })?;
        }
    }
    start_together(plan, &conf, &survey.hosts.iter().filter(|host| host.is_named && !host.is_new).collect::<Vec<_>>());

    // One at a time, because a majority of new nodes could form a second cluster.
    for &(host, links) in hosts.iter().filter(|(host, _)| host.is_new) {
        if let Some(old) = &survey.replaced {
            plan.step(
                survey.local(),
                format!("make sure that {} has not come back", old.name),
                &["is_away", &old.name],
            );
        }
        let what = match &survey.replaced {
            Some(old) => format!("{}, in place of the former {},", host.name, old.name),
            None => host.name.clone(),
        };
        plan.update(survey.local(), &mut conf, &what, |xml| add_node(xml, survey, host, links))?;
        start_together(plan, &conf, &[host]);
    }

    // Only now, because with this setting the new host could form a cluster by itself.
    let has_new_host =
        survey.replaced.is_none() && survey.leaving.is_none() && survey.hosts[1..].iter().any(Host::is_fresh);
    let is_pair = conf.nodes.len() == 2 && conf.voters().len() == 2 && conf.nodes.iter().all(|node| !node.witness);
    if has_new_host && is_pair && !conf.two_node && conf.watchdog.is_none() && survey.local().facts.has_joined {
        plan.update(survey.local(), &mut conf, "two_node", Xml::make_pair)?;
    }
    Ok(conf)
}

fn start_together(plan: &mut Plan, conf: &Conf, hosts: &[&Host]) {
    for host in hosts.iter().filter(|host| !host.facts.has_conf) {
        plan.step(host, "write /etc/cluster/cluster.conf", &["put_conf", &conf.text]);
    }
    let has_new_disk = |host: &Host| host.disks.iter().any(|disk| disk.group.is_empty() || disk.is_kept());
    for host in hosts.iter().filter(|host| !host.facts.has_joined || has_new_disk(host)) {
        plan.step(host, "start fivenines.target", &["start_units"]);
    }
    for host in hosts.iter().filter(|host| !host.facts.has_joined) {
        plan.step(host, "wait until it is a member", &["await_vote"]);
    }
}
