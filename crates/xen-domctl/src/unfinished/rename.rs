//! The steps of `xen-domctl rename`: they move the domain's lock, its note and its cluster keys to the new name. Each
//! step can be repeated, so a rename that was killed is finished, not undone.

use std::fs;

use anyhow::Context as _;
use nines_cli::{No, log};
use nines_proto::ctl::KeyOwner;
use nines_proto::records::copies::{Entry, Record};
use nines_proto::records::{Enrolment, Keyed, Reason, Wanted, keys};
use xen_host::identity::Identity;
use xen_host::monitor;
use xen_host::notes::{Mark, RunDir};

use crate::cluster::Cluster;
use crate::context::Context;

/// Renames the domain to `to`. `was_up`: it was enrolled with the state `Up` when the rename began.
pub fn finish(context: &Context, run: &RunDir, identity: &Identity, to: &str, was_up: bool) -> anyhow::Result<()> {
    let name = &identity.name;
    let mut cluster = context.cluster()?;
    if let Some(mut domain) = run.read(name)? {
        let _guard = run.guard(to)?;
        let is_another =
            run.read(to)?.is_some_and(|other| other.uuid() != domain.uuid()) && cluster.holder(to)?.is_some();
        let taken = if is_another {
            Err(No(format!("{to}: another domain of that name runs here")).into())
        } else {
            cluster.take(to)
        };
        match taken {
            // Nothing was changed yet, so the rename can simply be dropped.
            Err(error) if error.downcast_ref::<No>().is_some() => {
                log(format_args!("{name}: keeps its name, because another domain took the new one first: {error:#}"));
                return Ok(());
            }
            taken => taken?,
        }

        domain.set_name(to);
        run.write(to, &domain.to_xl())?;
        xen_host::vnc::make_link(run, &domain)?;
        rename_here(context, run, identity, to)?;

        let record = cluster.registered(name)?;
        if record.revision > 0 {
            cluster.register(to, &record.value)?;
        }
        move_copies(&mut cluster, name, to)?;
        move_enrolment(&mut cluster, name, to, was_up)?;
        move_backups(&mut cluster, name, to)?;
        cluster.rename_moves(name, to)?;
        cluster.replace(keys::registry(name), None, record.revision)?;
        run.forget(name)?;
    }
    if cluster.require_ours(name).is_ok() { cluster.release(name) } else { Ok(()) }
}

/// Renames what only this host has: the domain's marker files, its name in xl, and xl's log.
fn rename_here(context: &Context, run: &RunDir, identity: &Identity, to: &str) -> anyhow::Result<()> {
    let name = &identity.name;
    if run.marked(name, Mark::Paused).is_some() {
        run.mark(to, Mark::Paused, "")?;
    }
    if let Some(id) = run.resumed_id(name) {
        run.mark_resumed(to, id);
    }
    // At a reboot, xl's monitor process gives a migrated domain the name it arrived with. Record the old name.
    run.mark(to, Mark::FormerName, &run.marked(name, Mark::FormerName).unwrap_or_else(|| name.clone()))?;
    for row in context.xl.find(identity)?.iter().filter(|row| row.name != to) {
        context.xl.rename(row.id, to)?;
    }
    // Rename xl's log too, because the monitor process is found by the name of its log.
    let Some(log) = monitor::log_of(name)? else { return Ok(()) };
    fs::rename(&log, log.with_file_name(format!("xl-{to}.log"))).with_context(|| log.display().to_string())
}

/// Moves the record of copies to the new name. While both records exist, vg-keeper updates both. So the new record is
/// not overwritten if vg-keeper has changed it.
fn move_copies(cluster: &mut Cluster, name: &str, to: &str) -> anyhow::Result<()> {
    let mut new = Entry::new(to);
    while let Some(former) = Entry::get(&mut cluster.client, name).map_err(anyhow::Error::msg)? {
        let record = Record { generation: cluster.require_ours(to)?.generation, ..former.record };
        if let Err(error) = new.put(&mut cluster.client, record)
            && error.refusal().is_none_or(|refusal| refusal.kind != nines_proto::ctl::ErrorKind::Changed)
        {
            return Err(error).context(keys::copies(to));
        }
        cluster.replace(keys::copies(name), None, former.revision)?;
    }
    Ok(())
}

/// Moves the record of the backups to the new name. It has the id by which the guest's earlier backups are found.
fn move_backups(cluster: &mut Cluster, name: &str, to: &str) -> anyhow::Result<()> {
    while let Some(record) = cluster.current_key(&keys::backup(name))? {
        cluster.client.put(&keys::backup(to), &record.value, None, KeyOwner::Cluster)?;
        cluster.replace(keys::backup(name), None, record.revision)?;
    }
    Ok(())
}

fn move_enrolment(cluster: &mut Cluster, name: &str, to: &str, was_up: bool) -> anyhow::Result<()> {
    // If this host fails now, the keepers must not start the domain under both names.
    cluster.want(name, Wanted::Stopped, &Reason::Renamed { to: to.into() })?;
    while let Some(Keyed { revision, value: mut enrolment }) = cluster.enrolment(name)? {
        // Append the new name: in a domain file, the last assignment wins.
        enrolment.file = format!("{}\nname = \"{to}\"\n", enrolment.file.trim_end());
        if was_up {
            enrolment.state = Wanted::Up;
            enrolment.why = Reason::None;
        }
        cluster.replace(keys::domain(to), Some(serde_json::to_string(&enrolment)?), 0)?;
        if let Some(outages) = cluster.current_key(&keys::outages(name))? {
            cluster.client.put(&keys::outages(to), &outages.value, None, KeyOwner::Cluster)?;
        }
        cluster.replace(keys::domain(name), None, revision)?;
    }

    let names_it = |enrolment: &Enrolment| enrolment.apart.iter().any(|apart| apart == name);
    loop {
        let mut domains = cluster.situation()?.domains.into_iter();
        let Some((other, Keyed { revision, mut value })) = domains.find(|(_, other)| names_it(&other.value)) else {
            return Ok(());
        };
        for apart in value.apart.iter_mut().filter(|apart| *apart == name) {
            to.clone_into(apart);
        }
        cluster.replace(keys::domain(&other), Some(serde_json::to_string(&value)?), revision)?;
    }
}
