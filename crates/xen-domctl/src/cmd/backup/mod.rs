//! The decisions of domu-backup(8) and domu-restore(8). Those scripts move the data.

mod plan;
pub mod restored;
#[cfg(test)]
mod tests;

use std::io::Write;
use std::path::Path;

use anyhow::Context as _;
use nines_cli::{Exit, No, decode, now};
use nines_proto::records::Volume;
use nines_proto::records::copies::Entry;
use serde::Deserialize;
use xen_host::disk::Disk;
use xen_host::identity::Identity;
use xen_host::monitor;
use xen_host::notes::{RunDir, read_bounded};

use crate::cluster::Cluster;
use crate::context::Context;
use crate::names::file_of;
use plan::{LV_COLUMNS, Survey};

#[derive(Deserialize)]
struct Pv {
    pv_name: String,
    pv_host: String,
}

/// `xen-domctl backup-plan`: prints a [`plan::Plan`]. `given` is the domain file that the user has named.
pub fn print_plan(context: &Context, name: &str, given: Option<&Path>) -> anyhow::Result<Exit> {
    let (run, mut cluster) = (RunDir::open()?, context.cluster()?);
    let entry = Entry::get(&mut cluster.client, name).map_err(anyhow::Error::msg)?;
    let state = state_here(context, &run, &mut cluster, name)?;
    let note = if state.is_some() { run.read(name)? } else { None };
    let pvs: Vec<Pv> = context.vg_tool.report("pvs", "pv_name,pv_host")?;
    let survey = Survey {
        name,
        state,
        file: domain_file(&run, &mut cluster, name, given)?,
        attached: note.map(|domain| domain.disks).unwrap_or_default(),
        copies: entry.map(|entry| entry.record.copies).unwrap_or_default(),
        volumes: context.vg_tool.report("lvs", LV_COLUMNS)?,
        hosts: pvs.into_iter().map(|pv| (pv.pv_name, pv.pv_host)).collect(),
    };
    let plan = survey.plan(now()).map_err(|why| No(format!("{name}: {why}")))?;
    writeln!(nines_cli::stdout(), "{}", serde_json::to_string(&plan)?)?;
    Ok(Exit::Ok)
}

/// xl's state of the domain, or `None` if it is stopped. A domain that is on another host or between two is refused.
fn state_here(context: &Context, run: &RunDir, cluster: &mut Cluster, name: &str) -> anyhow::Result<Option<String>> {
    let Some(holder) = cluster.holder(name)? else { return Ok(None) };
    if holder.node != cluster.client.status()?.node {
        return Err(No(format!("{name}: is on {}: make the backup there", holder.node)).into());
    }
    let row = context.xl.find(&Identity::of(run, name)?)?.into_iter().find(|row| !row.is_half_moved());
    if holder.offered_to.is_some() || (row.is_none() && monitor::of(name)?.is_some()) {
        return Err(No(format!("{name}: moves or reboots: try again")).into());
    }
    Ok(row.map(|row| row.state))
}

/// The text of the given file, or else of the enrolled one, the one in /etc/xen, or this host's note.
fn domain_file(run: &RunDir, cluster: &mut Cluster, name: &str, given: Option<&Path>) -> anyhow::Result<String> {
    if given.is_none()
        && let Some(enrolled) = cluster.enrolment(name, false)?
    {
        return Ok(enrolled.value.file);
    }
    let note = || Some(run.config(name)).filter(|path| path.is_file());
    let path = given.map(Path::to_owned).or_else(|| file_of(name)).or_else(note);
    let path = path.ok_or_else(|| No(format!("{name}: no such domain: name its file with --file")))?;
    Ok(decode(&read_bounded(&path).with_context(|| path.display().to_string())?))
}

/// Whether the disk has one of the volume's two paths. Other links do not count: on the host of a restore they would
/// still lead to the original volume, and nothing would show that they have to be changed.
fn is_on(disk: &Disk, Volume { vg, lv }: &Volume) -> bool {
    let paths = [format!("/dev/{vg}/{lv}"), format!("/dev/mapper/{}-{}", vg.replace('-', "--"), lv.replace('-', "--"))];
    disk.path().is_some_and(|path| paths.iter().any(|own| path == Path::new(own)))
}
