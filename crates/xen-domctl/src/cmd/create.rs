//! `xen-domctl create`: starts a domain on this host, for a person or for xen-keeper after a failure.
//!
//! It takes the domain's cluster lock, so that no other host starts it too. Then it chooses and activates the volumes,
//! and has xl build the domain. When a step fails, the steps before it are undone.

use std::collections::HashMap;
use std::fs::File;
use std::io::Read;
use std::os::fd::AsFd;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use nines_cli::{Exit, No, clean, log};
use nines_proto::records::copies::Record;
use nines_proto::records::history::Happening;
use nines_proto::records::outages::{Ledger, Why};
use nines_proto::records::{Access, Use, keys};
use nines_sys::poll::Polling;
use xen_host::domain::Domain;
use xen_host::identity::Identity;
use xen_host::notes::{self, Guard, Mark, RunDir};
use xen_host::program::CalledOff;
use xen_host::row::Row;
use xen_host::{NOT_BUILT, monitor};

use crate::cluster::late_writes::{wait_for_denials, wait_for_late_writes};
use crate::cluster::{Cluster, Held, registry};
use crate::context::Context;
use crate::enrolled::strangers::Arrival;
use crate::migrate::source::drain::await_bare_disks;
use crate::names::look_up;
use crate::volume::{Active, CLOSE_TIMEOUT, UNFINISHED, VolumeDisk, use_own_names, uses};
use crate::{enrolled, guest_md, nics, unfinished, whereabouts, xendomains};

/// Time between two checks whether volumes are open.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The options with which the administrator accepts data loss in order to start a domain.
#[derive(Debug, Default, clap::Args)]
pub struct Losses {
    /// Start from a stale copy of the data if no copy in sync is available; newer writes are lost
    #[arg(long, value_name = "REASON")]
    accept_stale: Option<String>,
    /// Boot a saved domain, as after a power cut; its file cannot be restored any more
    #[arg(long)]
    discard_saved: bool,
}

/// Starts the domain that a file describes, and returns its name.
pub fn create(context: &Context, file: &Path, losses: &Losses) -> anyhow::Result<String> {
    let mut domain = read_domain(context, file)?;
    xendomains::warn();

    crate::backup::lock::call_off_for_start(context, &domain.name);
    let run = RunDir::open()?;
    unfinished::take_over_rename_to(context, &run, &domain.name)?;
    let guard = run.guard(&domain.name)?;
    unfinished::take_over(context, &run, &domain.name, &guard)?;

    // xl is asked first: if it does not answer, nothing has been changed yet.
    let identity = Identity::of(&run, &domain.name)?;
    let mut table = context.xl.list_with(&identity)?;
    if context.is_for_keeper && !identity.among(&table).is_empty() {
        enrolled::clear_ended(context, &identity)?;
        table = context.xl.list_with(&identity)?;
    }
    refuse_running(&table, &identity)?;
    context.check_room(&run, &domain.name, domain.memory())?;

    let mut cluster = context.cluster()?;
    if losses.accept_stale.is_some() {
        cluster.refuse_protected(&domain.name, "losing its newest writes")?;
    }
    // Check that the domain leaves enough memory for the failover of the enrolled domains.
    let arrival = Arrival { name: &domain.name, host: None, memory: domain.memory() };
    let crowding = arrival.admit(context, &mut cluster)?;

    let uuid = match domain.uuid() {
        Some(uuid) => uuid,
        None => cluster.uuid_of(&domain.name)?,
    };
    domain.set_uuid(&uuid);
    nics::fix_addresses(&mut domain, &uuid);
    nics::prepare(&domain.name, &domain.vifs())?;
    if run.config(&domain.name).exists() && !identity.has_uuid() {
        refuse_open(context, &domain, "was the domain renamed? See xl list, and end it with xl destroy")?;
    } else if identity.has_zombie(&table) {
        refuse_open(context, &domain, "Xen cannot remove the domain's last run; see fivenines-trouble(7)")?;
        await_bare_disks(&domain, CLOSE_TIMEOUT)?;
    }
    let identity = identity.with(Some(uuid));
    refuse_running(&table, &identity)?;

    if losses.discard_saved {
        cluster.take_saved(&domain.name)?;
    } else {
        if !context.is_for_keeper {
            cluster.refuse_saved(&domain.name)?;
        }
        // Either the lock is free, or this host still has it because the domain has ended by itself.
        cluster.take(&domain.name)?;
    }

    let mut started = Started { guard: &guard, active: Vec::new(), halfway: false };
    if let Err(error) = started.start(context, &mut cluster, &mut domain, &run, losses) {
        return match started.undo(context, &mut cluster, &identity, &run) {
            Ok(()) => Err(error),
            Err(undo) => Err(anyhow!("{error:#}; the unfinished start could not be undone: {undo:#}")),
        };
    }

    nics::announce(&domain);
    if let Some(crowding) = crowding {
        crowding.publish(&mut cluster);
    }
    Ok(domain.name)
}

