//! `xen-domctl scrub`: reads all copies of a running domain's data, to find bad sectors while a good copy exists.

mod locate;
mod report;

use std::collections::BTreeSet;
use std::io::Write;
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use nines_cli::{Exit, No, clean, log, now};
use nines_proto::ctl::Mode;
use nines_proto::records::copies::{Copy, Last, State};
use nines_proto::records::mirrors::Stored;
use nines_proto::records::scrub::{Differences, Located};
use nines_proto::records::unreadable::PAGE;
use nines_proto::records::{SCRUB_EVERY, SCRUB_LOCK, Scrub, keys};
use nines_sys::dm::Control;
use replica::host_raid::Top;
use xen_plan::Situation;

use crate::backup::rot;
use crate::cluster::Cluster;
use crate::context::Context;
use crate::guest_md::scrub::{Bad, INTERRUPTED, compare_halves, mend};
use crate::progress;

/// How often the progress of the kernel's scrub is polled.
const LOOK: Duration = Duration::from_secs(1);

/// Scrubs `domain`. Without one, scrubs all domains of this host whose scrub is due.
pub fn scrub(context: &Context, domain: Option<&str>, json: bool) -> anyhow::Result<Exit> {
    if let Some(name) = domain {
        return scrub_one(context, name, json);
    }
    let situation = context.cluster()?.situation()?;
    let is_due = |name: &&String| {
        let is_recent = situation.scrubs.get(*name).is_some_and(|last| now().abs_diff(last.time) < SCRUB_EVERY);
        situation.is_on(name, &situation.node) && !situation.copies[*name].is_empty() && !is_recent
    };
    let mut exit = Exit::Ok;
    for name in situation.copies.keys().filter(is_due) {
        match scrub_one(context, name, json) {
            Ok(Exit::Ok) => {}
            Ok(worse) => exit = worse,
            // The domain is scrubbed again at the next run, and cluster-stat warns when its scrub is overdue.
            Err(error) => log(format_args!("{error:#}")),
        }
    }
    Ok(exit)
}

/// Prints the record of the domain's last scrub, on any host.
pub fn show_last(context: &Context, name: &str, json: bool) -> anyhow::Result<Exit> {
    let situation = context.cluster()?.situation()?;
    let last = situation.scrubs.get(name).ok_or_else(|| No(format!("{name}: no scrub is recorded")))?;
    let host = situation.held.get(name).map(|holder| holder.node.as_str());
    report::print(name, host, last, last.volumes(), json).map(|()| Exit::Ok)
}

fn scrub_one(context: &Context, name: &str, json: bool) -> anyhow::Result<Exit> {
    let mut cluster = context.cluster()?;
    let generation = cluster.require_ours(name)?.generation;
    let situation = cluster.situation()?;
    let copies = situation.copies.get(name).filter(|copies| !copies.is_empty());
    let copies = copies.ok_or_else(|| No(format!("{name}: has no mirror")))?;
    if let Some(stale) = copies.iter().find(|copy| !copy.is_in_sync()) {
        return Err(No(format!("{name}: not scrubbed: {} is not in sync", stale.volume)).into());
    }
    // Allow only one scrub at a time on each host's disks. The locks end with this connection.
    for host in copies.iter().map(|copy| &copy.home).collect::<BTreeSet<_>>() {
        cluster.client.lock(&format!("{SCRUB_LOCK}{host}"), Mode::Ex, None, &format!("scrub of {name}"))?;
    }
    let (in_halves, volumes, bad) =
        compare(context, &mut cluster, &situation, name).with_context(|| format!("{name}: not scrubbed"))?;
    if cluster.require_ours(name)?.generation != generation {
        return Err(No(format!("{name}: not scrubbed: {INTERRUPTED}")).into());
    }
    let unmended = mend(&mut cluster, &bad)?;
    let former = situation.scrubs.get(name);
    let (time, in_legs) = (now(), volumes.iter().map(|found| found.different).sum::<u64>());
    let scrub = Scrub {
        time,
        different: in_halves + in_legs,
        unexplained: in_legs + former.map_or(0, |former| in_halves.saturating_sub(former.different)),
        unreadable: unmended.iter().map(|copy| copy.volume.clone()).collect(),
        located: Located::new(time, &volumes),
        unknown: former.map(|former| former.unknown.clone()).unwrap_or_default(),
    };
    let (_, entry) = cluster.client.get(&keys::scrub(name), false)?;
    cluster.replace(keys::scrub(name), Some(serde_json::to_string(&scrub)?), entry.map_or(0, |it| it.revision))?;
    report::print(name, Some(&situation.node), &scrub, &volumes, json)?;
    let mut out: Box<dyn Write> = if json { Box::new(std::io::stderr()) } else { Box::new(nines_cli::stdout()) };
    for (half, searched) in bad.iter().filter(|(half, _)| !unmended.contains(half)) {
        let (volume, kib) = (clean(&half.volume), searched.pages.len() as u64 * PAGE / 1024);
        writeln!(out, "{name}: {volume} had bad sectors in {kib} KiB, which are written again from another copy")?;
    }
    // If several halves have bad sectors, none may be overwritten: each may have the only good copy of a sector.
    if let [Copy { id, volume, .. }] = &unmended[..] {
        cluster.change_copies(name, |record| {
            if record.without(id, State::Stale, now(), "") != Err(Last) {
                *record = record.with_spoiled(id, now(), "a scrub could not read it");
            }
        })?;
        writeln!(out, "{name}: {} has unreadable sectors, and is resynced", clean(volume))?;
    } else if !unmended.is_empty() {
        writeln!(out, "{name}: {} have unreadable sectors", clean(&scrub.unreadable.join(" and ")))?;
    }
    Ok(if scrub.unexplained == 0 && bad.is_empty() { Exit::Ok } else { Exit::No })
}

