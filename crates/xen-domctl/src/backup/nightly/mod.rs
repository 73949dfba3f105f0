//! `domu-backup --all`, the nightly job. It backs up the domains that are due on this host, then this host's own files,
//! and then verifies and prunes the repository. A failure of one step does not stop the others.

mod care;
mod due;
mod host;

use std::fs::{DirBuilder, File};
use std::os::unix::fs::DirBuilderExt;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use backup_store::restic::{Failed, Restic};
use backup_store::settings::Settings;
use nines_cli::log;
use nines_sys::poll::Polling;
use nix::fcntl::{Flock, FlockArg};

use super::lock::LOCK_POLL_INTERVAL;
use super::work::{CalledOff, Work};
use super::{Order, records, to_restic};
use crate::cluster::Cluster;
use crate::context::Context;
pub use due::due;

const STATE_FOLDER: &str = "/var/lib/domu-backup";
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// What has become of a run so far.
#[derive(Debug, Default)]
struct Outcome {
    /// The names of the steps that have failed.
    failed: Vec<String>,
    /// At least one domain's backup has worked.
    has_saved: bool,
    /// restic has said that the repository is full.
    is_full: bool,
}

impl Outcome {
    /// Logs and notes the failure of the step `what`, if it has failed. A backup that was called off is no failure: the
    /// next run makes it, on the host that has the domain then.
    fn add(&mut self, what: &str, result: anyhow::Result<()>) {
        if let Some(error) = result.err().filter(|error| !error.is::<CalledOff>()) {
            log(format_args!("{error:#}"));
            self.is_full |= error.downcast_ref().is_some_and(|failed: &Failed| failed.is_full);
            self.failed.push(what.into());
        }
    }
}

/// Connects to cluster-join, and waits a while for quorum. The daemon may just be restarting, because systemd does not
/// order this job after it.
fn connect(context: &Context) -> anyhow::Result<Cluster> {
    let polling = Polling::new(RECONNECT_TIMEOUT, LOCK_POLL_INTERVAL);
    loop {
        let mut cluster = context.cluster();
        let is_quorate = cluster.as_mut().is_ok_and(|it| it.client.status().is_ok_and(|status| status.quorate));
        if is_quorate || !polling.again() {
            return Ok(cluster?);
        }
        ensure!(!context.is_interrupted(), CalledOff);
    }
}

pub fn run(context: &Context, snapshot_size: Option<u64>) -> anyhow::Result<()> {
    let settings = Settings::read("");
    let mut cluster = connect(context)?;
    // This comes first, so that cluster-stat warns whatever else is wrong.
    match &settings {
        Ok(settings) if settings.are_meant() => due::expect(&mut cluster, |name| settings.lists("SKIP", name))?,
        // A mistake on one host does not overrule the SKIP of the others.
        Err(_) if records::all(&mut cluster)?.values().all(|it| it.expected.is_none()) => {
            due::expect(&mut cluster, |_| false)?;
        }
        _ => {}
    }
    let settings = settings?;

    // That is how an administrator who makes backups in another way tells cluster-stat.
    if !settings.has_repository() && settings.lists("SKIP", "*") {
        return Ok(());
    }
    DirBuilder::new().recursive(true).mode(0o700).create(STATE_FOLDER).context(STATE_FOLDER)?;
    let Ok(_alone) = Flock::lock(File::create(format!("{STATE_FOLDER}/lock"))?, FlockArg::LockExclusiveNonblock) else {
        log(format_args!("an earlier domu-backup --all is still at work"));
        return Ok(());
    };

    Work::run(context, |work| {
        let night = settings.night()?;
        let watch = || work.check();
        let restic = Restic::new(&settings, &watch)?;
        let mut outcome = Outcome::default();
        let mut tried = Vec::new();

        // Domains come and go meanwhile.
        while settings.is_in_window()? {
            let due_now = due(&mut connect(context)?, night)?;
            let Some(name) = due_now.into_iter().find(|name| !tried.contains(name)) else { break };
            if tried.is_empty() {
                care::unlock(&restic)?;
            }
            let order = Order { name: &name, snapshot_size, night: Some(night), file: None };
            let saved = Work::run(context, |work| to_restic::back_up(work, order));
            outcome.has_saved |= saved.is_ok();
            outcome.add(&format!("the backup of {name}"), saved);
            tried.push(name);
            work.check()?;
        }

        if !tried.is_empty() || settings.is_in_window()? {
            outcome.add("the backup of this host's files", host::save(work, &restic, &settings));
            work.check()?;
            care::run(work, &restic, &settings, night, &mut outcome)?;
        }
        work.check()?;
        ensure!(outcome.failed.is_empty(), "these steps have failed: {}", outcome.failed.join(", "));
        Ok(())
    })
}
