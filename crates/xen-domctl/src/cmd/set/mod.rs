//! `xen-domctl set`: changes an enrolled domain for good, and the running domain too where Xen can.
//!
//! At every moment the enrolled file has all devices that the guest may use, because a failover starts from that file.
//! So additions are enrolled before the guest gets them, and removals after the guest has given them up.

pub mod edit;
mod new_disk;
pub mod nic;

use std::io::{IsTerminal, Write, stderr, stdin};
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use nines_cli::{Exit, No, log};
use nines_proto::records::Access;
use serde_json::json;
use xen_host::domain::{Domain, SYSTEM};
use xen_host::notes::{self, RunDir};

use super::enroll::{Source, enroll_text, warn_if_unprotected};
use super::{block, network, sizes};
use crate::backup::lock::{call_off, call_off_if};
use crate::cluster::Cluster;
use crate::cluster::registry::new_uuid;
use crate::context::Context;
use crate::definition::{Definition, log_pending_changes, running_here};
use crate::enrolled::differences::{has_parts, parts};
use crate::enrolled::protect::keep_disk;
use crate::remote::client::own_words;
use crate::volume::uses;
use edit::{Changes, without_disks};

pub fn set(context: &Context, changes: &Changes) -> anyhow::Result<Exit> {
    match &changes.new_disk {
        Some(disk) => new_disk::add(context, changes, disk),
        None => change(context, changes),
    }
}

/// On a terminal, refuses a `memory=` without a unit that would more than halve the guest's memory. A person who types
/// `memory=64` for a guest of 32 GiB has left out the unit.
pub fn refuse_missing_unit(context: &Context, changes: &Changes) -> anyhow::Result<()> {
    let bare = own_words().iter().rev().find_map(|word| word.strip_prefix("memory=")?.parse::<u64>().ok());
    let Some(new) = bare else { return Ok(()) };
    if !stdin().is_terminal() || !stderr().is_terminal() {
        return Ok(());
    }
    let name = &changes.domain;
    let old = context.cluster()?.last_seen_enrolment(name)?.map_or(0, |enrolled| enrolled.value.memory);
    anyhow::ensure!(
        new >= old / 2,
        No(format!(
            "{name}: not changed: {new} MiB is less than half of its {old} MiB; add a unit: memory={new}m or memory={new}g"
        ))
    );
    Ok(())
}

fn change(context: &Context, changes: &Changes) -> anyhow::Result<Exit> {
    let name = &changes.domain;
    let mut cluster = context.cluster()?;
    cluster.catch_up()?;
    let before = enrolled(&mut cluster, name)?;
    let random = new_uuid()?;
    let mut nic_numbers = 0..;
    let added = changes.with_additions(&before.text, || new_mac(&random, nic_numbers.next().unwrap_or(0)));
    let added = added.map_err(|error| No(format!("{name}: not changed: {error}")))?;
    let domain = notes::parse(added.as_bytes(), &before.path, Path::exists)?;
    if changes.sets("bridge") || changes.sets("vlan") {
        if let Some(missing) = crate::nics::prepare_named(name, &domain.vifs())? {
            return Err(No(missing).into());
        }
    } else if let Some(missing) = crate::nics::prepare_named(name, &changes.add_vif)? {
        log(format_args!("{missing}"));
    }
    // A key that xl does not know is far more likely a typo than a key of a later Xen.
    if let Some(key) = domain.unknown_keys.iter().find(|key| !before.domain.unknown_keys.contains(key)) {
        return Err(No(format!("{name}: not changed: xl 4.20 does not know `{key}'; see xen-domain.cfg(5)")).into());
    }

    // `added` is the file with the additions only, and `whole` has the removals too.
    let whole = changes.with_removals(&added)?;
    let is_own = |vdev: &&String| before.domain.disks.iter().any(|it| it.vdev == **vdev && it.access == Access::Write);
    keep_disk(name, before.enrolment.as_ref(), &changes.rules, changes.remove_disk.iter().find(is_own))?;
    let situation = cluster.situation()?;
    let host = situation.held.get(name).map(|holder| &holder.node);
    if let Some(host) = host.filter(|host| whole != added && **host != situation.node && situation.is_member(host)) {
        return Err(
            No(format!("{name}: not changed: only {host} can take a device away from the running guest")).into()
        );
    }

    let enroll =
        |from: &str, text: &str| enroll_text(context, &before.path, text, &changes.rules, Source::Set { from });
    let has_only_switched = if whole == before.text { cluster.switch_protection(name, &changes.rules)? } else { false };
    let mut changed = if has_only_switched { true } else { enroll(&before.text, &added)? };

    // A start that is under way may have read the former file. Its note counts when it has ended.
    cluster.catch_up()?;
    // The backup of a stopped domain has the guard too.
    if cluster.holder(name)?.is_none() {
        call_off_if(context, "set", |domain, holder| domain == name && holder.node == situation.node);
    }
    // Wait until no other command is at work on the domain.
    drop(context.guard(name)?);
    if let Some(running) = running_here(&mut cluster, name)? {
        let wanted = enrolled(&mut cluster, name)?.as_started(context)?;
        let applied = apply(context, changes, &wanted, &running);
        if applied.is_err() {
            crate::history::record_failed_command(context, name);
            // A new disk that could not be attached might keep the domain from starting after a failover.
            let now = running_here(&mut cluster, name)?.unwrap_or(running);
            let is_new = |vdev: &String| now.disks.iter().chain(&before.domain.disks).all(|disk| disk.vdev != *vdev);
            let failed: Vec<_> = changes.add_disk.iter().map(|(_, disk)| disk.vdev.clone()).filter(is_new).collect();
            enroll(&added, &without_disks(&added, &failed)?)?;
        }
        changed |= applied.with_context(|| format!("{name}: the change is not complete"))?;
    }
    if whole != added {
        changed |= enroll(&added, &whole)?;
    }

    warn_if_unprotected(&mut cluster, name);
    if changed {
        crate::history::record_command(context, name);
    }
    let pending = log_pending_changes(context, name)?;
    if let (None, Some(holder)) = (&pending, cluster.holder(name)?) {
        log(format_args!("{name}: the change applies only at its next start; the domain is on {}", holder.node));
    }
    if changes.json {
        writeln!(nines_cli::stdout(), "{}", json!({ "name": name, "changed": changed, "differences": pending }))?;
    }
    Ok(Exit::Ok)
}

