//! Plans how new disks become the cluster's storage: each gets an address and a line in its host's /etc/cluster/exports, and
//! is then added to the clustered volume group. An address has the form of AoE, `eSHELF.SLOT`, also with NVMe/TCP.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use nines_cli::No;

use crate::facts::Disk;
use crate::network::Links;
use crate::plan::Plan;
use crate::require;
use crate::survey::{Host, Survey};

/// The host of each AoE address.
pub type Exports = BTreeMap<String, String>;

/// A new line of /etc/cluster/exports.
pub struct Export {
    address: String,
    line: String,
}

impl Export {
    pub fn plan(&self, plan: &mut Plan, host: &Host) {
        let Self { address, line } = self;
        plan.step(host, format!("add to /etc/cluster/exports: {line}"), &["add_export", address, line]);
    }
}

/// Links in /dev/disk that do not depend on the order in which disks are found, the best first.
const STABLE_LINKS: [&str; 7] =
    ["by-id/md-uuid-", "by-id/dm-uuid-", "by-id/wwn-", "by-id/nvme-eui.", "by-id/", "by-partuuid/", "by-path/"];

/// A disk of this size gets a metadata area for at least 2,300 raid1 volumes. LVM's default holds 339, and no area can grow.
const LARGE_DISK: u64 = 16 << 30;

/// What LVM keeps in front of the extents: by default, and with that larger area.
pub const HEAD: u64 = 1 << 20;
pub const LARGE_HEAD: u64 = 8 << 20;

/// LVM's default size of an extent.
const EXTENT: u64 = 4 << 20;
/// md and others keep their signatures in this last part of a disk. No guest may write there, or udev would believe it.
const TAIL: u64 = 1 << 20;

/// The bytes in front of the extents of a new physical volume. They are chosen so that the extents end before [`TAIL`].
fn head(bytes: u64) -> u64 {
    let (usual, other) = if bytes >= LARGE_DISK { (LARGE_HEAD, LARGE_HEAD - TAIL) } else { (HEAD, EXTENT) };
    if bytes.saturating_sub(usual) % EXTENT < TAIL { other } else { usual }
}

/// The best of a disk's links in /dev/disk.
fn stable_name(links: &[String]) -> Option<&String> {
    // The link `lvm-pv-uuid` names what is on the disk, and only while lvm2 is installed.
    let plain = || links.iter().filter(|link| !link.contains([' ', '"', '\\']) && !link.contains("/lvm-pv-uuid-"));
    STABLE_LINKS.iter().find_map(|kind| plain().filter(|link| link.starts_with(&format!("/dev/disk/{kind}"))).min())
}

/// Gives each new disk a line in its host's table: the node's id is the slot, and the shelf is the first free one.
/// The exports of a group that is not clustered yet are returned instead: lvm2 on the other hosts would activate it.
pub fn export(plan: &mut Plan, hosts: &[(&Host, &Links)], network: Option<&str>) -> Result<(Exports, Vec<Export>)> {
    let mut exports = Exports::new();
    let mut held_back = Vec::new();
    for (host, _) in hosts {
        for (address, _) in host.facts.exports() {
            let other = exports.entry(address.clone()).or_insert(host.name.clone());
            require!(
                *other == host.name,
                "{other} and {} both have the disk address {address} in /etc/cluster/exports",
                host.name
            );
        }
    }

    let nics_of = |host: &Host| host.facts.exports().next().map(|(_, nics)| nics.to_owned());
    // A cluster that was made by hand may have AoE on other NICs than its names.
    let (local, local_links) = hosts[0];
    let hand_made = nics_of(local).filter(|nics| *nics != local_links.nic);
    for (host, links) in hosts {
        let usual = hand_made.as_deref().map_or(links.nic.as_str(), |nics| network.unwrap_or(nics));
        // With a new mainboard the NIC may have another name.
        let exists = |nics: &String| nics.split(',').any(|it| host.facts.nics.iter().any(|nic| nic.ifname == it));
        let gone = nics_of(host).filter(|nics| host.is_named && !exists(nics));
        let nics = match nics_of(host) {
            Some(nics) if gone.is_none() => nics,
            _ => usual.to_owned(),
        };
        if let Some(gone) = gone {
            plan.step(host, format!("export on {nics} in place of {gone}"), &["change_card", &gone, &nics]);
        }
        for disk in host.disks.iter().filter(|disk| disk.address.is_empty()) {
            if !disk.outer_group.is_empty() {
                plan.notes.push(format!(
                    "On {}, the guests share their disk with the rest of {}. If the system is there, busy guests slow \
                     the cluster's changes, and one dead disk takes both.",
                    host.name, disk.outer_group
                ));
            }
            let nameless = || {
                No(format!(
                    "{}: {}: has no persistent name in /dev/disk: use a partition of this disk",
                    host.name, disk.path
                ))
            };
            let name = stable_name(&disk.links).ok_or_else(nameless)?;
            let address = address_for(disk, host, hosts, &exports).context("no AoE address is free")?;
            let line = format!("{} {nics} {name}", address.trim_start_matches('e').replace('.', " "));
            exports.insert(address.clone(), host.name.clone());
            let export = Export { address, line };
            if disk.is_local { held_back.push(export) } else { export.plan(plan, host) }
        }
    }
    Ok((exports, held_back))
}

