//! Plans the protocol over which the hosts share their disks, AoE or NVMe/TCP. It sets that up on new hosts, and converts a
//! running cluster from one to the other.

use anyhow::{Context, Result};

use crate::args::Transport;
use crate::network::{self, Links};
use crate::plan::Plan;
use crate::require;
use crate::survey::{Host, Survey};

/// The transport of `create` and `add`. `wanted` is the one of the command line. A cluster that exists keeps its own.
pub fn choose(survey: &Survey, wanted: Option<Transport>) -> Result<Transport> {
    let present = survey.local().facts.transport();
    if survey.conf.is_none() {
        return Ok(wanted.unwrap_or(Transport::Nvme));
    }
    require!(wanted.is_none_or(|it| it == present), "the cluster uses {present}: see `cluster-setup transport'");
    for Host { name, facts, .. } in survey.xen_hosts().filter(|host| host.facts.has_conf) {
        let is_settled = facts.transport() == present && !facts.is_converting;
        require!(is_settled, "{name}: its transport is being changed: finish `cluster-setup transport' first");
    }
    Ok(present)
}

/// Prepares the hosts that have no cluster.conf yet, and checks that the transport suits the new disks.
pub fn prepare(plan: &mut Plan, hosts: &[(&Host, &Links)], transport: Transport) -> Result<()> {
    let mut sizes = hosts.iter().flat_map(|(host, _)| &host.disks).map(|disk| disk.sector);
    let are_alike = sizes.next().is_none_or(|first| sizes.all(|size| size == first));
    for (host, links) in hosts.iter().filter(|(host, _)| !host.is_witness) {
        for disk in host.disks.iter().filter(|disk| disk.sector != 512) {
            let name = &host.name;
            let path = &disk.path;
            let remedy = &disk.how_to_format;
            require!(transport == Transport::Nvme, "{name}: {path}: AoE needs sectors of 512 bytes. {remedy}");
            require!(
                are_alike,
                "{name}: {path}: its large sectors need a volume group of their own: add it with --vg. {remedy}"
            );
        }
        match transport {
            // The MTU is settled when there is a second host.
            Transport::Aoe if hosts.len() == 1 && !host.facts.connects_nvme() => {}
            Transport::Aoe if host.is_alone => {
                plan.step(host, "suit AoE's window to the MTU", &["choose_aoe", &links.nic]);
            }
            _ if host.facts.has_conf => {}
            Transport::Aoe => plan.step(host, "suit AoE's window to the MTU", &["choose_aoe", &links.nic]),
            Transport::Nvme => {
                host.shell.call(&["may_use_nvme"]).with_context(|| host.name.clone())?;
                plan.step(host, "write nvme into /etc/cluster/transport", &["choose", "nvme"]);
            }
        }
    }
    Ok(())
}

/// `cluster-setup transport`. Meanwhile each host uses disks both ways, and exports its own in one way.
pub fn convert(survey: &Survey, wanted: Transport) -> Result<Plan> {
    let links = network::links(survey, None)?;
    let hosts: Vec<_> = survey.hosts.iter().zip(&links).filter(|(host, _)| !host.is_witness).collect();
    let mut due: Vec<_> =
        survey.xen_hosts().filter(|it| it.facts.transport() != wanted || it.facts.is_converting).collect();
    // An interrupted run has left that host in maintenance.
    due.sort_by_key(|host| !host.facts.is_converting);
    let mut plan = Plan::default();
    if wanted == Transport::Nvme && !due.is_empty() {
        begin_nvme(&mut plan, survey, &hosts)?;
    }
    for host in due {
        let own = host.facts.exports().map(|(address, _)| address).collect::<Vec<_>>().join(" ");
        let others = || survey.xen_hosts().filter(|other| other.id != host.id);
        host.shell.call(&["may_convert", &host.name, &wanted.to_string()]).with_context(|| host.name.clone())?;
        for other in others() {
            other.shell.call(&["may_lose", &own]).with_context(|| other.name.clone())?;
        }

        plan.step(
            host,
            "begin a maintenance once all copies are in sync, and wait until it is empty",
            &["vacate", &host.name],
        );
        plan.step(host, format!("close and drain {own}"), &["close_exports"]);
        for other in others() {
            plan.step(other, format!("wait until {own} is gone"), &["await_loss", &own]);
        }
        plan.step(host, format!("export {own} over {wanted}"), &["open_exports", &wanted.to_string(), &own]);
        for other in others() {
            plan.step(other, format!("wait until it sees {own}"), &["await_disks", "", &own]);
        }
        plan.step(host, "end the maintenance, and wait until all copies are in sync", &["come_back", &host.name]);
    }
    for (host, links) in hosts.iter().filter(|(host, _)| wanted == Transport::Aoe && host.facts.connects_nvme()) {
        plan.step(host, "stop nvme-disks", &["choose_aoe", &links.nic]);
    }
    Ok(plan)
}

fn begin_nvme(plan: &mut Plan, survey: &Survey, hosts: &[(&Host, &Links)]) -> Result<()> {
    let mut devices =
        survey.conf.iter().flat_map(|it| &it.nodes).flat_map(|it| it.all_methods()).flat_map(|it| &it.devices);
    require!(
        !devices.any(|device| device.agent.ends_with("fence_aoemask")),
        "fence_aoemask fences only AoE: give the nodes other fence devices first"
    );
    for (host, Links { nic, address, .. }) in hosts {
        let name = &host.name;
        host.shell.call(&["may_use_nvme"]).with_context(|| name.clone())?;
        require!(
            host.facts.exports().all(|(_, nics)| nics == nic),
            "{name}: NVMe/TCP would use only {nic}, which has the node's address: export on that NIC alone; \
             to use several NICs, bond them"
        );
        let others = hosts.iter().filter(|(other, _)| other.id != host.id);
        let ways: Vec<_> = others.map(|(_, theirs)| format!("{} {} - - nvme", address.ip, theirs.address.ip)).collect();
        let call: Vec<_> = ["try_ways"].into_iter().chain(ways.iter().map(String::as_str)).collect();
        plan.step(host, "try the ports of NVMe/TCP", &call);
    }
    for (host, _) in hosts {
        plan.step(host, "start nvme-disks", &["start_nvme"]);
    }
    Ok(())
}
