//! `xen-domctl scrub`: reads all copies of a domain's data, to find bad sectors while a good copy exists.

mod locate;
mod report;
mod stopped;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use nines_cli::{Exit, No, clean, log, now};
use nines_proto::ctl::Mode;
use nines_proto::records::copies::{Copy, Last, State};
use nines_proto::records::mirrors::{Stored, whole_name};
use nines_proto::records::scrub::{Differences, Located};
use nines_proto::records::unreadable::{PAGE, Unreadable};
use nines_proto::records::{SCRUB_EVERY, SCRUB_LOCK, Scrub, keys};
use nines_sys::dm::Control;
use replica::host_raid::{SyncAction, Top};
use replica::legs::Legs;

use crate::backup::rot;
use crate::cluster::Cluster;
use crate::context::Context;
use crate::guest_md::scrub::{Bad, INTERRUPTED, MEND_TIMEOUT, compare_halves, open_active, unmended};
use crate::progress;

/// How often the progress of the kernel's scrub is polled.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// What the comparison of a domain's copies has found.
#[derive(Default)]
struct Compared<'a> {
    /// How many bytes differ between halves.
    in_halves: u64,
    /// The volumes whose legs differ.
    volumes: Vec<Differences>,
    /// The copies that have unreadable sectors.
    bad: Vec<Bad<'a>>,
}

/// Scrubs `domain`. Without one, scrubs all domains whose scrub is due, and is this host's job.
pub fn scrub(context: &Context, domain: Option<&str>, json: bool) -> anyhow::Result<Exit> {
    if let Some(name) = domain {
        return scrub_one(context, name, json);
    }
    let situation = context.cluster()?.situation()?;
    let is_due = |name: &&str| {
        let is_recent = situation.scrubs.get(*name).is_some_and(|last| now().abs_diff(last.time) < SCRUB_EVERY);
        situation.scrubber(name) == Some(&situation.node) && !is_recent
    };
    let mut exit = Exit::Ok;
    for name in situation.scrubbed_domains().filter(is_due) {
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
    // The generation of the domain's lock shows later whether it has moved. `None`: the domain is stopped.
    let generation = match cluster.holder(name)? {
        Some(_) => Some(cluster.require_ours(name)?.generation),
        None => None,
    };
    let situation = cluster.situation()?;
    let copies = situation.copies_to_scrub(name);
    if copies.is_empty() && generation.is_none() && !situation.domains.contains_key(name) {
        return Err(No(format!("{name}: no host of the cluster runs it, and it is not enrolled")).into());
    }
    if copies.is_empty() {
        return Err(No(format!("{name}: has no mirror")).into());
    }
    if let Some(stale) = copies.iter().find(|copy| !copy.is_in_sync()) {
        return Err(No(format!("{name}: not scrubbed: {} is not in sync", stale.volume)).into());
    }

    // Allow only one scrub at a time on each host's disks. The locks end with this connection.
    for host in copies.iter().map(|copy| &copy.home).collect::<BTreeSet<_>>() {
        cluster.client.lock(&format!("{SCRUB_LOCK}{host}"), Mode::Ex, None, &format!("scrub of {name}"))?;
    }
    let compared = match generation {
        Some(_) => compare_running(context, &mut cluster, name, &copies),
        None => stopped::compare(context, name, &copies),
    };
    let Compared { in_halves, volumes, bad } = compared.with_context(|| format!("{name}: not scrubbed"))?;
    if generation.is_some() && Some(cluster.require_ours(name)?.generation) != generation {
        return Err(No(format!("{name}: not scrubbed: {INTERRUPTED}")).into());
    }
    let unmended = mend(context, &mut cluster, &bad, generation.is_some())?;

    let former = situation.scrubs.get(name);
    let time = now();
    let in_legs = volumes.iter().map(|found| found.different).sum::<u64>();
    let scrub = Scrub {
        time,
        different: in_halves + in_legs,
        unexplained: in_legs + former.map_or(0, |former| in_halves.saturating_sub(former.different)),
        unreadable: unmended.iter().map(|copy| copy.volume.clone()).collect(),
        located: Located::new(time, &volumes),
        unknown: former.map(|former| former.unknown.clone()).unwrap_or_default(),
    };
    let entry = cluster.current_key(&keys::scrub(name))?;
    cluster.replace(keys::scrub(name), Some(serde_json::to_string(&scrub)?), entry.map_or(0, |it| it.revision))?;

    let host = generation.is_some().then_some(situation.node.as_str());
    report::print(name, host, &scrub, &volumes, json)?;
    let mut out: Box<dyn Write> = if json { Box::new(std::io::stderr()) } else { Box::new(nines_cli::stdout()) };
    for (half, searched) in bad.iter().filter(|(half, _)| !unmended.contains(half)) {
        let volume = clean(&half.volume);
        let kib = searched.pages.len() as u64 * PAGE / 1024;
        writeln!(out, "{name}: {volume} had bad sectors in {kib} KiB, which are written again from another copy")?;
    }
    // If several halves have bad sectors, none may be overwritten: each may have the only good copy of a sector.
    if let [Copy { id, volume, .. }] = &unmended[..]
        && generation.is_some()
    {
        cluster.change_copies(name, |record| {
            if record.without(id, State::Stale, now(), "") != Err(Last) {
                *record = record.with_full_resync_due(id, now(), "a scrub could not read it");
            }
        })?;
        writeln!(out, "{name}: {} has unreadable sectors, and is resynced", clean(volume))?;
    } else if !unmended.is_empty() {
        writeln!(out, "{name}: unreadable sectors remain in {}", clean(&scrub.unreadable.join(" and ")))?;
    }
    Ok(if scrub.unexplained == 0 && bad.is_empty() { Exit::Ok } else { Exit::No })
}

/// Has the bad sectors written again from another copy. Returns the copies for which that has failed.
fn mend<'a>(context: &Context, cluster: &mut Cluster, bad: &[Bad<'a>], runs: bool) -> anyhow::Result<Vec<&'a Copy>> {
    for (copy, searched) in bad {
        Unreadable::note(&mut cluster.client, (&copy.id, &copy.volume), searched)?;
    }
    if runs {
        // vg-keeper follows the record.
        return unmended(cluster, bad, MEND_TIMEOUT);
    }
    for volume in bad.iter().map(|(copy, _)| whole_name(&copy.volume)).collect::<BTreeSet<_>>() {
        if let Err(error) = context.vg_tool.change("lvchange", &["--mend-unreadable"], &[volume.to_owned()]) {
            log(format_args!("{volume}: {error:#}"));
        }
    }
    unmended(cluster, bad, Duration::ZERO)
}

