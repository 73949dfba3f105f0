//! Extends the mirror of a running guest.
//!
//! md's superblock may be at the end of each half of the guest's mirror, and can only be moved while the guest does not
//! use that half. So one half after the other is failed, extended, and resynced by its bitmap.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use md_format::Superblock;
use nines_cli::{No, log, now};
use nines_proto::records::copies::{Copy, CopyReason};
use nines_sys::blk::Disk;
use nines_sys::dm::Control;
use replica::KeeperLock;

use super::heal::take_away;
use super::superblock;
use crate::cluster::Cluster;
use crate::context::Context;
use crate::definition::copies;
use crate::gates::all_gates;

/// How long a stale half may show no resync. An idle guest notices its loss only at its next write.
const RESYNC_START_TIMEOUT: Duration = Duration::from_secs(180);
/// How long a resync may stay at the same percentage.
const RESYNC_STALL_TIMEOUT: Duration = Duration::from_secs(3600);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Calls `extend`, which makes the half `volume` of the running domain `name` `size` bytes long. Returns when all
/// halves of the mirror are in sync again.
pub fn grow_half(
    context: &Context,
    cluster: &mut Cluster,
    name: &str,
    volume: &str,
    size: u64,
    extend: impl FnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let half = wait_until_whole(context, cluster, name, volume)?;
    let (run, _, guard) = context.guard(name)?;
    guard.mark_brief()?;
    let refusal = |why: &str| No(format!("{name}: {volume} cannot leave the guest's mirror: {why}"));
    let gates = all_gates();
    let open_gate = |half: &Copy| gates.iter().find(|gate| gate.id == half.id && gate.holds && !gate.failed);
    let gate = if KeeperLock::is_running() { open_gate(&half) } else { None };
    let gate = gate.ok_or_else(|| {
        refusal("vg-keeper does not watch this copy: the copy's disk has failed, or vg-keeper does not run")
    })?;
    let moved_superblock = Superblock::for_new_end(&Disk::open_to_read(&gate.device())?, size)?;
    if moved_superblock.is_none() {
        drop(guard);
        return extend();
    }
    if half.taken_back == Some(false) {
        return Err(refusal(NO_POLICY).into());
    }

    // The record may not know yet that the other half has failed. Reading its superblock shows that its disk works.
    let own = superblock(&gate.device())?;
    let works = |other: &Copy| {
        let Some(gate) = open_gate(other) else { return false };
        let Ok(Some(theirs)) = superblock(&gate.device()) else { return false };
        own.as_ref().is_some_and(|own| own.counts(&theirs) && !theirs.lacks_data())
    };
    let others = copies(cluster, name)?.into_iter().filter(|other| other.array == half.array && other.id != half.id);
    let partner = others.into_iter().find(works).ok_or_else(|| refusal("no other copy works"))?;
    anyhow::ensure!(!context.is_interrupted(), "{name}: interrupted");

    // vg-keeper never takes a half that needs a full resync for in sync, although the guest still writes to it.
    cluster.change_copies(name, |record| {
        if record.copy(&partner.id).is_some_and(|partner| partner.is_in_sync()) {
            *record = record.with_full_resync_due(&half.id, now(), CopyReason::Growing);
        }
    })?;
    cluster.catch_up()?;
    let half = copy(cluster, name, volume)?;
    if half.is_in_sync() {
        return Err(refusal("the other copy has just become stale").into());
    }

    log(format_args!("{name}: {volume} is out of the guest's mirror until it is extended"));
    gate.fail(&Control::open()?)?;
    // From now on md gets an error for each write that the half misses, so its bitmap is enough for the resync.
    cluster.change_copies(name, |record| {
        for own in record.copies.iter_mut().filter(|own| own.id == half.id && is_growing(own)) {
            own.overwrite = false;
        }
    })?;
    take_away(context, &run, name, &half).with_context(|| format!("{name}: {volume}"))?;
    extend()?;
    // vg-keeper needs the guard to attach the half again.
    drop(guard);
    wait_until_whole(context, cluster, name, volume).map(drop)
}

const NO_POLICY: &str = "the guest does not take a copy back into its mirror by itself: see fivenines-paper(7)";

fn is_growing(half: &Copy) -> bool {
    half.why == CopyReason::Growing
}

fn copy(cluster: &mut Cluster, name: &str, volume: &str) -> anyhow::Result<Copy> {
    let copy = copies(cluster, name)?.into_iter().find(|copy| copy.volume == volume);
    copy.with_context(|| format!("{name}: {volume} is no longer a copy in a mirror"))
}

/// Waits until all halves of the mirror with `volume` are in sync, and returns that volume's record.
fn wait_until_whole(context: &Context, cluster: &mut Cluster, name: &str, volume: &str) -> anyhow::Result<Copy> {
    let mut idle_since = Instant::now();
    let mut told = None;
    loop {
        cluster.require_ours(name)?;
        let half = copy(cluster, name, volume)?;
        let Some(stale) = copies(cluster, name)?.into_iter().find(|it| it.array == half.array && !it.is_in_sync())
        else {
            return Ok(half);
        };

        let progress = stale.progress();
        if progress != told {
            idle_since = Instant::now();
            if let Some(progress) = &progress {
                log(format_args!("{name}: {} is {progress}", stale.volume));
            }
            told = progress;
        }

        let is_ours = is_growing(&stale);
        let limit = if stale.fill.is_some() { RESYNC_STALL_TIMEOUT } else { RESYNC_START_TIMEOUT };
        let is_stale_without_resync = !is_ours && stale.fill.is_none();
        if context.is_interrupted() || is_stale_without_resync || idle_since.elapsed() >= limit {
            let why = if is_ours && stale.taken_back == Some(false) { NO_POLICY } else { "see xen-domctl copies" };
            return Err(No(format!("{name}: {} is not in sync; {why}", stale.volume)).into());
        }
        sleep(POLL_INTERVAL);
    }
}
