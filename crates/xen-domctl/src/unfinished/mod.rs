//! Crash recovery for commands with several steps. Each such command first records its [`Work`]. [`finish`] then
//! completes or undoes the work, depending on the domain's state. The command calls it after success and after failure.
//! If the command is killed, xen-keeper or the next command for the domain calls it.

mod rename;
pub mod save;

use std::os::fd::AsFd;
use std::path::PathBuf;

use anyhow::{Context as _, anyhow};
use nines_cli::log;
use serde::{Deserialize, Serialize};
use xen_host::disk::Disk;
use xen_host::domain::Domain;
use xen_host::identity::Identity;
use xen_host::notes::{Guard, Mark, RunDir, remove};
use xen_host::xl::BlockDevice;

use crate::context::Context;
use crate::pause;
use crate::volume::CLOSE_TIMEOUT;

/// The work that a command has begun.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "work", rename_all = "kebab-case")]
pub enum Work {
    /// xl writes the domain's memory to `part`. Nothing is recorded in the cluster yet.
    Write {
        part: PathBuf,
        /// The domain is to be unpaused afterwards.
        resume: bool,
    },
    /// The file of a save is complete, and the key `xen/saved/NAME` may have been written.
    Save {
        part: PathBuf,
        file: PathBuf,
        /// The token in the file's trailer, which tells this save from any other.
        token: String,
    },
    /// The domain is being built from its file. `resume`: it is to be unpaused afterwards.
    Restore { resume: bool },
    /// This disk is being attached to the domain, or detached from it.
    Disk { specification: String },
    /// Rebuilding a rebooting domain that has no xl monitor process.
    Reboot,
    /// A rename. `was_up`: when it began, the domain was enrolled with the state `Up`.
    Rename { to: String, was_up: bool },
}

impl Work {
    /// Records the work in a file beside the domain's note.
    pub fn begin(&self, run: &RunDir, name: &str) -> anyhow::Result<()> {
        run.mark(name, Mark::Work, &serde_json::to_string(self)?)
    }

    /// The recorded work of the domain. `None`: there is none.
    fn of(run: &RunDir, name: &str) -> anyhow::Result<Option<Self>> {
        let read = |text: String| {
            serde_json::from_str(&text)
                .with_context(|| format!("{name}: cannot read the record of an unfinished command, `{text}'"))
        };
        run.marked(name, Mark::Work).map(read).transpose()
    }

    /// Whether this work blocks the domain and is retried until it is finished. All other work is tried only once.
    fn must_be_retried(&self) -> bool {
        matches!(self, Self::Save { .. } | Self::Restore { .. } | Self::Rename { .. })
    }

    fn noun(&self) -> &'static str {
        match self {
            Self::Write { .. } => "a save or a dump",
            Self::Save { .. } => "a save",
            Self::Restore { .. } => "a restore",
            Self::Disk { .. } => "a change of its disks",
            Self::Reboot => "a reboot",
            Self::Rename { .. } => "a rename",
        }
    }
}

/// Finishes or undoes the work that was begun for the domain, if there is any.
pub fn finish(context: &Context, run: &RunDir, name: &str, guard: &Guard) -> anyhow::Result<()> {
    let Some(work) = Work::of(run, name)? else { return Ok(()) };
    let identity = Identity::of(run, name)?.by_uuid();
    let finished = match &work {
        Work::Write { part, resume } => {
            let resumed = if *resume { pause::resume(context, run, &identity) } else { Ok(()) };
            let removed = remove(part);
            resumed.and(removed)
        }
        Work::Save { part, file, token } => save::finish_save(context, run, &identity, part, file, token),
        Work::Restore { resume } => save::finish_restore(context, run, &identity, *resume),
        Work::Disk { specification } => finish_disk(context, run, &identity, specification),
        Work::Reboot => finish_reboot(context, run, &identity, guard),
        Work::Rename { to, was_up } => rename::finish(context, run, &identity, to, *was_up),
    };
    if finished.is_err() && work.must_be_retried() {
        let noun = work.noun();
        return finished
            .context(format!("{name}: {noun} is unfinished, and xen-keeper or the next command tries again"));
    }
    run.unmark(name, Mark::Work)?;
    finished
}