/// The copies of each mirror.
fn arrays<'a>(copies: &[&'a Copy]) -> impl Iterator<Item = Vec<&'a Copy>> + use<'a> {
    let mut arrays = BTreeMap::<_, Vec<_>>::new();
    for copy in copies {
        arrays.entry(&copy.array).or_default().push(*copy);
    }
    arrays.into_values()
}

fn compare_running<'a>(
    context: &Context,
    cluster: &mut Cluster,
    name: &str,
    copies: &[&'a Copy],
) -> anyhow::Result<Compared<'a>> {
    let mut compared = Compared::default();
    for array in arrays(copies) {
        let are_legs = whole_name(&array[0].volume) != array[0].volume;
        if are_legs {
            compared.volumes.extend(compare_legs(context, cluster, name, &array)?);
            continue;
        }
        for other in &array[1..] {
            let halves = [array[0], other];
            compared.in_halves += compare_halves(halves, &|| open_active(halves), &mut compared.bad)?;
        }
    }
    Ok(compared)
}

/// Lets the kernel compare the legs. A bad sector is written again from another leg on the way.
fn compare_legs(
    context: &Context,
    cluster: &mut Cluster,
    name: &str,
    legs: &[&Copy],
) -> anyhow::Result<Option<Differences>> {
    let volume = whole_name(&legs[0].volume);
    let id = &legs[0].array;
    // A reload of the dm table aborts the scrub. It also changes the record's revision, which is how we detect it.
    let mut revision = || Stored::get(&mut cluster.client, id).map(|it| it.revision).map_err(anyhow::Error::msg);
    let control = Control::open()?;
    let before = revision()?;
    let top =
        || Top::of(&control, id).filter(|top| top.is_raid).ok_or_else(|| anyhow!("{volume}: is not an active raid1"));
    let (_, sectors) = top()?.synced;

    context.vg_tool.run_shown(&["lvchange", "--syncaction", "check", "--", volume])?;
    let wait = || {
        loop {
            thread::sleep(POLL_INTERVAL);
            match top()? {
                top if top.action == SyncAction::Check => {}
                top => return anyhow::Ok(top.mismatches),
            }
        }
    };
    let bytes_done = || {
        let (sectors_done, _) = top().ok()?.synced;
        Some(sectors_done * 512)
    };
    let mismatches = progress::during(volume, sectors >> 11, bytes_done, wait)?;

    let mut found = None;
    if mismatches > 0 {
        log(format_args!("{volume}: is read once more, to find where its legs differ"));
        let ids: Vec<_> = legs.iter().map(|leg| leg.id.clone()).collect();
        let read = |piece: &std::ops::Range<u64>| {
            let legs = Legs::find(&control, id, &ids).context(INTERRUPTED)?;
            legs.read(piece).with_context(|| format!("{volume}: cannot read all legs after byte {}", piece.start))
        };
        let located = locate::locate(volume, legs, sectors * 512, read, |_| true)?;
        if located.different > 0 {
            found = Some(located);
        }
    }
    anyhow::ensure!(revision()? == before, INTERRUPTED);
    if let Some(found) = &mut found
        && let Err(error) = rot::compare_with_backup(context, name, id, found)
    {
        log(format_args!("{volume}: is not compared with its last backup: {error:#}"));
    }
    Ok(found)
}