/// How many bytes differ between halves, the volumes whose legs differ, and the halves with unreadable sectors.
fn compare<'a>(
    context: &Context,
    cluster: &mut Cluster,
    situation: &'a Situation,
    name: &str,
) -> anyhow::Result<(u64, Vec<Differences>, Vec<Bad<'a>>)> {
    let (copies, mut in_halves, mut in_legs, mut bad) = (&situation.copies[name], 0, Vec::new(), Vec::new());
    for copy in copies {
        let first = copies.iter().find(|first| first.array == copy.array).unwrap_or(copy);
        let volume = situation.volume_of(name, copy);
        match (volume == copy.volume, first.id == copy.id) {
            (false, true) => in_legs.extend(compare_legs(context, cluster, (name, volume), &copy.array, copies)?),
            (true, false) => in_halves += compare_halves([first, copy], &mut bad)?,
            _ => {}
        }
    }
    Ok((in_halves, in_legs, bad))
}

/// Lets the kernel compare the legs. A bad sector is written again from another leg on the way.
fn compare_legs(
    context: &Context,
    cluster: &mut Cluster,
    (name, volume): (&str, &str),
    id: &str,
    copies: &[Copy],
) -> anyhow::Result<Option<Differences>> {
    // A reload of the dm table aborts the scrub. It also changes the record's revision, which is how we detect it.
    let mut revision = || Stored::get(&mut cluster.client, id).map(|it| it.revision).map_err(anyhow::Error::msg);
    let (control, before) = (Control::open()?, revision()?);
    let top =
        || Top::of(&control, id).filter(|top| top.is_raid).ok_or_else(|| anyhow!("{volume}: is not an active raid1"));
    let sectors = top()?.synced.1;
    context.vg_tool.run_shown(&["lvchange", "--syncaction", "check", "--", volume])?;
    let wait = || {
        loop {
            thread::sleep(LOOK);
            match top()? {
                top if top.action == "check" => {}
                top => return anyhow::Ok(top.mismatches),
            }
        }
    };
    let mismatches = progress::during(volume, sectors >> 11, || Some(top().ok()?.synced.0 * 512), wait)?;
    let mut found = None;
    if mismatches > 0 {
        log(format_args!("{volume}: is read once more, to find where its legs differ"));
        let legs = Vec::from_iter(copies.iter().filter(|copy| copy.array == id));
        found = Some(locate::locate(&control, (volume, id), &legs, sectors * 512)?).filter(|it| !it.places.is_empty());
    }
    anyhow::ensure!(revision()? == before, INTERRUPTED);
    if let Some(Err(error)) = found.as_mut().map(|found| rot::judge(context, name, id, found)) {
        log(format_args!("{volume}: is not compared with its last backup: {error:#}"));
    }
    Ok(found)
}
