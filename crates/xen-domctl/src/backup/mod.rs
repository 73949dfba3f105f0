//! The programs domu-backup(8) and domu-restore(8), which back a domain up and restore it. This file has the entry
//! points of a backup, and sends it to the domain's host. The crate [`backup_store`] has the formats, and runs restic.
//!
//! ```text
//! survey, plan  which volumes and copies are read
//! lock          one backup of a domain at a time, and how other commands call it off
//! work, undo    notices an early end, and undoes all steps, also after SIGKILL
//! frozen        the volumes as they are at one moment
//! to_file       a backup to a file or a pipe
//! room          refuses a backup file that is larger than the free space
//! to_restic     a backup in pieces; `changed` decides which of them are read
//! rot, legs     which leg of a raid1 still agrees with the last backup
//! records       what the cluster remembers of backups
//! nightly       domu-backup --all
//! restore       domu-restore
//! ```

mod args;
mod changed;
mod frozen;
mod legs;
pub(crate) mod lock;
mod nightly;
mod plan;
mod records;
mod restore;
mod room;
pub(crate) mod rot;
mod survey;
#[cfg(test)]
mod tests;
mod to_file;
mod to_restic;
mod undo;
mod work;

use std::path::Path;

use anyhow::{anyhow, ensure};
use backup_store::settings::Settings;
use nines_cli::{Exit, No, now};
use nix::sys::signal::{SigSet, Signal};
use xen_host::domain::check_name;

use crate::context::{Context, ending_signals};
use crate::migrate;
use crate::remote::client::{Host, Input};
pub(crate) use args::Options;
pub(crate) use restore::roll_back;
pub use restore::{EXTRACTOR, READER, extract_unprivileged, read_for_nbdkit, restore};
pub(crate) use survey::plan;
use to_file::Output;
pub(crate) use to_file::to_device;
pub use undo::{GUARDIAN, guardian};
use work::Work;

/// One backup to make.
#[derive(Debug, Clone, Copy, Default)]
struct Order<'a> {
    name: &'a str,
    /// The domain file that the user has named.
    file: Option<&'a Path>,
    /// In MiB.
    snapshot_size: Option<u64>,
    /// When the night began, for a nightly backup.
    night: Option<u64>,
}

/// The program domu-backup.
///
/// # Errors
/// Why the backup is not complete.
pub fn back_up(args: &args::Backup) -> anyhow::Result<Exit> {
    let context = context()?;
    let snapshot_size = args.options.snapshot_size;
    let Some(name) = &args.name else {
        needs_root()?;
        return work::exit(&context, nightly::run(&context, snapshot_size).map(|()| Exit::Ok));
    };
    let order = Order { name, file: args.file.as_deref(), snapshot_size, night: None };
    work::exit(&context, back_up_anywhere(&context, order, args.output.as_deref(), false))
}

/// `xen-domctl backup`, which is how a backup reaches its domain's host.
pub(crate) fn as_verb(context: &Context, name: &str, options: &Options, is_here: bool) -> anyhow::Result<Exit> {
    let order = Order { name, snapshot_size: options.snapshot_size, ..Order::default() };
    let output = if options.restic { None } else { Some(Path::new("-")) };
    work::exit(context, back_up_anywhere(context, order, output, is_here))
}

/// Makes the backup on the host that has the domain, or on this host if `is_here`. `output` is the file to write.
/// Without it the backup goes to restic.
fn back_up_anywhere(context: &Context, order: Order<'_>, output: Option<&Path>, is_here: bool) -> anyhow::Result<Exit> {
    let name = order.name;
    check_name(name).map_err(|_| anyhow!("`{}' is not the name of a domain", nines_cli::clean(name)))?;
    if let Some(file) = order.file {
        ensure!(file.is_file(), "{}: no such file", file.display());
    }
    needs_root()?;

    Work::run(context, |work| {
        if !is_here && let Some(host) = Host::of(context, name) {
            return back_up_on_host(work, &host, order, output);
        }
        match output {
            Some(path) => to_file::back_up(work, order, Output::open(work, path)?)?,
            None => to_restic::back_up(work, order)?,
        }
        Ok(Exit::Ok)
    })
}

fn back_up_on_host(work: &Work<'_>, host: &Host, order: Order<'_>, output: Option<&Path>) -> anyhow::Result<Exit> {
    let name = order.name;
    let signals = &work.context.signals;
    let time = now();
    let only_there = |what| {
        No(format!(
            "{name}: is on {}, and {what} cannot be used from another host: make the backup there",
            host.member.name
        ))
    };
    ensure!(order.file.is_none(), only_there("--file"));
    ensure!(output.is_some() || !Settings::of_environment().has_repository(), only_there("this shell's repository"));

    let mut words = vec!["backup".to_owned(), name.to_owned()];
    if let Some(size) = order.snapshot_size {
        words.push(format!("--snapshot-size={size}"));
    }
    if output.is_none() {
        words.push("--restic".into());
    }

    let output = output.map(|path| Output::open(work, path)).transpose()?;
    let session = host.connect(&migrate::Options::default())?;
    let Some(mut output) = output else { return host.run(session, words, Input::None, signals) };
    let exit = host.run_into(session, words, Input::None, signals, &mut |bytes| output.write(bytes))?;
    if exit == Exit::Code(0) {
        output.finish(name, time)?;
    }
    Ok(exit)
}

fn context() -> anyhow::Result<Context> {
    // After Ctrl-Z a backup could not give way to another command.
    SigSet::from(Signal::SIGTSTP).thread_block()?;
    Ok(Context { is_lasting: true, ..Context::new(None, ending_signals())? })
}

fn needs_root() -> anyhow::Result<()> {
    ensure!(nix::unistd::geteuid().is_root(), "only root can do that");
    Ok(())
}

/// `word` as one word of a command line that a person reads, so with quotes only where they are needed.
fn quoted(word: &str) -> String {
    let is_plain = word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.,:+-/@".contains(&byte));
    if is_plain { word.into() } else { nines_cli::shell_quoted(&nines_cli::clean(word)) }
}

/// 16 random hexadecimal digits.
fn random_id() -> anyhow::Result<String> {
    let uuid = crate::cluster::registry::new_uuid()?;
    Ok(uuid.chars().take(8).chain(uuid.chars().rev().take(8)).collect())
}
