//! `cluster-setup create --vg`: turns this host's existing volume group into the cluster's group, in place and with its volumes.
//!
//! One write of the metadata makes the change. Before it, lvm2 and xl can start the guests, and after it the cluster can.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use serde::Deserialize;

use crate::facts::{Disk, Volume};
use crate::plan::Plan;
use crate::require;
use crate::storage::{Export, Exports};
use crate::survey::{Survey, ask};

/// The group, as the shell function `group_facts` reports it.
#[derive(Deserialize)]
struct Group {
    /// The real paths of its disks, or `[unknown]`.
    disks: Vec<String>,
    free_extents: u64,
    volumes: Vec<Volume>,
    /// A sentence for each use of a volume by the host itself, and for each part or setting that vg-tool cannot work with.
    uses: Vec<String>,
    /// It holds the host's root file system.
    has_root: bool,
}

/// The name of the group that is still to be taken over, if there is one.
fn local_group(survey: &Survey) -> Option<&str> {
    survey.disks_of_own_group().find(|disk| disk.is_local).map(|disk| disk.group.as_str())
}

/// Refuses a group that cannot be taken over. Notes what the administrator must do first, and which volumes will get no mirror.
pub fn check(plan: &mut Plan, survey: &Survey) -> Result<()> {
    let Some(name) = local_group(survey) else { return Ok(()) };
    let host = survey.local();
    let group: Group = ask(&host.shell, &["group_facts", name]).with_context(|| host.name.clone())?;
    require!(
        !group.has_root,
        "{name} holds the root file system of {}, which would need a quorum to boot: name a new logical volume \
         of it as the disk, without --vg; see \"Move in\" in fivenines-guide(7)",
        host.name
    );
    require!(
        group.disks.iter().all(|path| path.starts_with('/')),
        "a disk of the volume group {name} is missing: see pvs"
    );
    let is_named = |path: &String| host.disks.iter().any(|disk| disk.path == *path);
    require!(group.disks.iter().all(is_named), "name all disks of {name}: {}:{}", host.name, group.disks.join(","));

    plan.obstacles.extend(group.uses);
    let mut seen = BTreeSet::new();
    let mut linear = 0;
    for volume in &group.volumes {
        let Volume { lv_full_name, segtype, .. } = volume;
        // A volume is listed once for each of its segments.
        let is_first = seen.insert((lv_full_name, segtype));
        if !is_first || segtype == "thin-pool" {
            continue;
        }
        match volume.why_no_mirror() {
            Some(why) => plan.notes.push(format!("{lv_full_name} will get no mirror, because it {why}.")),
            None => linear += 1,
        }
    }
    if group.free_extents < linear && host.disks.iter().all(|disk| disk.is_local) {
        plan.notes.push(format!(
            "Mirrors for all volumes need {linear} free extents on {}, and {name} has {}: shrink a volume, or add a disk.",
            host.name, group.free_extents
        ));
    }
    Ok(())
}

/// The steps after this host has become a member. `held_back` are the exports of the group's disks.
pub fn plan(plan: &mut Plan, survey: &Survey, held_back: &[Export], exports: &Exports) {
    let host = survey.local();
    if let Some(name) = local_group(survey) {
        plan.step(host, format!("deactivate the volumes of {name}, and make it clustered"), &["take_over", name]);
    }
    for export in held_back {
        export.plan(plan, host);
    }

    // An interrupted run may have got as far as the group or the exports.
    let is_served = |disk: &Disk| !disk.address.is_empty() && host.shell.call(&["is_served", &disk.address]).is_ok();
    if survey.disks_of_own_group().all(is_served) {
        return;
    }
    let own = exports.iter().filter(|(_, owner)| **owner == host.name);
    let addresses = own.map(|(address, _)| address.as_str()).collect::<Vec<_>>().join(" ");
    plan.step(host, format!("serve {addresses}"), &["serve", &addresses]);
    let copies = if survey.xen_hosts().count() > 1 { " --copies 2" } else { "" };
    plan.notes
        .push(format!("To start the guests that {} has had: xen-domctl enroll{copies} /etc/xen/*.cfg", host.name));
}
