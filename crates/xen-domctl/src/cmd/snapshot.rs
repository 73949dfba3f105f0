//! `xen-domctl snapshot`, `snapshots` and `rollback`.
//!
//! A snapshot is a backup of domu-backup(8) in a volume of its own. That costs the room of all the guest's disks. In
//! return nothing connects it with those disks, so the guest is not slowed down, and moves and fails over as before.

use std::fs::OpenOptions;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use nines_cli::{Exit, No, aligned, log, now};
use nines_proto::ctl::utc;
use nines_proto::records::{Use, Volume};
use serde::{Deserialize, Serialize};
use serde_json::json;
use xen_host::domain::check_name;

use super::remove::erase::erase_volume;
use crate::backup;
use crate::backup::lock::{Requester, call_off_if};
use crate::context::Context;
use crate::volume::{Active, CLOSE_TIMEOUT};

/// A snapshot gets this tag when it is complete, with the time at which it was begun.
const TAKEN_TAG: &str = "xen-domctl.taken.";
/// How long the first resync of a snapshot's volume may stay at the same percentage.
const RESYNC_STALL_TIMEOUT: Duration = Duration::from_secs(120);

/// The tag of all snapshots of the domain `name`.
pub fn tag(name: &str) -> String {
    format!("xen-domctl.snapshot.{name}")
}

/// # Errors
/// `text` could not be part of a volume's name.
pub fn label(text: &str) -> Result<String, &'static str> {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte));
    if !is_plain || !(1..=32).contains(&text.len()) {
        return Err("a label has 1 to 32 letters, digits and _ . -");
    }
    Ok(text.into())
}

#[derive(Debug, Serialize)]
struct Snapshot {
    label: String,
    /// `None`: it is being taken, or that was interrupted.
    time: Option<u64>,
    size: u64,
    volume: Volume,
}

/// The domain's snapshots, the oldest one first.
fn all(context: &Context, name: &str) -> anyhow::Result<Vec<Snapshot>> {
    #[derive(Deserialize)]
    struct Row {
        lv_full_name: Volume,
        lv_size: String,
        lv_tags: String,
    }
    check_name(name).map_err(anyhow::Error::msg)?;
    let snapshot = |Row { lv_full_name: volume, lv_size, lv_tags }| {
        if !lv_tags.split(',').any(|own| own == tag(name)) {
            return None;
        }
        let label = volume.lv.strip_prefix(&format!("{name}_snap_")).unwrap_or(&volume.lv).to_owned();
        let time = lv_tags.split(',').find_map(|tag| tag.strip_prefix(TAKEN_TAG)?.parse().ok());
        Some(Snapshot { label, time, size: lv_size.parse().ok()?, volume })
    };
    let rows: Vec<Row> = context.vg_tool.report("lvs", "lv_full_name,lv_size,lv_tags")?;
    let mut all: Vec<_> = rows.into_iter().filter_map(snapshot).collect();
    all.sort_by_key(|snapshot| snapshot.time.unwrap_or(u64::MAX));
    Ok(all)
}

/// False also if vg-tool fails, because a domain needs no volume group.
pub fn has_any(context: &Context, name: &str) -> bool {
    all(context, name).is_ok_and(|all| !all.is_empty())
}

fn find(context: &Context, name: &str, label: &str) -> anyhow::Result<Option<Snapshot>> {
    Ok(all(context, name)?.into_iter().find(|snapshot| snapshot.label == label))
}

pub fn list(context: &Context, name: &str, json: bool) -> anyhow::Result<Exit> {
    let mut out = nines_cli::stdout();
    let mut rows = vec![["Label", "Taken", "MiB", "Volume"].map(String::from).to_vec()];
    for snapshot in all(context, name)? {
        if json {
            writeln!(out, "{}", serde_json::to_string(&snapshot)?)?;
        }
        let Snapshot { label, time, size, volume } = snapshot;
        rows.push(vec![label, time.map_or("unfinished".into(), utc), (size >> 20).to_string(), volume.to_string()]);
    }
    if !json {
        write!(out, "{}", aligned(&rows, &[0, 1, 3]))?;
    }
    Ok(Exit::Ok)
}

/// Takes the snapshot unless the domain has it. With `remove`, erases it if the domain has it.
pub fn snapshot(context: &Context, name: &str, label: &str, remove: bool, json: bool) -> anyhow::Result<Exit> {
    let former = find(context, name, label)?;
    let changed = if remove { former.is_some() } else { former.as_ref().is_none_or(|former| former.time.is_none()) };
    if let Some(former) = former
        && changed
    {
        erase_volume(context, &former.volume.to_string()).with_context(|| format!("{name}: {}", former.volume))?;
    }
    if changed && !remove {
        take(context, name, label)?;
    } else if !changed && !json {
        log(format_args!("{name}: has {} snapshot {label}; nothing is changed", if remove { "no" } else { "a" }));
    }
    if changed {
        crate::history::record_command(context, name);
    }
    report(name, changed, json)
}

