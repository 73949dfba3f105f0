//! Creates a new guest's volumes and its domain file, for domu-new, domu-restore and `set --new-disk`, and removes them
//! again after a failure.
//!
//! All that is created carries one random tag until the work is complete. So any process can undo the work, and a
//! volume or file that only has the same name is never touched.

pub mod hosts;

use std::fs::{self, File};
use std::io::Write;
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use lvm2_format::name::check_new_lv;
use nines_cli::{No, log};
use nines_proto::records::copies::Entry;
use nines_proto::records::{Use, Volume};
use nines_sys::poll::Polling;
use serde::{Deserialize, Serialize};
use xen_host::notes::remove;

use crate::cluster::registry::new_uuid;
use crate::context::Context;
use crate::guest_md::{forget, record};
use crate::names::file_of;
use crate::volume::{Active, CLOSE_TIMEOUT};

/// How long the removal of volumes is tried. It needs cluster-join, whose restart on a busy host must fit into this.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(50);
/// Device-mapper's names have 127 characters, and the hidden parts of a volume add their endings.
const MAX_NAME_LENGTH: usize = 110;

/// A volume to create.
#[derive(Debug)]
pub struct New {
    pub volume: Volume,
    pub bytes: u64,
    pub is_raid1: bool,
    /// Empty: lvcreate chooses.
    pub disks: Vec<String>,
}

// One attempt to create the domain `name`, and the tag of all that it creates. A doc comment would go into clap's help.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, clap::Args)]
pub struct Making {
    #[arg(long)]
    pub name: String,
    #[arg(long)]
    tag: String,
}

impl Making {
    pub fn of(name: &str) -> anyhow::Result<Self> {
        Ok(Self { name: name.into(), tag: format!("unfinished.{}", new_uuid()?) })
    }

    /// Creates the volumes. Afterwards they are erased, and active on this host.
    pub fn create(&self, context: &Context, all: &[New]) -> anyhow::Result<()> {
        if let Some(row) = rows(context)?.iter().find(|row| all.iter().any(|new| new.volume == row.lv_full_name)) {
            let volume = &row.lv_full_name;
            let next = if row.lv_tags.contains("unfinished.") {
                format!(
                    "the command that made it has not finished. If that command was killed: vg-tool lvremove {volume}"
                )
            } else {
                "see vg-tool lvs -o +lv_tags".into()
            };
            bail!(No(format!("{volume}: there is a volume of that name: {next}")));
        }

        for New { volume, bytes, is_raid1, disks } in all {
            log(format_args!("creating {volume}{}{}", if disks.is_empty() { "" } else { " on " }, disks.join(" ")));
            let size = format!("{bytes}b");
            let mut arguments = vec!["lvcreate", "-y", "--erase", "--addtag", &self.tag, "-n", &volume.lv, "-L", &size];
            if *is_raid1 {
                arguments.extend(["--type", "raid1", "-m", "1"]);
            }
            arguments.extend(["--", &volume.vg]);
            arguments.extend(disks.iter().map(String::as_str));
            context.vg_tool.run_long(&arguments, context.signals.as_fd())?;
        }
        Ok(())
    }

    /// Lets any host use the volumes.
    pub fn deactivate(&self, context: &Context) -> anyhow::Result<()> {
        let volumes = context.vg_tool.tagged(&self.tag)?.into_iter().flat_map(|name| name.parse().map(Use::alone));
        context.vg_tool.set_all(&volumes.collect::<Vec<_>>(), Active::No, CLOSE_TIMEOUT)
    }

    /// The domain's file, and a second link to it that marks it as ours.
    fn paths(&self) -> [String; 2] {
        [format!("/etc/xen/{}.cfg", self.name), format!("/etc/xen/.{}", self.tag)]
    }

    /// Writes the domain's file, and returns its path.
    pub fn install(&self, context: &Context, text: &str) -> anyhow::Result<String> {
        let [path, own] = self.paths();
        // The record of a deleted domain of this name would mark the new copies as stale.
        self.forget_copies(context)?;
        let write = || {
            fs::create_dir_all("/etc/xen")?;
            let mut file = File::options().write(true).create_new(true).mode(0o600).open(&own)?;
            file.write_all(text.as_bytes())?;
            file.sync_all()?;
            fs::hard_link(&own, &path)?;
            File::open("/etc/xen")?.sync_all()
        };
        write().with_context(|| path.clone())?;
        // With the record, vg-tool protects the copies from changes to one half. The domain's first start makes it too.
        if let Err(error) = record::record(context, &path)
            && !error.is::<No>()
        {
            log(format_args!("{error:#}"));
        }
        Ok(path)
    }

