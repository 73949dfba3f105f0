//! Writes a domain's memory to a file, for `xen-domctl save` and `dump-core`. The file appears atomically. Plain xl
//! would overwrite the file in place, make it readable for everybody, and not sync it.

use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use nines_cli::{Exit, No, log};
use nines_proto::ctl::Mode;
use nix::sys::statvfs::statvfs;
use xen_host::notes::remove;
use xen_host::program::CalledOff;
use xen_host::xl::utf8;

use crate::cluster::Cluster;
use crate::context::Context;
use crate::pause;
use crate::progress;
use crate::running::Running;
use crate::unfinished::{Work, conclude};

/// The cluster lock that is held while a finished file is renamed, and how long to wait for this lock.
const RENAME_LOCK: &str = "xen-domctl-files";
const RENAME_LOCK_WAIT_MS: u64 = 60_000;

/// A file to which a domain's memory is written.
#[derive(Debug)]
pub struct Image {
    /// The file's absolute path.
    pub file: PathBuf,
    /// The file's temporary path until it is complete.
    pub part: PathBuf,
}

impl Image {
    /// Checks that the file at the path `typed` can be written, and has room for the domain's memory. Changes nothing.
    pub fn new(running: &Running, typed: &Path) -> anyhow::Result<Self> {
        let named = || typed.display().to_string();
        let refuse = |why: &str| Err(No(format!("{}: {why}", typed.display())).into());
        let ends_with_slash = typed.as_os_str().as_encoded_bytes().ends_with(b"/");
        let is_something_else = fs::symlink_metadata(typed).is_ok_and(|file| !file.is_file());
        let name = match typed.file_name() {
            Some(name) if !ends_with_slash && !is_something_else => name,
            _ => return refuse("is not a regular file"),
        };

        let folder = typed.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let folder = folder.canonicalize().with_context(named)?;
        let space = statvfs(&folder).with_context(named)?;
        let free = space.blocks_free().saturating_mul(space.fragment_size()) >> 20;
        let needed = running.row.memory;
        // Some file systems report a size of 0. Their free space is not checked.
        if free <= needed && space.blocks() > 0 {
            return refuse(&format!("{free} MiB are free there, and {} has {needed} MiB of memory", running.name));
        }
        let file = folder.join(name);
        let part = format!("{}.{}.part", utf8(&file)?, running.name).into();
        Ok(Self { file, part })
    }

    /// Has xl write the memory, and returns the open file. `verb` has xl's arguments before the domain's id. The caller
    /// must have recorded the `Work`, so that a killed command is cleaned up.
    pub fn write(&self, context: &Context, running: &Running, verb: &[&str]) -> anyhow::Result<File> {
        remove(&self.part)?;
        // Create the file here with mode 0600, because xl keeps the mode of an existing file.
        let file = OpenOptions::new().read(true).append(true).create_new(true).mode(0o600).open(&self.part);
        let file = file.with_context(|| self.part.display().to_string())?;
        let name = &running.name;
        let id = running.id();

        let mut has_logged = false;
        let written = || {
            if context.is_interrupted() && !has_logged {
                has_logged = true;
                log(format_args!(
                    "{name}: the command is called off as soon as xl has ended; until then the guest stays suspended"
                ));
            }
            Some(file.metadata().ok()?.len())
        };
        // Never interrupt xl: only this xl process can resume the guest that it has suspended.
        let copy = || context.xl.copy(&[verb, &[&id]].concat(), &self.part, &running.guard, None);
        progress::during(&format!("{name}: writing its memory"), running.row.memory, written, copy)?;
        if context.is_interrupted() {
            return Err(CalledOff::Interrupted.into());
        }
        Ok(file)
    }

    /// Syncs the file and gives it its final name, unless another domain was saved under that name meanwhile. Then runs
    /// `announce`. A cluster lock keeps all hosts from renaming another file in between.
    pub fn complete<T>(
        &self,
        cluster: &mut Cluster,
        written: &File,
        announce: impl FnOnce(&mut Cluster) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let named = || self.file.display().to_string();
        written.sync_all().with_context(named)?;
        // Without quorum the lock is skipped: no save can finish then, and a dump should still work.
        let is_quorate = cluster.client.status()?.quorate;
        if is_quorate {
            cluster.client.lock(RENAME_LOCK, Mode::Ex, Some(RENAME_LOCK_WAIT_MS), &named()).context(RENAME_LOCK)?;
        }
        let announced = cluster.refuse_to_overwrite(&self.file).and_then(|()| {
            fs::rename(&self.part, &self.file).with_context(named)?;
            File::open(self.file.parent().unwrap_or(&self.file)).and_then(|it| it.sync_all()).with_context(named)?;
            announce(cluster)
        });
        if is_quorate {
            // A failed unlock is harmless, because the lock also ends with the connection.
            let _ = cluster.client.unlock(RENAME_LOCK);
        }
        announced
    }
}

/// `xen-domctl dump-core`. Pauses the domain during the dump, because xl would let the guest change its memory.
pub fn dump_core(context: &Context, typed: &str, file: &Path) -> anyhow::Result<Exit> {
    let mut running = context.listed(typed)?;
    dump(context, &mut running, file)?;
    Ok(Exit::Ok)
}

pub fn dump(context: &Context, running: &mut Running, file: &Path) -> anyhow::Result<()> {
    let image = Image::new(running, file)?;
    running.cluster.refuse_to_overwrite(&image.file)?;
    let resume = !running.row.is_paused() && !running.row.has_ended();
    Work::Write { part: image.part.clone(), resume }.begin(&running.run, &running.name)?;
    let held = if resume { pause::pause_domain(context, running) } else { Ok(()) };
    let written = held.and_then(|()| image.write(context, running, &["dump-core"]));
    let Running { run, name, guard, cluster, .. } = running;
    let done = written.and_then(|file| image.complete(cluster, &file, |_| Ok(())));
    conclude(context, run, name, guard, done.with_context(|| format!("{name}: not dumped")))
}