/// As [`finish`], after a command's steps have ended with `done`. An error says which state the domain is left in.
pub fn conclude(
    context: &Context,
    run: &RunDir,
    name: &str,
    guard: &Guard,
    done: anyhow::Result<()>,
) -> anyhow::Result<()> {
    let finished = finish(context, run, name, guard);
    match (done, finished) {
        (Ok(()), Ok(())) => Ok(()),
        (Err(error), Ok(())) => {
            let text = format!("{error:#}; {}", context.describe_state(run, name));
            Err(if error.is::<nines_cli::No>() { nines_cli::No(text).into() } else { anyhow!(text) })
        }
        (Ok(()), Err(error)) => Err(anyhow!("{error:#}; {}", context.describe_state(run, name))),
        (Err(error), Err(undo)) => Err(anyhow!("{error:#}; {undo:#}")),
    }
}

/// As [`finish`], for work that another process has left unfinished.
pub fn take_over(context: &Context, run: &RunDir, name: &str, guard: &Guard) -> anyhow::Result<()> {
    let Some(work) = Work::of(run, name)? else { return Ok(()) };
    log(format_args!("{name}: clearing up after {} that was not finished", work.noun()));
    finish(context, run, name, guard)
}

/// Finishes an interrupted rename whose new name is `name`. The caller must not hold the guard of `name` yet.
pub fn take_over_rename_to(context: &Context, run: &RunDir, name: &str) -> anyhow::Result<()> {
    for former in run.with_mark(Mark::Work)? {
        if matches!(Work::of(run, &former), Ok(Some(Work::Rename { to, .. })) if to == name) {
            take_over(context, run, &former, &run.guard(&former)?)?;
        }
    }
    Ok(())
}

/// Gives up the work for a domain that is about to be destroyed.
pub fn abandon(context: &Context, run: &RunDir, name: &str, guard: &Guard) -> anyhow::Result<()> {
    match Work::of(run, name).unwrap_or_default() {
        Some(Work::Rename { .. }) => return take_over(context, run, name, guard),
        Some(Work::Write { part, .. } | Work::Save { part, .. }) => remove(&part)?,
        Some(Work::Restore { .. } | Work::Disk { .. } | Work::Reboot) | None => {}
    }
    run.unmark(name, Mark::Work)
}

/// Undoes all that `block-attach` has done for this disk, unless the guest has the disk.
fn finish_disk(context: &Context, run: &RunDir, identity: &Identity, specification: &str) -> anyhow::Result<()> {
    let name = &identity.name;
    let disk = Disk::parse(specification).map_err(anyhow::Error::msg)?;
    // The path is compared too, because somebody may have attached another disk under this name with plain xl.
    let is_it = |own: &BlockDevice| own.vdev == disk.vdev && disk.path().is_none_or(|path| own.pdev_path == path);
    for row in context.xl.find(identity)? {
        if context.xl.devices(row.id)?.disks.iter().any(is_it) {
            return Ok(());
        }
    }

    let Some(mut domain) = run.read(name)? else { return Ok(()) };
    let was_noted = domain.disks.iter().any(|own| own.specification == specification);
    domain.remove_disk(specification);
    let mut volumes = context.vg_tool.uses(&Domain { disks: vec![disk], ..domain.clone() })?;
    if !volumes.is_empty() {
        let others = context.vg_tool.uses(&domain)?;
        volumes.retain(|used| others.iter().all(|other| other.id != used.id));
    }
    if let [used] = &volumes[..] {
        // Only a volume from the domain's note is deactivated. Any other volume may belong to another domain.
        if was_noted {
            context.vg_tool.deactivate(run, name, &volumes, CLOSE_TIMEOUT)?;
        }
        let mut cluster = context.cluster()?;
        cluster.change_copies(name, |record| record.singles.retain(|single| single.id != used.id))?;
        let mut record = cluster.registered(name)?.value;
        record.volumes.retain(|own| own.id != used.id);
        cluster.register(name, &record)?;
    }
    run.write(name, &domain.to_xl()).map(drop)
}

fn finish_reboot(context: &Context, run: &RunDir, identity: &Identity, guard: &Guard) -> anyhow::Result<()> {
    if context.xl.find(identity)?.iter().any(|row| !row.has_ended()) {
        return Ok(());
    }
    context.cluster()?.require_ours(&identity.name)?;
    let domain = run.require(&identity.name)?;
    context.xl.destroy(identity)?;
    run.unmark(&identity.name, Mark::Paused)?;
    context
        .xl
        .create(&domain, &run.config(&identity.name), guard, context.signals.as_fd())
        .context(identity.name.clone())
}
