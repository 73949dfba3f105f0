//! `xen-domctl balance`: moves the enrolled domains that would be better placed on another host. With `--data` it first
//! moves copies of volumes, until the hosts' disks are about equally full. The crate `xen_plan` chooses the moves, and
//! this file shows and orders them.

use std::io::Write;
use std::time::{Duration, Instant};

use nines_cli::{Exit, No, aligned, clean, log};
use nines_proto::ctl::ClientError;
use nines_proto::records::{Keyed, Maintenance, Moved, keys};
use serde_json::json;
use xen_plan::{Proposal, Transfer};

use crate::cluster::Cluster;
use crate::context::Context;
use crate::history;
use crate::volume::disks::Disks;

/// How long to wait for a migration to begin. The domain's keeper tries several times within this time.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// How often the progress of a migration is polled, because the handover of a lock changes no key.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub fn balance(context: &Context, data: bool, dry_run: bool, json: bool) -> anyhow::Result<Exit> {
    let mut cluster = context.cluster()?;
    let mut situation = cluster.situation()?;
    let mut transfers = Vec::new();
    if data {
        Disks::read(&context.vg_tool, &situation)?.update(&mut situation);
        transfers = situation.spread();
    }
    let proposals = situation.balance();
    let shown_transfers = if data { Some(&transfers) } else { None };
    show(shown_transfers, &proposals, json)?;
    if !data && !json && !situation.spread().is_empty() {
        log(format_args!("the hosts' disks are not equally full; --data moves copies too"));
    }
    if dry_run {
        return Ok(Exit::Ok);
    }

    for transfer in &transfers {
        move_copy(context, &situation, transfer)?;
    }
    for proposal in &proposals {
        history::record_command(context, &proposal.domain);
        move_domain(&mut cluster, proposal)?;
    }
    Ok(Exit::Ok)
}

/// Prints the planned moves of copies and of domains. `transfers` is `None` without `--data`.
fn show(transfers: Option<&Vec<Transfer>>, proposals: &[Proposal], json: bool) -> anyhow::Result<()> {
    let mut out = nines_cli::stdout();
    if json {
        for Transfer { domain, volume, from, to, size } in transfers.into_iter().flatten() {
            writeln!(out, "{}", json!({"domain": domain, "volume": volume, "from": from, "to": to, "bytes": size}))?;
        }
        for one in proposals {
            writeln!(out, "{}", json!({"domain": one.domain, "from": one.from, "to": one.to, "why": one.why}))?;
        }
        return Ok(());
    }
    if let Some(transfers) = transfers {
        let sizes: Vec<_> = transfers.iter().map(|one| (one.size >> 20).to_string()).collect();
        let rows = transfers.iter().zip(&sizes).map(|(one, size)| [&*one.volume, &one.from, &one.to, size]).collect();
        let none = "no copy would be better placed on another host";
        out.write_all(table(["Volume", "From", "To", "MiB"], rows, none).as_bytes())?;
    }
    let rows = proposals.iter().map(|one| [&*one.domain, &one.from, &one.to, &one.why]).collect();
    let none = "no enrolled domain would be better placed on another host";
    out.write_all(table(["Domain", "From", "To", "Why"], rows, none).as_bytes())?;
    Ok(out.flush()?)
}

/// Without rows, the line `none` takes the table's place.
fn table(head: [&str; 4], rows: Vec<[&str; 4]>, none: &str) -> String {
    if rows.is_empty() {
        return format!("{none}\n");
    }
    let lines = std::iter::once(head).chain(rows).map(|row| row.map(|cell| clean(cell).into_owned()).to_vec());
    aligned(&lines.collect::<Vec<_>>(), &[0, 1, 2, 3])
}

/// Moves one copy to another host's disks with pvmove.
fn move_copy(
    context: &Context,
    situation: &xen_plan::Situation,
    Transfer { volume, from, to, .. }: &Transfer,
) -> anyhow::Result<()> {
    let disks = Disks::read(&context.vg_tool, situation)?;
    let destinations = disks.free_on(volume, to);
    if destinations.is_empty() {
        return Err(No(format!("{volume}: is not moved, because {to} has no disk for it any more")).into());
    }
    let is_part_of_volume = |name: &String| {
        let rest = name.strip_prefix(volume);
        rest.is_some_and(|rest| {
            ["_rimage_", "_rmeta_", "_mimage_"].iter().any(|it| rest.starts_with(it)) || rest.is_empty()
        })
    };
    log(format_args!("{}: moves to {}", clean(volume), clean(to)));
    for disk in disks.of_host(from).filter(|disk| disk.volumes.iter().any(is_part_of_volume)) {
        context.vg_tool.run_shown(&[&["pvmove", "--name", volume, "--", disk.path], &destinations[..]].concat())?;
    }
    Ok(())
}

/// Asks the domain's keeper to migrate it, and waits. The request looks like a return after a maintenance of `to`.
fn move_domain(cluster: &mut Cluster, Proposal { domain, from, to, .. }: &Proposal) -> anyhow::Result<()> {
    log(format_args!("{}: moves to {}", clean(domain), clean(to)));
    order(cluster, domain, to, Some(from))?;
    let mut since = Instant::now();
    while since.elapsed() < START_TIMEOUT {
        let (revision, _) = cluster.client.last_seen_key(&keys::registry(domain))?;
        match cluster.holder(domain)? {
            Some(holder) if holder.node == *to => return Ok(()),
            Some(holder) if holder.offered_to.is_some() => since = Instant::now(),
            _ => {}
        }
        match cluster.client.watch(&keys::registry(domain), revision, Some(POLL_INTERVAL)) {
            Ok(_) | Err(ClientError::Slow { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    order(cluster, domain, to, None)?;
    Err(No(format!("{domain}: has not moved to {to}; the log of xen-keeper on {from} says why")).into())
}

/// Asks the keepers to move the domain from the host `from` to `to`. Without `from`, withdraws that request.
fn order(cluster: &mut Cluster, domain: &str, to: &str, from: Option<&String>) -> anyhow::Result<()> {
    loop {
        cluster.catch_up()?;
        let host = cluster.situation()?.nodes.remove(to);
        let Keyed::<Maintenance> { revision, mut value } = host.and_then(|host| host.maintenance).unwrap_or_default();
        if value.on {
            return Err(No(format!("{domain}: is not moved, because {to} is in maintenance now")).into());
        }
        value.moves.remove(domain);
        if let Some(from) = from {
            value.moves.insert(domain.to_owned(), Moved { to: from.clone(), failed: String::new() });
        }

        let text = if value.moves.is_empty() { None } else { Some(serde_json::to_string(&value)?) };
        let stays_absent = text.is_none() && revision == 0;
        if stays_absent {
            return Ok(());
        }
        if cluster.replace(keys::maintenance(to), text, revision)? {
            return Ok(());
        }
    }
}
