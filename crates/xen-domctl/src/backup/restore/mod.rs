//! The program domu-restore. This file finds and opens the backup, in a file or in restic, and then does what the
//! options ask for: it lists backups, checks one, extracts a file from it, or restores it in place or as a new domain.

mod candidates;
mod extract;
pub(super) mod file;
mod in_place;
mod lacking;
mod lost;
mod new_domain;
mod places;
mod source;

use std::io::Write;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use backup_store::catalog::{Catalog, Stored};
use backup_store::restic::Restic;
use backup_store::settings::Settings;
use nines_cli::{Exit, No, clean, log, now};
use nines_proto::records::{Backup, Repository, keys};
use serde::Serialize;
use xen_host::domain::check_name;

use super::args::Restore;
use super::lock::{Purpose, RepositoryLock};
use super::work::{self, Work};
use super::{needs_root, random_id, records, to_restic};
use crate::context::Context;
pub use extract::{EXTRACTOR, READER, extract_unprivileged, read_for_nbdkit};
use source::{Place, Source};

/// # Errors
/// [`No`]: the backup is damaged or missing, or a name is in use.
pub fn restore(args: &Restore) -> anyhow::Result<Exit> {
    if let Some(path) = &args.extract {
        extract::check(path)?;
    }
    if let Some(name) = &args.name {
        check_name(name).map_err(anyhow::Error::msg)?;
        needs_root()?;
    }
    let context = Context { is_confirmed: args.yes, ..super::context()? };
    let input = args.input.clone().unwrap_or_default();
    let done = Work::run(&context, |work| {
        if args.restic || args.list {
            from_restic(work, args, &input.to_string_lossy())
        } else {
            from_file(work, args, &input)
        }
    });
    work::exit(&context, done)
}

fn from_file(work: &Work<'_>, args: &Restore, input: &Path) -> anyhow::Result<Exit> {
    ensure!(args.cluster.is_none(), "--cluster needs --restic");
    let is_standard = input == Path::new("-");
    let is_pipe =
        is_standard || input.metadata().is_ok_and(|it| it.file_type().is_fifo() || it.file_type().is_char_device());
    ensure!(!is_pipe || !args.in_place, "--in-place reads the backup twice: name a file");
    ensure!(!is_pipe || args.extract.is_none(), "--extract cannot read a pipe: name a file");

    let label = if is_standard { "standard input".into() } else { input.to_string_lossy() };
    let source = Source::open(work, Place::File(input), &label, args.salvage)?;
    act(work, args, source)
}

/// For `xen-domctl rollback`: restores the domain in place, from the backup that a snapshot has put on `device`.
pub fn roll_back(context: &Context, name: &str, device: &Path) -> anyhow::Result<()> {
    Work::run(context, |work| {
        let salvages = false;
        let mut source = Source::open(work, Place::File(device), &device.to_string_lossy(), salvages)?;
        let all: Vec<_> = (0..source.contents().volumes.len()).collect();
        let message = in_place::restore(work, &mut source, name, &all)?;
        log(format_args!("{message}"));
        Ok(())
    })
}

/// A name for a folder to mount a backup in.
fn new_folder() -> anyhow::Result<PathBuf> {
    Ok(format!("/run/domu-restore.{}", random_id()?).into())
}

/// `wanted` is a domain's name, a guest's id, or NAME@ID.
fn from_restic(work: &Work<'_>, args: &Restore, wanted: &str) -> anyhow::Result<Exit> {
    let context = work.context;
    let watch = || work.check();
    let environment = Settings::of_environment();
    let settings = if environment.has_repository() { environment } else { Settings::read("")? };
    let restic = Restic::new(&settings, &watch)?;
    restic.skips_cache.set(args.check || args.salvage);
    // A prune would remove packs that restic has already looked up. But a restore needs neither a cluster nor its locks.
    if !args.list {
        let shared = to_restic::lock_repository(work, Purpose::Restore).ok();
        work.repository.replace(shared.map(|shared| RepositoryLock::new(shared, Purpose::Restore)));
    }

    // The cluster knows a guest by its id, also after a rename. The record is read first, because it is written last.
    let record_of = |name: &str| records::last_seen::<Backup>(context, &keys::backup(name));
    let record = record_of(wanted);
    let mut catalog = restic.retry_uncached(|| Catalog::read(&restic))?;
    if !catalog.unreadable.is_empty() && !restic.skips_cache.get() {
        restic.skips_cache.set(true);
        log(format_args!("trying again without restic's cache"));
        catalog = Catalog::read(&restic)?;
    }
    if let Some(cluster) = &args.cluster {
        catalog.narrow(cluster);
    }
    if args.list {
        return list(&catalog, wanted, &record.guest, args.json);
    }

    let own: Repository = records::last_seen(context, keys::REPOSITORY);
    let stored = match catalog.hidden_by_name(wanted, &record.guest) {
        Some(renamed) => renamed,
        None => catalog.find(wanted, Some(&own.cluster)).with_context(|| wanted.to_owned())?,
    };
    let label = stored.label();
    let name = args.name.as_deref().unwrap_or(wanted);
    let own_record = record_of(name);
    let is_its_own = stored.guest() == Some(&own_record.guest);
    let is_doubtful =
        args.in_place && stored.guest().is_some() && !is_its_own && stored.name() == Some(name) && wanted != label;
    ensure!(
        !is_doubtful,
        No(format!(
            "{wanted}: its newest backup is of another guest of that name: to restore it all the same, name the backup {label}"
        ))
    );

    let source = Source::open(work, Place::Restic(&restic, stored), wanted, args.salvage)?;
    if wanted != label {
        let is_ours = args.cluster.as_ref().is_none_or(|cluster| *cluster == own.cluster);
        // A guest's id has no record, but its name has.
        let record = if stored.guest() == Some(wanted) && is_its_own { &own_record } else { &record };
        let record = if is_ours { record } else { &Backup::default() };
        candidates::refuse(args, stored, &catalog.objections(wanted, stored, source.contents().time, record))?;
    }
    if catalog.is_suspect(stored) {
        log(format_args!("{label}: is suspect, and may lack writes: see domu-backup(8)"));
    }

    // An older backup says nothing about the pieces that only later ones have.
    let is_last = catalog.of_guest(stored.guest().unwrap_or_default()).next_back() == Some(stored)
        && own_record.last_in_restic().is_none_or(|time| time <= source.contents().time);
    let exit = act(work, args, source)?;
    if args.check && is_its_own && is_last && exit == Exit::Ok {
        // The answer is given, and stays true without a majority.
        let _ =
            records::change(&mut context.cluster()?, &keys::backup(name), |it: &mut Backup| it.verified = Some(now()));
    }
    Ok(exit)
}

