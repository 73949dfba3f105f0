//! Decides what a new or reinstalled machine may keep of the old one: its data disks, and its fence devices. A disk must be
//! the old node's own, and a fence device must still switch the right machine.

use std::collections::BTreeSet;

use anyhow::Result;
use cluster_conf::fence::is_manual_agent;
use cluster_conf::{ClusterNode, Device};
use fence::Agents;
use nines_proto::records::machine::{Machine, lasting};

use super::records::Records;
use crate::survey::Survey;
use crate::{fencing, require};

/// The usual reason why a machine does not get the old fence devices.
pub const OTHER_MACHINE: &str = "they may switch another machine";

/// For `add`: accepts the named disks with the cluster's data, if no node has them and nobody serves them.
pub fn adopt(survey: &mut Survey) -> Result<()> {
    let records = Records::read(survey.conf.as_ref())?;
    for host in &survey.hosts {
        for disk in host.disks.iter().filter(|disk| disk.is_kept()) {
            let member = if host.is_new { None } else { Some(host.name.as_str()) };
            let owner = records.host_of(&disk.id).or(member);
            let node = owner.filter(|owner| records.state_of(owner).is_some());
            require!(
                node.is_none() && survey.pvs.iter().any(|pv| pv.id == disk.id && pv.is_missing()),
                "{}: has a disk with this cluster's data. To go on with that disk: cluster-setup replace --write {} {}",
                host.name,
                node.unwrap_or("OLD"),
                host.as_named()
            );
        }
    }
    keep_addresses(survey, &records);
    Ok(())
}

/// For `replace`: accepts the named disks that the node `old` has had.
pub fn disks(survey: &mut Survey, old: &str, records: &Records) -> Result<()> {
    let name = &survey.named().name;
    for disk in survey.named().disks.iter().filter(|disk| disk.is_kept()) {
        let path = &disk.path;
        let owner = records.host_of(&disk.id).unwrap_or(old);
        require!(owner == old, "{name}: {path}: is a disk of {owner}, with its copies: name a blank disk");
        require!(
            name == old,
            "{name}: {path}: has the copies of {old}, so this machine needs that name. Type on {name}: hostnamectl \
             hostname {old}"
        );
    }
    keep_addresses(survey, records);
    Ok(())
}

/// Notes the former AoE address of each kept disk, because the cluster's records know the copies on a disk by that address.
fn keep_addresses(Survey { hosts, pvs, .. }: &mut Survey, records: &Records) {
    for disk in hosts.iter_mut().flat_map(|host| &mut host.disks).filter(|disk| disk.is_kept()) {
        let mut volumes = pvs.iter().filter(|pv| pv.id == disk.id).flat_map(|pv| &pv.volumes);
        disk.former_address = volumes.find_map(|volume| records.address_of(volume)).cloned();
    }
}

/// Why the named machine must not have the fence devices of `old`. `None`: it may, or there are none. A device that
/// switches another machine would report success while this one runs.
pub fn why_no_devices(survey: &Survey, old: &ClusterNode, records: &Records) -> Result<Option<String>> {
    let new = survey.named();
    let mut devices = old.all_methods().flat_map(|method| &method.devices).chain(&old.unfence).peekable();
    if devices.peek().is_none() {
        return Ok(None);
    }
    if new.name != old.name {
        return Ok(Some(OTHER_MACHINE.into()));
    }
    let present_macs = new.shell.call(&["macs"])?;
    if !has_same_nics(&records.macs_of(&old.name), &present_macs) {
        return Ok(Some(OTHER_MACHINE.into()));
    }
    // A switch's port stays off until the node has unfenced itself.
    let can_report_power = |device: &&Device| {
        !is_manual_agent(&device.agent)
            && old.unfence.iter().all(|it| it.name != device.name)
            && Agents::from_env().metadata(&device.agent).ok().is_none_or(|it| it.offers("status"))
    };
    for device in devices.filter(can_report_power) {
        if let Err(error) = fencing::check_power(survey, device, &old.name) {
            return Ok(Some(format!("{}: {error:#}", device.name)));
        }
    }
    Ok(None)
}

/// Whether the named machine, which has the name of `node` but has never joined, must count as new for its fence devices.
pub fn is_another_machine(survey: &Survey, node: &ClusterNode, records: &Records) -> Result<bool> {
    let Some(why) = why_no_devices(survey, node, records)? else { return Ok(false) };
    require!(
        !survey.named().facts.has_conf,
        "{0}: has a copy of cluster.conf, but cannot keep the fence devices of {0} ({why}). Type on that machine: \
         systemctl stop fivenines.target; rm -f /etc/cluster/cluster.* /etc/cluster/exports",
        node.name
    );
    Ok(true)
}

/// The node whose system has moved to the named machine, if it has brought fence devices of the former one.
pub fn moved_with_devices(survey: &Survey, name: &str, records: &Records) -> Result<Option<ClusterNode>> {
    let host = survey.named();
    let node = survey.conf.as_ref().and_then(|conf| conf.find(name).ok());
    let Some(node) = node else { return Ok(None) };
    let has_same_system = node.name == host.name && !host.is_new && host.facts.has_log;
    if !has_same_system {
        return Ok(None);
    }
    let has_device =
        node.all_methods().flat_map(|method| &method.devices).any(|device| !is_manual_agent(&device.agent));
    if !has_device {
        return Ok(None);
    }
    // Once the node has joined from the new machine, its report has the new NICs. Its keeper has noted the move then.
    let reported = Machine { cards: records.macs_of(name), ..Machine::default() };
    let present = host.shell.call(&["macs"])?.lines().map(str::to_owned).collect();
    let doubted = records.doubted_methods(name);
    let is_doubted =
        node.all_methods().any(|method| !node.is_proven(method) && doubted.contains(&method.fingerprint()));
    Ok((is_doubted || reported.differs_from(&present)).then(|| node.clone()))
}

/// Whether the machine has all the former NICs. One NIC proves nothing, because it may have moved with the disk.
fn has_same_nics(former: &BTreeSet<String>, present: &str) -> bool {
    !former.is_empty() && lasting(former).iter().all(|mac| present.lines().any(|it| it == mac))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_is_the_same_only_with_all_its_nics() {
        for (former, present, wanted) in [
            ("00aa 3cbb 9ecc", "3cbb\n00aa\n9edd", true),
            ("00aa 3cbb 9ecc", "3cbb\n00ab\n9ecc", false),
            ("52aa 52bb", "52aa\n52bb", true),
            ("52aa 52bb", "52aa", false),
            ("", "00aa", false),
        ] {
            let former = former.split_whitespace().map(String::from).collect();
            assert_eq!(has_same_nics(&former, present), wanted, "{former:?} {present}");
        }
    }
}