/// Reads and checks the enrolled file of the domain that `file` names, or else that file.
fn read_domain(context: &Context, file: &Path) -> anyhow::Result<Domain> {
    let (path, bytes) = if let Some(enrolled) = enrolled::file(context, file)? {
        enrolled
    } else {
        let path = look_up(file)?;
        let bytes = notes::read_bounded(&path).with_context(|| path.display().to_string())?;
        (path, bytes)
    };
    let mut domain = notes::parse(&bytes, &path, Path::exists)?;
    if let Some(text) = enrolled::completed(context, &domain.name, &bytes) {
        domain = notes::parse(text.as_bytes(), &path, Path::exists)?;
    }
    for warning in &domain.warnings {
        log(format_args!("{}:{warning}", path.display()));
    }

    // For a keeper, only Xen itself decides.
    if !context.is_for_keeper {
        domain.check_buildable().map_err(|why| No(format!("{}: {}", domain.name, clean(&why))))?;
    }
    if is_emulated() {
        domain.adapt_to_emulated_host();
    }
    Ok(domain)
}

/// Whether QEMU emulates this host. Reads only the start of /proc/cpuinfo, because all of it is slow on a large host.
fn is_emulated() -> bool {
    let mut start = [0; 512];
    let length = File::open("/proc/cpuinfo").and_then(|mut file| file.read(&mut start)).unwrap_or(0);
    String::from_utf8_lossy(&start[..length]).contains("QEMU")
}

/// Starts a domain for a keeper. If the start fails, the exit status tells the keeper whether the domain is to blame.
pub fn create_for_keeper(context: &Context, file: &Path) -> anyhow::Result<Exit> {
    match create(context, file, &Losses::default()) {
        Ok(name) => {
            let what = if was_lost(context, &name) { Happening::FailedOver } else { Happening::Started };
            crate::history::record_keeper_event(context, &name, what);
            Ok(Exit::Ok)
        }
        Err(error) if error.downcast_ref::<NotBuilt>().is_some() => {
            log(format_args!("{error:#}"));
            enrolled::check_memory(context, file)?;
            Ok(Exit::Code(NOT_BUILT))
        }
        Err(error) => Err(error),
    }
}

/// Whether the domain is down because its host has failed.
fn was_lost(context: &Context, name: &str) -> bool {
    let Ok(mut cluster) = context.cluster() else { return false };
    let Ok(Some(entry)) = cluster.last_seen_key(&keys::outages(name)) else { return false };
    let Ok(ledger) = serde_json::from_str::<Ledger>(&entry.value) else { return false };
    ledger.open.is_some_and(|open| open.why == Why::Host)
}

/// Refuses a domain that is on this host already, under any name.
pub fn refuse_running(table: &[Row], identity: &Identity) -> anyhow::Result<()> {
    let rows = identity.among(table);
    let Some(row) = rows.first() else { return Ok(()) };
    let name = &identity.name;
    let called = &row.name;
    let id = row.id;
    // If xl's monitor process still runs, it is about to remove or restart the domain that has shut down.
    let is_left_over = row.is_half_moved() || (row.state.contains('s') && monitor::of(name)?.is_none());
    let why = if is_left_over {
        format!("{name}: is here already, and not started again: {}", whereabouts::describe_row(name, row))
    } else {
        format!("{name}: runs here already, as {called} with id {id}")
    };
    Err(No(why).into())
}

/// Refuses a domain whose volumes are open on this host. For a domain that was started without a UUID and renamed
/// since, open volumes are the only sign that it still runs. For a zombie they mean that writes may be under way.
fn refuse_open(context: &Context, domain: &Domain, why: &str) -> anyhow::Result<()> {
    let polling = Polling::new(CLOSE_TIMEOUT, POLL_INTERVAL);
    loop {
        let volume_disks = context.vg_tool.volume_disks(domain)?;
        let written = |found: &&VolumeDisk| found.lv.open && domain.disks[found.disk].access == Access::Write;
        let Some(open) = volume_disks.iter().find(written) else { return Ok(()) };
        if !polling.again() {
            let name = &domain.name;
            let volume = &open.lv.volume;
            return Err(No(format!("{name}: its volume {volume} is open on this host: {why}")).into());
        }
    }
}

