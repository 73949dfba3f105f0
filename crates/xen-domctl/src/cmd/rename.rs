//! `xen-domctl rename`: renames a running domain in xl and in the cluster. Meanwhile the host holds the locks of both
//! names.

use nines_cli::{Exit, No, log};
use nines_proto::records::Wanted;
use xen_host::domain::check_name;
use xen_host::monitor;

use crate::cmd::snapshot;
use crate::context::Context;
use crate::running::Running;
use crate::unfinished::{self, Work};
use crate::{history, pause};

pub fn rename(context: &Context, typed: &str, to: &str) -> anyhow::Result<Exit> {
    check_name(to).map_err(anyhow::Error::msg)?;
    let mut running = context.running(typed)?;
    let name = running.name.clone();
    if name == to {
        // The cluster has this name already. But after a plain `xl rename`, xl's name may differ.
        if running.row.name != to {
            context.xl.rename(running.row.id, to)?;
        }
        return Ok(Exit::Ok);
    }
    if let Some(why) = obstacle(context, &mut running, to)? {
        return Err(No(format!("{name}: not renamed: {why}")).into());
    }

    let enrolled = running.cluster.enrolment(&name)?;
    let was_up = enrolled.is_some_and(|enrolled| enrolled.value.state == Wanted::Up);
    running.domain.set_uuid(&running.row.uuid);
    running.write_note()?;
    Work::Rename { to: to.to_owned(), was_up }.begin(&running.run, &name)?;
    unfinished::finish(context, &running.run, &name, &running.guard)?;
    if running.run.config(&name).exists() {
        return Err(No(format!("{name}: not renamed")).into());
    }
    history::record_command(context, to);
    log(format_args!("{name}: is called {to} now; change the name in its domain file too"));
    Ok(Exit::Ok)
}

/// Why the domain cannot get the name `to`. `None`: it can.
fn obstacle(context: &Context, running: &mut Running, to: &str) -> anyhow::Result<Option<String>> {
    let Running { name, cluster, row, .. } = running;
    cluster.catch_up()?;
    let situation = cluster.situation()?;
    let why = if let Some(holder) = situation.held.get(to) {
        format!("a domain {to} is on {}", holder.node)
    } else if situation.domains.contains_key(to) || situation.saved.contains_key(to) {
        format!("a domain {to} is enrolled or saved")
    } else if situation.copies.contains_key(to) {
        format!(
            "the cluster has a record of the copies of a domain {to}; if that domain is deleted, use copies --forget"
        )
    } else if context.xl.list()?.iter().any(|other| other.name == to && other.id != row.id) {
        format!("xl has another domain {to}")
    } else if snapshot::has_any(context, name) {
        "its snapshots belong to this name; remove them first, with snapshot --remove".to_owned()
    } else if pause::is_paused_by_vg_keeper(name) {
        "vg-keeper has paused it".to_owned()
    } else if monitor::log_of(name)?.is_some_and(|log| !log.exists()) {
        "its xl log was deleted, so its xl process could not be found after a rename; migrate the domain first"
            .to_owned()
    } else {
        return Ok(None);
    };
    Ok(Some(why))
}
