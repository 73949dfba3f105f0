//! The running guest, as its feed (the thread that sends its checkpoints) sees it. This file checks that the guest can
//! have a twin, and makes sure that it runs again when the feed ends.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use nines_sys::dm::Control;
use nines_sys::poll::Polling;
use nix::sys::stat::{major, minor};
use replica::host_raid::Top;
use serde::{Deserialize, Serialize};
use xen_host::blkfront::frontend::Frontend;
use xen_host::identity::Identity;
use xen_host::notes::RunDir;
use xen_host::pause::throttle;
use xen_host::row::Row;
use xen_host::xl::Xl;
use xen_host::{monitor, standby};

use super::remus::Remus;
use crate::packets;

/// How long xl may wait for a guest that does not suspend: a minute for its answer, and a minute for the suspension.
const XL_EXIT_TIMEOUT: Duration = Duration::from_secs(130);
/// xl may be the child of a killed daemon, so its end sends no event.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// What is needed to end a feed in order. It is also saved in a file, `Mark::Standby`, so that the next daemon can end
/// the feed of a killed one.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Guest {
    pub id: u32,
    /// In MiB.
    pub memory: u64,
    /// The device-mapper uuids of its volumes, in the order of its disks.
    pub volumes: Vec<String>,
}

impl Guest {
    /// Checks that the running domain can have a twin now, and returns it with the front ends of its disks. The caller
    /// has the domain's guard.
    pub fn find(run: &RunDir, name: &str) -> anyhow::Result<(Self, Vec<Frontend>)> {
        let domain = run.require(name)?;
        let control = Control::open()?;
        standby::check(&domain)?;
        let volumes = standby::disks(&domain)?.into_iter().map(|path| mirrored(&control, path));
        let volumes = volumes.collect::<anyhow::Result<Vec<_>>>()?;

        let identity = Identity::of(run, name)?;
        let rows = identity.among(&Xl::from_env().list()?);
        let [row] = &rows[..] else { bail!("the guest does not run") };
        // The last four letters of the state stand for paused, shut down, crashed and dying.
        ensure!(
            row.name == name && row.state.ends_with("----"),
            "xl lists the guest as {}, in the state {}",
            row.name,
            row.state
        );

        let disks = Frontend::all(row.id)?;
        ensure!(disks.len() == volumes.len(), "the guest has not connected its disks yet");
        ensure!(
            packets::nics(row.id)?.len() == domain.vifs().len(),
            "the guest's NICs differ from those in its domain file"
        );
        Ok((Self { id: row.id, memory: row.memory, volumes }, disks))
    }

    /// The guest's line in `xl list`.
    pub fn row(&self) -> anyhow::Result<Row> {
        Xl::from_env().list()?.into_iter().find(|row| row.id == self.id).context("the guest does not run")
    }

    /// Waits for the end of `xl remus`, and resumes the guest if a killed one has left it suspended.
    pub fn resume(&self, run: &RunDir, name: &str) -> anyhow::Result<()> {
        let lifted = throttle::lift(&Xl::from_env(), run, name);
        if self.stays_suspended(name)? {
            // xl has no command for this, but it resumes the guest whenever Remus fails.
            drop(Remus::start(run, name, self.id, 1)?);
            ensure!(!self.stays_suspended(name)?, "the guest stays suspended");
        }
        lifted
    }

    /// Waits until `xl remus` has ended, and returns whether the guest is suspended then.
    fn stays_suspended(&self, name: &str) -> anyhow::Result<bool> {
        let polling = Polling::new(XL_EXIT_TIMEOUT, POLL_INTERVAL);
        loop {
            let has_ended = !monitor::is_being_copied(name, self.id);
            let rows = Xl::from_env().list_with_twins()?;
            let Some(row) = rows.iter().find(|row| row.id == self.id && !row.has_ended()) else { return Ok(false) };
            if has_ended {
                return Ok(row.is_suspended());
            }
            ensure!(polling.again(), "xl remus does not end");
        }
    }
}

/// The uuid of the device at `path`, which must be a volume that this host mirrors.
fn mirrored(control: &Control, path: &Path) -> anyhow::Result<String> {
    let device = fs::metadata(path).with_context(|| path.display().to_string())?.rdev();
    let uuid = fs::read_to_string(format!("/sys/dev/block/{}:{}/dm/uuid", major(device), minor(device)));
    let uuid = uuid.unwrap_or_default().trim_end().to_owned();
    let top = uuid.strip_prefix("LVM-").and_then(|id| Top::of(control, id));
    ensure!(top.is_some_and(|top| top.is_raid), "{} is not a raid1 volume", path.display());
    Ok(uuid)
}