/// Extracts from the open backup, restores it or checks it, and prints the result.
fn act<'a>(work: &'a Work<'a>, args: &Restore, mut source: Source<'a>) -> anyhow::Result<Exit> {
    let volumes = &source.contents().volumes;
    let chosen: Vec<_> =
        (0..volumes.len()).filter(|at| args.only.iter().all(|it| volumes[*at].copies.contains(it))).collect();
    let names = || volumes.iter().map(|saved| saved.source_volume().to_string()).collect::<Vec<_>>().join(" ");
    ensure!(
        !chosen.is_empty(),
        No(format!("{}: does not have the volume of --only; it has only {}", source.label, names()))
    );

    let message = match (&args.extract, &args.name) {
        (Some(path), _) => return extract::print(work, source, path),
        (None, Some(name)) if args.in_place => in_place::restore(work, &mut source, name, &chosen)?,
        (None, Some(name)) => new_domain::restore(work, &mut source, name, &chosen, args)?,
        (None, None) => {
            for &index in &chosen {
                source.check(index, &source.all(index))?;
            }
            let verdict = if source.is_whole() { "is whole" } else { "is damaged" };
            format!("{}: {verdict}: {}", source.label, source.contents().summary())
        }
    };
    if let Some(name) = &args.name {
        crate::history::record_command(work.context, name);
    }

    let lost = source.lost.iter().flat_map(|(index, lost)| lost.lines(&source.contents().volumes[*index]));
    let gap = source.gap.map(|gap| format!("{}: {}", source.label, lost::text_of(gap)));
    for line in gap.into_iter().chain(lost).chain([message]) {
        writeln!(nines_cli::stdout(), "{line}")?;
    }
    if let Some(name) = &args.name
        && !source.lost.is_empty()
    {
        log(format_args!("{name}: may have wrong data in the listed ranges: check its file systems and databases"));
    }
    Ok(if source.is_whole() { Exit::Ok } else { Exit::No })
}

/// `--list`: prints the backups of the domain `wanted`, whose guest has the id `guest`. An empty name means all
/// domains.
fn list(catalog: &Catalog, wanted: &str, guest: &str, json: bool) -> anyhow::Result<Exit> {
    #[derive(Serialize)]
    struct Line<'a> {
        name: Option<&'a str>,
        id: &'a str,
        time: &'a str,
        cluster: &'a str,
        nightly: bool,
        cluster_id: Option<&'a str>,
        suspect: bool,
    }
    let is_wanted =
        |it: &&Stored| it.name().is_some_and(|name| wanted.is_empty() || name == wanted || it.guest() == Some(guest));
    let backups = catalog.all.iter().filter(is_wanted).collect::<Vec<_>>();
    let mut out = nines_cli::stdout();
    ensure!(
        !backups.is_empty(),
        No(format!("restic has no backup{}{wanted}", if wanted.is_empty() { "" } else { " of " }))
    );
    for it in backups {
        let time = &it.short_time();
        let nightly = it.is_nightly();
        let suspect = catalog.is_suspect(it);
        if json {
            let line = Line {
                name: it.name(),
                id: &it.id[..8],
                time,
                cluster: &it.hostname,
                nightly,
                cluster_id: it.cluster(),
                suspect,
            };
            writeln!(out, "{}", serde_json::to_string(&line)?)?;
        } else {
            let kind = if nightly { "nightly" } else { "manual" };
            let mark = if suspect { "\tsuspect" } else { "" };
            writeln!(out, "{}\t{kind}\t{}{mark}", clean(time), it.label())?;
        }
    }
    Ok(Exit::Ok)
}
