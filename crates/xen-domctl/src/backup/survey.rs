//! Collects what the cluster, xl and vg-tool know about a domain's disks, as a [`Survey`], and returns the [`Plan`] of
//! a backup that follows from it.

use std::ops::Range;
use std::path::Path;

use anyhow::Context as _;
use nines_cli::{No, decode};
use nines_proto::records::copies::Entry;
use nines_proto::records::{Volume, keys};
use xen_host::identity::Identity;
use xen_host::monitor;
use xen_host::notes::{Guard, RunDir, read_bounded};

use super::plan::{LV_COLUMNS, Plan, Survey};
use crate::cluster::Cluster;
use crate::context::Context;
use crate::making::hosts::Pv;
use crate::names::file_of;

/// Takes the guard of a stopped domain, so that it cannot start on this host, and makes the plan under that guard. The
/// caller activates the volumes, which keeps the domain from starting on other hosts.
pub fn hold_stopped(context: &Context, name: &str, given: Option<&Path>) -> anyhow::Result<(Guard, Plan)> {
    let guard = RunDir::open()?.guard(name)?;
    let plan = plan(context, name, given)?;
    anyhow::ensure!(!plan.is_running, No(format!("{name}: was stopped, but has just started: try again")));
    match plan.open.first() {
        Some(open) => Err(No(format!("{name}: is stopped, but its volume is in use on this host: {open}")).into()),
        None => Ok((guard, plan)),
    }
}

/// Plans the backup of the domain `name`. `given` is the domain file that the user has named.
pub fn plan(context: &Context, name: &str, given: Option<&Path>) -> anyhow::Result<Plan> {
    let run = RunDir::open()?;
    let mut cluster = context.cluster()?;
    // A possibly stale read lets local volumes be backed up without quorum. The copies are checked later.
    let entry = cluster.last_seen_key(&keys::copies(name))?;
    let entry = entry.as_ref().map(Entry::read).transpose().map_err(anyhow::Error::msg)?;
    let is_running = runs_here(context, &run, &mut cluster, name)?;
    let note = if is_running { run.read(name)? } else { None };
    let survey = Survey {
        name,
        is_running,
        file: domain_file(&run, &mut cluster, name, given)?,
        attached: note.map(|domain| domain.disks).unwrap_or_default(),
        copies: entry.map(|entry| entry.record.copies).unwrap_or_default(),
        volumes: context.vg_tool.report("lvs", LV_COLUMNS)?,
        disks: Pv::all(context)?,
    };
    Ok(survey.plan().map_err(|why| No(format!("{name}: {why}")))?)
}

/// False if the domain is stopped. Refuses a domain that is on another host or is migrating.
fn runs_here(context: &Context, run: &RunDir, cluster: &mut Cluster, name: &str) -> anyhow::Result<bool> {
    let Some(holder) = cluster.holder(name)? else { return Ok(false) };
    if holder.node != cluster.client.status()?.node {
        return Err(No(format!("{name}: is on {}: make the backup there", holder.node)).into());
    }
    let row = Identity::of(run, name)?.among(&context.xl.list()?).into_iter().find(|row| !row.is_half_moved());
    if holder.offered_to.is_some() || (row.is_none() && monitor::of(name)?.is_some()) {
        return Err(No(format!("{name}: is migrating or rebooting: try again")).into());
    }
    Ok(row.is_some())
}

/// The domain file's text. Tries the given file, the enrolled file, the file in /etc/xen, then this host's note.
fn domain_file(run: &RunDir, cluster: &mut Cluster, name: &str, given: Option<&Path>) -> anyhow::Result<String> {
    let read = |path: Option<&Path>| match path.filter(|path| path.is_file()) {
        Some(path) => read_bounded(path).map(|bytes| decode(&bytes)).with_context(|| path.display().to_string()),
        None => Ok(String::new()),
    };
    let enrolled = cluster.last_seen_enrolment(name)?.map(|enrolled| enrolled.value.file).unwrap_or_default();
    let texts = [read(given)?, enrolled, read(file_of(name).as_deref())?, read(Some(&run.config(name)))?];
    let text = texts.into_iter().find(|text| !text.is_empty());
    Ok(text.ok_or_else(|| No(format!("{name}: no such domain: name its file with --file")))?)
}

/// Finds the volume's name in a disk specification. This works on invalid text too, because a restore must replace
/// every name of the original's volumes. For the same reason, a symbolic link to the volume does not count.
pub fn name_in(disk: &str, Volume { vg, lv }: &Volume) -> Option<Range<usize>> {
    let mapper = format!("/dev/mapper/{}-{}", vg.replace('-', "--"), lv.replace('-', "--"));
    let names = [format!("/dev/{vg}/{lv}"), format!("{vg}/{lv}"), mapper];
    let mut places = names.iter().flat_map(|name| disk.match_indices(name).map(|(at, name)| at..at + name.len()));
    places.find(|place| {
        let before = &disk[..place.start];
        let after = &disk[place.end..];
        (before.is_empty() || before.ends_with([',', ':', '=', ' ', '\t']))
            && (after.trim().is_empty() || after.starts_with(','))
    })
}
