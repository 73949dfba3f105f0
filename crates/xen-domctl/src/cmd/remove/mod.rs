//! `xen-domctl remove`: makes the cluster forget a domain, and can erase its volumes.
//!
//! The volumes get a tag before the records that name them are deleted. So a repeated command finds them, on any host.

pub mod erase;

use std::fs;
use std::io::Write;

use anyhow::{Context as _, bail};
use nines_cli::{Exit, No, log};
use nines_proto::records::copies::Copy;
use nines_proto::records::{Access, Reason, Wanted, keys};
use serde_json::json;
use xen_host::domain::check_name;
use xen_host::notes::RunDir;

use super::enroll::losses;
use super::stop;
use crate::backup::lock::clear_away;
use crate::cluster::Cluster;
use crate::context::Context;
use crate::definition::{Definition, copies};
use crate::migrate;
use crate::question::Loss;
use crate::remote::client::{Host, Input};

#[derive(Debug, clap::Args)]
pub struct Removal {
    domain: String,
    /// Also overwrite and remove the volumes that only this domain writes to, and delete its file on this host
    #[arg(long)]
    volumes: bool,
    /// Destroy the domain first if it runs or is saved
    #[arg(short, long)]
    force: bool,
    /// Print one JSON object that says whether anything has changed
    #[arg(long)]
    json: bool,
}

pub fn remove(context: &Context, removal: &Removal) -> anyhow::Result<Exit> {
    let name = &removal.domain;
    check_name(name).map_err(anyhow::Error::msg)?;
    let mut cluster = context.cluster()?;
    cluster.catch_up()?;
    cluster.refuse_protected(name, "removal")?;
    if removal.force || cluster.holder(name)?.is_none() {
        clear_away(context, "remove", name)?;
    }

    // Everything that can refuse is checked before the domain is destroyed.
    let to_erase = if removal.volumes {
        erase::own_volumes(context, &mut cluster, name)?
    } else {
        refuse_stale(context, &mut cluster, name)?;
        Vec::new()
    };
    let state = state(&mut cluster, name)?;
    if let Some(state) = &state
        && !removal.force
    {
        return Err(No(format!("{name}: {state}: shut it down first, or use --force")).into());
    }
    let mut items: Vec<_> = to_erase.iter().map(|volume| format!("all data on {volume}")).collect();
    items.extend(cluster.enrolment(name)?.iter().flat_map(|enrolled| losses::settings(name, &enrolled.value)));
    Loss { domain: name, action: "this removes", items: &items }.confirm_intended(context)?;

    let mut changed = state.is_some();
    if changed {
        destroy(context, name)?;
    }
    let _guard = RunDir::open()?.guard(name)?;
    // A keeper may have begun to start the domain until it was marked as stopped.
    changed |= cluster.want(name, Wanted::Stopped, &Reason::Typed { command: "remove".into() })?;
    cluster.catch_up()?;
    if let Some(holder) = cluster.holder(name)? {
        return Err(No(format!("{name}: has just been started on {}: try again", holder.node)).into());
    }
    anyhow::ensure!(!context.is_interrupted(), "{name}: interrupted; it is stopped, and not removed");

    erase::mark(context, name, &to_erase)?;
    // A repeated command takes the volumes from the enrolment as long as that exists, so it outlives the other lists.
    let records = [keys::registry, keys::copies, keys::scrub, keys::backup, keys::domain, keys::outages];
    for key in records.map(|key_of| key_of(name)) {
        while let Some(entry) = cluster.current_key(&key)? {
            changed |= cluster.replace(key.clone(), None, entry.revision)?;
        }
    }
    if changed {
        crate::history::record_command(context, name);
    }

    let mut erased = Vec::new();
    if removal.volumes {
        erased = erase::erase_marked(context, &mut cluster, name)?;
        changed |= !erased.is_empty();
        changed |= delete_files(context, &mut cluster, name)?;
    }
    if removal.json {
        writeln!(nines_cli::stdout(), "{}", json!({ "name": name, "changed": changed, "volumes": erased }))?;
    } else if !changed {
        log(format_args!("{name}: there is nothing to remove"));
    }
    Ok(Exit::Ok)
}

fn refuse_stale(context: &Context, cluster: &mut Cluster, name: &str) -> anyhow::Result<()> {
    for Copy { volume, id, .. } in copies(cluster, name)?.into_iter().filter(|half| !half.is_in_sync()) {
        if context.vg_tool.id_of(&volume.parse().map_err(anyhow::Error::msg)?)? == Some(id) {
            let why = "and would look in sync once the cluster forgets the domain";
            return Err(No(format!(
                "{name}: {volume} is stale, {why}: first type vg-tool lvremove {volume}, or use --volumes"
            ))
            .into());
        }
    }
    Ok(())
}

/// Deletes this host's files of the domain, unless they name volumes that still exist. Returns whether it deleted any.
fn delete_files(context: &Context, cluster: &mut Cluster, name: &str) -> anyhow::Result<bool> {
    let mut has_deleted = false;
    while let Some(Definition { path, domain, enrolment: None, .. }) = Definition::find(cluster, name)? {
        if let Some(used) = context.vg_tool.uses(&domain)?.iter().find(|used| used.access == Access::Write) {
            log(format_args!("{name}: its file {} stays, and so does its volume {}", path.display(), used.volume));
            break;
        }
        fs::remove_file(&path).with_context(|| path.display().to_string())?;
        has_deleted = true;
    }
    Ok(has_deleted)
}

/// Whether the domain runs or is saved, for a message. `None`: neither.
fn state(cluster: &mut Cluster, name: &str) -> anyhow::Result<Option<String>> {
    if cluster.saved(name)?.is_some() {
        return Ok(Some("is saved".into()));
    }
    Ok(cluster.holder(name)?.map(|holder| format!("is on {}", holder.node)))
}

fn destroy(context: &Context, name: &str) -> anyhow::Result<()> {
    let exit = match Host::of(context, name) {
        Some(host) => {
            let session = host.connect(&migrate::Options::default())?;
            host.run(session, vec!["destroy".into(), name.into()], Input::None, &context.signals)?
        }
        None => {
            let starts_again = false;
            stop::destroy(context, name, starts_again)?
        }
    };
    if !matches!(exit, Exit::Ok | Exit::Code(0)) {
        bail!("{name}: is not removed");
    }
    Ok(())
}