fn take(context: &Context, name: &str, label: &str) -> anyhow::Result<()> {
    call_off_if(context, "snapshot", |domain, holder| {
        domain == name && Requester::of(holder) == Some(Requester::NightlyBackup)
    });
    let parts = backup::plan(context, name, None)?.parts;
    let group = parts.first().map(|part| part.saved.source_volume().vg.clone()).unwrap_or_default();
    // The table of contents has less than a million bytes, and the backup's other lines are short.
    let bytes = parts.iter().map(|part| part.saved.bytes).sum::<u64>() + (1 << 20);
    let volume = Volume { vg: group, lv: format!("{name}_snap_{label}") };
    let time = now();
    create_volume(context, name, &volume, bytes)?;

    let written = with_device(context, &volume, |path| {
        let device = OpenOptions::new().write(true).open(&path).with_context(|| path.display().to_string())?;
        backup::to_device(context, name, device)?;
        await_legs(context, &volume)
    });
    written
        .with_context(|| format!("{name}: the snapshot {label} is unfinished; repeat the command, or add --remove"))?;
    context.vg_tool.change("lvchange", &["--addtag", &format!("{TAKEN_TAG}{time}")], &[volume.to_string()])
}

/// Mirrors the volume if possible, so that a rollback works after the loss of a host.
fn create_volume(context: &Context, name: &str, volume: &Volume, bytes: u64) -> anyhow::Result<()> {
    // The backup overwrites the volume, and no guest reads it.
    let options = ["--yes", "--no-erase", "--name", &volume.lv, "--size", &format!("{bytes}b"), "--addtag", &tag(name)];
    let create = |kind: &[&str]| {
        context.vg_tool.change("lvcreate", &[&options, kind].concat(), std::slice::from_ref(&volume.vg))
    };
    if let Err(error) = create(&["--type", "raid1", "--mirrors", "1"]) {
        create(&[])?;
        log(format_args!("{name}: {volume} is not mirrored, and is lost with its disk: {error:#}"));
    }
    Ok(())
}

/// Waits for the first resync, which goes on only while the volume is active.
fn await_legs(context: &Context, volume: &Volume) -> anyhow::Result<()> {
    #[derive(Deserialize, PartialEq)]
    struct Row {
        vg_name: String,
        lv_name: String,
        copy_percent: String,
        copy_state: String,
    }
    let mut former = Vec::new();
    let mut changed = Instant::now();
    let leg = format!("[{}_rimage_", volume.lv);
    while changed.elapsed() < RESYNC_STALL_TIMEOUT && !context.is_interrupted() {
        let mut rows: Vec<Row> = context.vg_tool.report("lvs --all", "vg_name,lv_name,copy_percent,copy_state")?;
        rows.retain(|row| row.vg_name == volume.vg && (row.lv_name == volume.lv || row.lv_name.starts_with(&leg)));
        if rows.iter().all(|row| row.lv_name == volume.lv || row.copy_state == "current") {
            return Ok(());
        }
        if rows != former {
            former = rows;
            changed = Instant::now();
        }
        sleep(Duration::from_secs(1));
    }
    log(format_args!("{volume}: is complete, but only one of its copies is in sync"));
    Ok(())
}

pub fn rollback(context: &Context, name: &str, label: &str, json: bool) -> anyhow::Result<Exit> {
    let snapshot = find(context, name, label)?.filter(|snapshot| snapshot.time.is_some());
    let snapshot =
        snapshot.ok_or_else(|| No(format!("{name}: has no snapshot {label}: see xen-domctl snapshots {name}")))?;
    let mut cluster = context.cluster()?;
    cluster.catch_up()?;
    cluster.refuse_protected(name, "a rollback")?;
    if let Some(holder) = cluster.holder(name)? {
        return Err(No(format!("{name}: is on {}: shut it down first", holder.node)).into());
    }
    with_device(context, &snapshot.volume, |path| backup::roll_back(context, name, &path))?;
    report(name, true, json)
}

fn report(name: &str, changed: bool, json: bool) -> anyhow::Result<Exit> {
    if json {
        writeln!(nines_cli::stdout(), "{}", json!({ "name": name, "changed": changed }))?;
    }
    Ok(Exit::Ok)
}

/// Runs `work` with the path of the volume, which is active on this host meanwhile.
fn with_device(
    context: &Context,
    volume: &Volume,
    work: impl FnOnce(PathBuf) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let used = Use::alone(volume.clone());
    context.vg_tool.set(&used, Active::Exclusive, None)?;
    let done = work(Path::new("/dev").join(volume.to_string()));
    let deactivated = context.vg_tool.set_all(&[used], Active::No, CLOSE_TIMEOUT);
    done.and(deactivated)
}