/// Deactivates the volumes of the new disks on this host, where `lvcreate` leaves them active. Otherwise the domain's
/// host could not have them.
pub fn hand_over(context: &Context, changes: &Changes) -> anyhow::Result<()> {
    if changes.add_disk.is_empty() {
        return Ok(());
    }
    let disks = changes.add_disk.iter().map(|(_, disk)| disk.clone()).filter(|disk| disk.access == Access::Write);
    let new = Domain { disks: disks.collect(), ..enrolled(&mut context.cluster()?, &changes.domain)?.domain };
    let active: Vec<_> = context.vg_tool.volume_disks(&new)?.into_iter().filter(|disk| disk.lv.active).collect();
    context.vg_tool.deactivate(&RunDir::open()?, &new.name, &uses(&new, &active), Duration::ZERO)
}

fn enrolled(cluster: &mut Cluster, name: &str) -> anyhow::Result<Definition> {
    let definition = Definition::find(cluster, name)?.filter(|definition| definition.enrolment.is_some());
    definition.ok_or_else(|| No(format!("{name}: is not enrolled: edit its file, or see xen-domctl enroll")).into())
}

/// A locally administered Ethernet address, with four random bytes from the start of `uuid`.
fn new_mac(uuid: &str, nic: u8) -> String {
    let bytes: Vec<_> = (0..4).filter_map(|at| uuid.get(2 * at..2 * at + 2)).collect();
    format!("aa:{}:{nic:02x}", bytes.join(":"))
}

/// Gives the running domain what the command line names, as far as it lacks that. Returns whether it lacked anything.
fn apply(context: &Context, changes: &Changes, wanted: &Domain, running: &Domain) -> anyhow::Result<bool> {
    let name = &wanted.name;
    let mut changed = false;
    let has_disk = |vdev: &str| running.disks.iter().any(|disk| disk.vdev == vdev);
    for vdev in changes.remove_disk.iter().filter(|vdev| has_disk(vdev)) {
        call_off(context, "set", name);
        let force = false;
        block::detach(context, name, vdev, force)?;
        changed = true;
    }
    // The last NIC goes first, so that the places of the others in the note stay the same.
    for (at, _) in running.vifs().iter().enumerate().rev().filter(|(_, vif)| changes.removes(vif)) {
        network::detach_noted(context, name, at)?;
        changed = true;
    }

    if let Some(size) = within_limit(changes, wanted, running, "memory", "maxmem") {
        sizes::mem_set(context, name, size)?;
        changed = true;
    }
    if let Some(vcpus) = within_limit(changes, wanted, running, "vcpus", "maxvcpus") {
        let ignore_host = false;
        sizes::vcpu_set(context, name, vcpus, ignore_host)?;
        changed = true;
    }
    if changes.sets(SYSTEM) && wanted.get(SYSTEM) != running.get(SYSTEM) {
        let mut running = context.running(name)?;
        running.domain.set_system_of(wanted);
        running.write_note()?;
        changed = true;
    }

    for (typed, _) in changes.add_disk.iter().filter(|(_, disk)| !has_disk(&disk.vdev)) {
        block::attach(context, name, std::slice::from_ref(typed))?;
        changed = true;
    }
    let is_named = |vif: &String| changes.add_vif.iter().any(|new| has_parts(vif, new)) && !changes.removes(vif);
    for vif in wanted.vifs().iter().filter(|vif| is_named(vif)) {
        if !running.vifs().iter().any(|nic| has_parts(nic, vif)) {
            network::attach(context, name, &parts(vif).collect::<Vec<_>>())?;
            changed = true;
        }
    }
    Ok(changed)
}

/// The new memory or number of CPUs, if it differs and the domain was built with room for it.
fn within_limit(changes: &Changes, wanted: &Domain, running: &Domain, key: &str, limit: &str) -> Option<u32> {
    let new = wanted.number(key)?;
    let now = running.number(key)?;
    let most = running.number(limit).unwrap_or(now);
    if !changes.sets(key) || new == now || new > most {
        return None;
    }
    new.try_into().ok()
}