    fn forget_copies(&self, context: &Context) -> anyhow::Result<()> {
        match forget::forget(context, &self.name) {
            Err(error) if !error.is::<No>() => Err(error),
            _ => Ok(()),
        }
    }

    /// Declares the work complete, by removing the tag. After that it cannot be undone.
    pub fn keep(&self, context: &Context) {
        if self.remove_marks(context).is_err() {
            log(format_args!("cannot remove the temporary tag {} from the new volumes; it does no harm", self.tag));
        }
    }

    fn remove_marks(&self, context: &Context) -> anyhow::Result<()> {
        let [_, own] = self.paths();
        remove(Path::new(&own))?;
        let tagged = context.vg_tool.tagged(&self.tag)?;
        context.vg_tool.change("lvchange", &["--deltag", &self.tag], &tagged)
    }

    /// Removes the file and the volumes that have the tag. Goes on after a failure, and returns the first one.
    pub fn undo(&self, context: &Context) -> anyhow::Result<()> {
        let [path, own] = self.paths();
        let inode = |path: &str| fs::metadata(path).map(|file| file.ino()).ok();
        let is_ours = inode(&own).is_some_and(|own| inode(&path) == Some(own));

        let mut results = Vec::new();
        if is_ours {
            results.push(self.forget_copies(context));
            results.push(remove(Path::new(&path)));
        }
        results.push(remove(Path::new(&own)));
        results.push(remove_when_closed(context, &self.tag));
        results.into_iter().collect()
    }
}

#[derive(Deserialize)]
struct Row {
    lv_full_name: Volume,
    lv_uuid: String,
    lv_tags: String,
}

fn rows(context: &Context) -> anyhow::Result<Vec<Row>> {
    context.vg_tool.report("lvs", "lv_full_name,lv_uuid,lv_tags")
}

/// Whether a new volume of any kind can have this name.
pub fn is_valid_name(volume: &Volume) -> bool {
    check_new_lv(&volume.lv).is_ok() && volume.to_string().replace('-', "--").len() <= MAX_NAME_LENGTH
}

pub fn check_name_is_free(context: &Context, name: &str) -> anyhow::Result<()> {
    if let Some(path) = file_of(name) {
        bail!(No(format!("{name}: there is a domain of that name, in the file {}", path.display())));
    }
    let mut cluster = context.cluster()?;
    let copies = Entry::get(&mut cluster.client, name).map_err(anyhow::Error::msg)?.map(|entry| entry.record.copies);
    let is_known =
        cluster.holder(name)?.is_some() || cluster.enrolment(name)?.is_some() || cluster.saved(name)?.is_some();
    ensure!(!is_known, No(format!("{name}: the cluster has a domain of that name: see xen-domctl list --cluster")));

    let existing = rows(context)?;
    let exists = |id: &str| existing.iter().any(|row| id.ends_with(&row.lv_uuid.replace('-', "")));
    match copies.iter().flatten().find(|copy| exists(&copy.id)) {
        Some(copy) => bail!(No(format!(
            "{name}: a stopped domain of that name has the volume {}: see xen-domctl copies {name}",
            copy.volume
        ))),
        None => Ok(()),
    }
}

/// Returns whether any volume had the tag.
pub fn remove_tagged(context: &Context, tag: &str) -> anyhow::Result<bool> {
    let tagged = context.vg_tool.tagged(tag)?;
    if !tagged.is_empty() {
        context.vg_tool.change("lvremove", &["--force"], &tagged)?;
    }
    Ok(!tagged.is_empty())
}

/// Removes the volumes with this tag, and tries again for a while, because they may still be open: udev reads a volume
/// that was written, and a killed process closes its files one after the other.
pub fn remove_when_closed(context: &Context, tag: &str) -> anyhow::Result<()> {
    let polling = Polling::new(REMOVAL_TIMEOUT, Duration::from_millis(500));
    while let Err(error) = remove_tagged(context, tag) {
        ensure!(polling.again(), error);
    }
    Ok(())
}