/// xl could not build the domain with this name, although nothing was missing on this host. Keepers count such
/// failures.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct NotBuilt(String);

/// The steps of a start that are done so far, so that they can be undone.
struct Started<'a> {
    guard: &'a Guard,
    /// The volumes that may have been activated.
    active: Vec<Use>,
    /// xl was killed while it built the domain, and may have left an incomplete domain.
    halfway: bool,
}

impl Started<'_> {
    fn start(
        &mut self,
        context: &Context,
        cluster: &mut Cluster,
        domain: &mut Domain,
        run: &RunDir,
        losses: &Losses,
    ) -> anyhow::Result<()> {
        let stop = context.signals.as_fd();
        let mut twin = None;
        let claimed = enrolled::twin::claim(cluster, run, &domain.name)?;
        if let Some(enrolled::twin::Claimed { id, domain: former }) = claimed
            && losses.accept_stale.is_none()
        {
            *domain = former;
            twin = Some(id);
        }

        let mut copies = cluster.copies_of(&domain.name)?;
        let mut missing = match &copies {
            Some(entry) => wait_for_denials(cluster, &entry.record)?,
            None => HashMap::new(),
        };
        let recorded = copies.as_ref().map_or(&[][..], |entry| &entry.record.copies);
        let (volume_disks, removed) = context.vg_tool.volume_disks_degraded(domain, recorded)?;
        let is_half_restored = |disk: &&VolumeDisk| disk.lv.tags.iter().any(|tag| tag == UNFINISHED);
        if let Some(VolumeDisk { lv, .. }) = volume_disks.iter().find(is_half_restored) {
            let name = &domain.name;
            let volume = &lv.volume;
            return Err(
                No(format!("{name}: a rollback or restore of {volume} is unfinished: repeat that command")).into()
            );
        }
        use_own_names(domain, &volume_disks);
        let volumes = uses(domain, &volume_disks);
        self.clear_former(context, &domain.name, run, &volumes)?;

        enrolled::admit(context, cluster, &domain.name)?;
        if losses.discard_saved {
            cluster.discard_saved(&domain.name)?;
        } else if let Err(error) = cluster.refuse_saved(&domain.name) {
            // A host may have failed between saving an enrolled domain and marking it as stopped.
            if error.downcast_ref::<No>().is_some() {
                cluster.keep_saved(&domain.name)?;
            }
            return Err(error);
        }

        let record = registry::entry_of(domain, volumes.clone());
        let node = cluster.client.status()?.node;
        // If a running domain has no entry in the cluster, its note on this host tells its volumes.
        let noted = |held: &Held| {
            if held.holder.node != node {
                return None;
            }
            let Ok(Some(domain)) = run.read(&held.domain) else { return None };
            let volumes = context.vg_tool.uses(&domain).unwrap_or_default();
            Some(registry::entry_of(&domain, volumes))
        };
        cluster.claim(&domain.name, &record, noted)?;
        guest_md::admit(cluster, domain, &volume_disks, copies.as_mut())?;

        run.unmark(&domain.name, Mark::Paused)?;
        run.unmark(&domain.name, Mark::Hung)?;
        run.write(&domain.name, &domain.to_xl())?;
        if copies.is_some() {
            crate::gates::remove_closed_gates(&context.vg_tool, &volumes)?;
        }
        let record = copies.as_ref().map(|entry| &entry.record);
        self.activate(context, &volumes, &volume_disks, record, losses.accept_stale.as_deref(), &mut missing)?;
        let present: Vec<_> = volumes.into_iter().filter(|used| !missing.contains_key(&used.id)).collect();
        context.vg_tool.check_active(&present)?;
        wait_for_late_writes(&present)?;
        if let Some(entry) = copies {
            let found = guest_md::FoundVolumes { volume_disks: &volume_disks, removed: &removed, missing: &missing };
            guest_md::choose_copies(&context.vg_tool, cluster, domain, found, entry, losses.accept_stale.as_deref())?;
        }

        let config = run.write(&domain.name, &domain.to_xl())?;
        let has_resumed = enrolled::twin::resume(context, run, &domain.name, self.guard, twin.as_deref())?;
        if has_resumed {
            xen_host::pygrub::warn_of_twin(domain);
            return Ok(());
        }
        let Err(error) = context.xl.create(domain, &config, self.guard, stop) else { return Ok(()) };
        let called_off = error.downcast_ref::<CalledOff>();
        self.halfway = called_off.is_some();
        // The domain is not to blame if somebody interrupts its start.
        Err(if called_off == Some(&CalledOff::Interrupted) {
            error.context(domain.name.clone())
        } else {
            error.context(NotBuilt(domain.name.clone()))
        })
    }

    /// Activates the volumes that are not `missing`. If the domain has a `record` of copies, each unusable volume that
    /// may be a copy is added to `missing`, with the reason. `stale` is the administrator's reason to use a stale leg.
    fn activate(
        &mut self,
        context: &Context,
        volumes: &[Use],
        volume_disks: &[VolumeDisk],
        record: Option<&Record>,
        stale: Option<&str>,
        missing: &mut HashMap<String, String>,
    ) -> anyhow::Result<()> {
        // Shared volumes are used even if their storage host has not yet denied access to a fenced host.
        missing.retain(|id, _| volumes.iter().any(|used| used.id == *id && used.access == Access::Write));
        for used in volumes {
            let Some(VolumeDisk { lv, .. }) = volume_disks.iter().find(|found| found.lv.id == used.id) else {
                continue;
            };
            let may_be_copy = record.is_some() && used.access == Access::Write && lv.clustered;
            if may_be_copy && lv.lacks_disk && !lv.active {
                missing.insert(used.id.clone(), "one of its disks is missing on this host".to_owned());
            }
            if missing.contains_key(&used.id) {
                // The volume may still be active after a crash. Deactivate it, or vg-keeper assumes the guest uses it.
                if lv.active {
                    context.vg_tool.set_all(std::slice::from_ref(used), Active::No, CLOSE_TIMEOUT)?;
                }
                continue;
            }

            // Remember the volume for `undo` before lvchange runs, because an interrupted lvchange may activate it.
            if !self.active.contains(used) {
                self.active.push(used.clone());
            }
            let stop = Some(context.signals.as_fd());
            let is_half = record.is_some_and(|record| record.copy(&used.id).is_some());
            if let Some(reason) = stale
                && lv.mirrored
                && used.access == Access::Write
                && !is_half
            {
                // The guest has no other copy of this volume. So use the stale leg; the domain cannot start without it.
                context.vg_tool.accept_stale(used, reason, stop)?;
                continue;
            }
            match context.vg_tool.set(used, Active::Exclusive, stop) {
                // If the volume is one of several copies, the domain may start from another one.
                Err(error) if may_be_copy && error.downcast_ref::<CalledOff>().is_none() => {
                    missing.insert(used.id.clone(), format!("it cannot be activated on this host ({error:#})"));
                }
                set => set?,
            }
        }
        Ok(())
    }

    /// Deactivates the volumes that are left from the domain's previous run and are no longer in its configuration.
    fn clear_former(&mut self, context: &Context, name: &str, run: &RunDir, now: &[Use]) -> anyhow::Result<()> {
        let Ok(Some(former)) = run.read(name) else { return Ok(()) };
        let volumes = context.vg_tool.uses(&former)?.into_iter();
        let (kept, gone): (Vec<_>, Vec<_>) = volumes.partition(|used| now.iter().any(|now| now.volume == used.volume));
        self.active = kept;
        context.vg_tool.deactivate(run, name, &gone, CLOSE_TIMEOUT)
    }

    /// Undoes the start in reverse order, and goes on if a step fails. A domain that may be alive keeps its volumes
    /// and its lock.
    fn undo(self, context: &Context, cluster: &mut Cluster, identity: &Identity, run: &RunDir) -> anyhow::Result<()> {
        let name = &identity.name;
        if self.halfway {
            context.xl.clear_away(identity.clone())?;
        } else if let Some(row) = context.xl.find(identity)?.first() {
            // xl removes a domain that it could not build. So this listed domain is one that xl has rebooted.
            bail!("{name} keeps its volumes and its lock: {}", whereabouts::describe_row(name, row));
        }
        let volumes = context.vg_tool.deactivate(run, name, &self.active, CLOSE_TIMEOUT);
        let forgotten = run.forget(name);
        let released = cluster.release(name);
        volumes.and(forgotten).and(released)
    }
}
