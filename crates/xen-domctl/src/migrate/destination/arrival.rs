//! Prepares this host for a domain that arrives by migration, and finds out whether xl has started the domain.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};
use nines_cli::log;
use replica::KeeperLock;
use replica::host_raid::parked::{self, Requests};
use xen_host::blkfront::queues::{self, Queues};
use xen_host::needs;
use xen_host::notes::{self, RunDir};

use super::Found;
use crate::cluster::Cluster;
use crate::migrate::driver::Moving;
use crate::migrate::message::Start;
use crate::volume::{Active, write_cache};

/// Refuses the domain if a maintenance of this host has begun since the source's own check. A maintenance that begins
/// after this check waits for the domain, because a host with an offered lock does not count as empty.
pub fn refuse_maintenance(domain: &Moving, socket: Option<PathBuf>) -> anyhow::Result<()> {
    Cluster::connect(socket)?.refuse_own_maintenance(&domain.name)
}

/// Checks the configuration and the disks, writes the domain's note, and activates its volumes.
pub fn prepare(domain: &Moving, start: &Start) -> anyhow::Result<()> {
    check_and_note(&domain.run, &domain.name, start)?;
    domain.share(Duration::ZERO)?;
    domain.set_mirrored(Active::Parked)?;
    domain.vg_tool.check_active(&domain.volumes)?;
    let singles = if KeeperLock::is_running() { &start.singles[..] } else { &[] };
    domain.vg_tool.gate(&[&start.gated[..], singles].concat())?;
    // qemu reads each disk's first sector when it starts, to guess a geometry. It does without that sector, but it would
    // wait for it for ever: the volume becomes active only after qemu is ready.
    if has_qemu(domain)? {
        set_parked(domain, Requests::Fail)?;
    }
    Ok(())
}

/// The last steps before the new, still paused domain may run. Returns xl's id of the domain. `None`: it has no disks
/// to connect.
pub fn finish(domain: &Moving, start: &Start) -> anyhow::Result<Option<u32>> {
    let id = keep_queues(domain, &start.queues).context("cannot give its disks the same number of queues as before")?;
    if has_qemu(domain)? {
        set_parked(domain, Requests::Wait)?;
    }
    Ok(id)
}

/// Undoes [`prepare`], after the domain's copy on this host was destroyed.
pub fn undo(domain: &Moving) -> anyhow::Result<()> {
    // A program that has read from a parked volume keeps it open until it has an answer, even if it was killed.
    // If this fails and matters, the deactivation fails too.
    let _ = set_parked(domain, Requests::Fail);
    domain.deactivate()?;
    domain.run.forget(&domain.name)
}

fn has_qemu(domain: &Moving) -> anyhow::Result<bool> {
    Ok(domain.run.read(&domain.name)?.is_some_and(|noted| noted.is_hvm()))
}

/// Sets whether requests to the parked volumes wait or fail.
fn set_parked(domain: &Moving, requests: Requests) -> anyhow::Result<()> {
    for (vg, lv) in domain.mirrored.iter().filter_map(|name| name.split_once('/')) {
        parked::set(vg, lv, requests).with_context(|| format!("{vg}/{lv}"))?;
    }
    Ok(())
}

/// Checks that the configuration in `start` can run on this host, and writes it to the domain's note.
fn check_and_note(run: &RunDir, name: &str, start: &Start) -> anyhow::Result<()> {
    let config = run.config(name);
    let domain = notes::parse_note(start.config.as_bytes(), &config)?;
    if domain.name != name {
        bail!("the configuration that arrived is that of the domain {}", domain.name);
    }
    if let Some(missing) = start.paths.iter().find(|path| !Path::new(path).exists()) {
        bail!("its disk {missing} is not on this host");
    }
    write_cache::check(&start.caches).map_err(anyhow::Error::msg)?;
    // These files were not checked before the migration if their list was too long for the greeting.
    for path in needs::files(&domain).iter().filter(|path| !Path::new(path).exists()) {
        log(format_args!("{name}: {path} is not on this host, and its next boot will need it"));
    }
    run.write(name, &domain.to_xl()).map(drop)
}

/// Offers the new, still paused domain the same number of queues for each disk as it had on the source, and notes
/// that its guest will not boot.
fn keep_queues(domain: &Moving, queues: &Queues) -> anyhow::Result<Option<u32>> {
    if queues.is_empty() {
        return Ok(None);
    }
    let rows = domain.xl.find(&domain.identity()?.by_uuid())?;
    for row in &rows {
        domain.run.mark_resumed(&domain.name, row.id);
        queues::offer(row.id, queues)?;
    }
    Ok(rows.last().map(|row| row.id))
}

/// Finds the domain in xl's table, and unpauses it if xl was ended before it could do that.
pub fn inspect(domain: &Moving) -> anyhow::Result<Found> {
    let xl = &domain.xl;
    let identity = domain.identity()?.by_uuid();
    let rows = xl.find(&identity)?;
    if rows.is_empty() {
        return Ok(Found::Nothing);
    }
    let Some(row) = rows.iter().find(|row| !row.is_half_moved()) else { return Ok(Found::Incoming) };

    // xl renames the domain before it unpauses it, and may have been killed in between.
    if row.state.contains('p') {
        xl.unpause(row.id)?;
        // xl's exit status is 0 even if the domain stays paused.
        if xl.find(&identity)?.iter().any(|now| now.id == row.id && now.state.contains('p')) {
            bail!("{}: is still paused after xl unpause {}", identity.name, row.id);
        }
    }
    Ok(Found::Named)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_configuration_of_another_domain_or_a_missing_disk_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let run = RunDir::at(directory.path().into()).unwrap();
        let mut start = Start {
            offer: 1,
            config: "name = \"g\"\nkernel = \"/k\"\n".into(),
            paths: vec!["/nonexistent/disk".into()],
            ..Start::default()
        };
        let refused = |name: &str, start: &Start| format!("{:#}", check_and_note(&run, name, start).unwrap_err());
        assert_eq!(refused("other", &start), "the configuration that arrived is that of the domain g");
        assert_eq!(refused("g", &start), "its disk /nonexistent/disk is not on this host");
        start.paths.clear();
        check_and_note(&run, "g", &start).unwrap();
        assert!(run.read("g").unwrap().is_some());
        start.config = "name = 7".into();
        assert!(refused("g", &start).ends_with("/g.cfg:1:8: `name' must be a string"));
    }
}
