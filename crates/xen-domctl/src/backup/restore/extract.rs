//! `domu-restore --extract`: tells the script lib/extract where the volumes of a backup are.

use std::io::IsTerminal;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, ensure};
use backup_store::restic::is_readable;
use backup_store::{TICK, stream};
use nines_cli::{Exit, No};
use nines_sys::group::Group;

use super::source::{Place, Source, stream_name};
use crate::backup::needs_root;
use crate::backup::undo::Step;
use crate::backup::work::Work;

pub fn check(path: &Path) -> anyhow::Result<()> {
    let bytes = path.as_os_str().as_bytes();
    ensure!(matches!(bytes, [b'/' | b'(', ..]), "--extract {}: a path begins with /", path.display());
    let is_safe = bytes.ends_with(b"/") || !std::io::stdout().is_terminal();
    ensure!(is_safe, "a guest's file is not written to a terminal: add >FILE, or | less");
    needs_root()
}

pub fn print(work: &Work<'_>, source: Source<'_>, path: &Path) -> anyhow::Result<Exit> {
    let (mut end, mut ranges) = (source.start, Vec::new());
    for saved in &source.contents().volumes {
        ranges.push(format!("{end}:{}", saved.bytes));
        end += saved.bytes + stream::TRAILER as u64;
    }
    let (folder, mut command) = (super::new_folder()?, Command::new("unshare"));
    command.args(["--mount-proc", "--pid", "--kill-child"]).args([&script()?, path, &folder]);
    match source.place {
        Place::Restic(restic, stored) => {
            let file = stored.guest().map_or_else(|| stream_name(stored), |_| String::new());
            command.arg(format!("restic:{:.8}/{file}", stored.id)).envs(&restic.environment);
        }
        Place::File(file) => {
            let is_short = file.is_file() && file.metadata()?.len() < end;
            ensure!(!is_short, No(format!("{}: is not whole: it ends too early", source.label)));
            command.arg(file.canonicalize()?);
        }
    }
    drop(source);
    work.undo.later(Step::RemoveFolder(folder.clone()))?;
    std::fs::DirBuilder::new().mode(0o700).create(&folder)?;
    let mut group = Group::start(command.args(ranges).stdin(Stdio::null())).context("unshare")?;
    let kill = Step::KillGroup(group.leader.id());
    work.undo.later(kill.clone())?;
    while !is_readable(&group, TICK)? {
        work.check()?;
    }
    work.undo.now(&kill)?;
    Ok(Exit::Code(group.leader.wait()?.code().and_then(|code| code.try_into().ok()).unwrap_or(2)))
}

/// As for the scripts, it is in `lib` beside the program, or in PREFIX/lib/fivenines.
fn script() -> anyhow::Result<PathBuf> {
    let places = ["lib/extract", "../lib/fivenines/extract"]
        .map(|place| std::env::current_exe().map(|own| own.with_file_name(place)));
    places.into_iter().flatten().find(|path| path.exists()).context("lib/fivenines/extract is not installed")
}