/// The address that the disk has had on `host`, unless another host has it now. Otherwise the first free one.
fn address_for(disk: &Disk, host: &Host, hosts: &[(&Host, &Links)], exports: &Exports) -> Option<String> {
    let noted = host.facts.labels().find(|(_, id)| *id == disk.id).map(|(address, _)| address.to_owned());
    if let Some(former) = noted.or(disk.former_address.clone())
        && exports.get(&former).is_none_or(|owner| *owner == host.name)
    {
        return Some(former);
    }
    // A retired host, or a stranger, may serve an address that no member has.
    let is_known = |Host { facts, .. }: &Host, address: &str| {
        facts.seen.split(' ').chain(facts.labels().map(|(address, _)| address)).any(|it| it == address)
    };
    let is_free = |it: &String| !exports.contains_key(it) && !hosts.iter().any(|(host, _)| is_known(host, it));
    (0..u16::MAX).map(|shelf| format!("e{shelf}.{}", host.id % 255)).find(is_free)
}

/// Puts the disks into the group. Each host adds its own, so that no AoE address can lead to a stranger's disk.
pub fn fill_group(plan: &mut Plan, survey: &Survey, exports: &Exports, wanted: Option<&str>) -> Result<()> {
    let disks = survey.hosts.iter().flat_map(|host| host.disks.iter().map(move |disk| (host, disk)));
    let (new, done): (Vec<_>, Vec<_>) = disks.partition(|(_, disk)| disk.group.is_empty());
    for (host, disk) in done.into_iter().filter(|(host, _)| host.facts.has_joined) {
        require!(
            wanted.is_none_or(|name| name == disk.group),
            "{}: {}: is in the group {}, not in the one that --vg names",
            host.name,
            disk.path,
            disk.group
        );
    }
    if new.is_empty() {
        return Ok(());
    }

    let clustered = survey.local().facts.groups.iter().filter(|group| group.is_clustered());
    let taken = survey.disks_of_own_group().find(|disk| disk.is_local).map(|disk| disk.group.as_str());
    let clustered: Vec<&str> = clustered.map(|group| group.vg_name.as_str()).chain(taken).collect();
    require!(
        wanted.is_some() || clustered.len() < 2,
        "the cluster has several volume groups: choose among {} with --vg",
        clustered.join(", ")
    );
    let name = wanted.or(clustered.first().copied()).unwrap_or("vg");

    for host in survey.xen_hosts() {
        let is_foreign = |is_clustered: bool| !is_clustered || survey.conf.is_none();
        let clashes = host.facts.groups.iter().any(|group| group.vg_name == name && is_foreign(group.is_clustered()));
        let remedy = if clustered.contains(&name) {
            format!("vgrename {name} NEW there, and in its fstab and GRUB if they name it")
        } else {
            "choose another name with --vg, or name that group's disks to have them taken over".into()
        };
        let is_taken = taken.is_some() && host.id == survey.local().id;
        require!(!clashes || is_taken, "{}: has a volume group {name} of its own: {remedy}", host.name);

        let mut own = Vec::new();
        let mut others = Vec::new();
        for (address, owner) in exports {
            if *owner == host.name {
                own.push(address.as_str());
            } else {
                others.push(address.as_str());
            }
        }
        let own = own.join(" ");
        let others = others.join(" ");
        let what = if others.is_empty() { format!("serves {own}") } else { format!("sees {others}") };
        plan.step(host, format!("wait until it {what}"), &["await_disks", &own, &others]);
    }

    for (index, (host, disk)) in new.into_iter().enumerate() {
        let verb = if index == 0 && !clustered.contains(&name) { "vgcreate" } else { "vgextend" };
        let head = if disk.id.is_empty() && !survey.needs_all_room { head(disk.bytes) } else { HEAD };
        let metadata_size = format!("{}k", (head >> 10) - 4);
        let mut call = vec!["vg-tool", verb];
        if head != HEAD {
            call.extend(["--metadatasize", &metadata_size]);
        }
        call.extend([name, &disk.path]);
        plan.step(host, call.join(" "), &call);
    }
    // A host with a past may have a filter in lvm.conf that takes only its own disks.
    if survey.xen_hosts().count() > 1 && (survey.local().is_alone || taken.is_some()) {
        plan.step(survey.local(), format!("wait until it reads all disks of {name}"), &["await_whole", name]);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_extent_reaches_into_the_last_mebibyte() {
        for bytes in [64 << 20, LARGE_DISK].into_iter().flat_map(|size| (size..size + 2 * EXTENT).step_by(4096)) {
            assert!((bytes - head(bytes)) % EXTENT >= TAIL, "{bytes}");
        }
    }

    #[test]
    fn a_name_that_follows_the_disk_beats_one_that_follows_the_socket() {
        let links =
            ["by-diskseq/3", "by-path/pci-1", "by-id/ata-X", "by-id/wwn-0x5"].map(|link| format!("/dev/disk/{link}"));
        assert_eq!(stable_name(&links[..1]), None);
        assert_eq!(stable_name(&["/dev/disk/by-id/lvm-pv-uuid-ReB1AO".into()]), None);
        for last in 1..links.len() {
            assert_eq!(stable_name(&links[..=last]), Some(&links[last]));
        }
    }
}
