//! Runs vg-tool to finish pending work in clustered volume groups. vg-tool continues the `pvmove` of volumes that are
//! active on this host or on none, resyncs the new legs of inactive volumes, and writes the newest metadata to disks that
//! have come back.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use nines_cli::clean;
use nines_proto::ctl::{Client, ClientError};
use nines_proto::records::groups::Group;
use nines_proto::records::keys::{GROUPS, MIRRORS};
use nines_proto::records::mirrors::{Leg, Stored};
use nines_proto::records::stalls::{Stall, Stalled};
use replica::mapped;

use crate::act::vg_tool::vg_tool;
use crate::cluster::keep_following;
use crate::cluster::stalls::{Finder, Stalls, last_seen_stalls};
use crate::decide::failing_moves::Failures;
use crate::log_once::LastError;
use crate::watch::labels::reach;

/// Polling interval while any group has pending work.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time between two runs of vg-tool while another host moves data, or a move fails.
const MOVE_INTERVAL: Duration = Duration::from_secs(5);
/// Time between two runs of vg-tool that go on with rebuilds, or look for a disk with old metadata.
/// Each activation also looks for that disk.
const REBUILD_INTERVAL: Duration = Duration::from_secs(20);

/// How long a group is left to the command that erases extents in it. Most such commands end sooner, and a run of
/// vg-tool on each host would only hold them up.
const ERASING_DELAY: Duration = Duration::from_secs(15);

/// The runs of vg-tool for one group.
#[derive(Debug, Default)]
struct Runs {
    thread: Option<JoinHandle<Result<(), String>>>,
    ended: Option<Instant>,
    /// Since when the group has had extents that are being erased.
    erasing_since: Option<Instant>,
    last_error: LastError,
    failures: Failures,
}

/// Starts the thread, and another that reports which disks of the groups this host reads. They end with the process.
///
/// # Errors
/// The system allows no more threads.
pub fn start(socket: Option<PathBuf>, stalls: Stalls) -> io::Result<()> {
    reach::watch(socket.clone())?;
    let mut runs = BTreeMap::new();
    keep_following("groups", POLL_INTERVAL, move || follow(socket.as_deref(), &mut runs, &stalls))
}

/// Watches the groups' keys, starts vg-tool for each group with pending work, and reports work that keeps failing.
/// `runs` is by the key of the group. Returns only with an error.
fn follow(socket: Option<&Path>, runs: &mut BTreeMap<String, Runs>, stalls: &Stalls) -> Result<(), ClientError> {
    let mut client = Client::connect(socket)?;
    let mut inherited = if runs.is_empty() { last_seen_stalls(&mut client)? } else { Vec::new() };
    loop {
        let (revision, entries) = client.last_seen_keys(GROUPS)?;
        runs.retain(|key, _| entries.iter().any(|entry| entry.key == *key));
        // A rebuild changes the group after the record of its volume, so the watch below does not miss it.
        let unfilled = unfilled_mirrors(&mut client)?;

        let mut is_unfinished = false;
        let mut failing = Vec::new();
        for entry in entries {
            let group_id = &entry.key[GROUPS.len()..];
            let is_filling = unfilled.iter().any(|stored| stored.id.starts_with(group_id));
            let Ok(group) = serde_json::from_str::<Group>(&entry.value) else { continue };
            let runs = runs.entry(entry.key.clone()).or_insert_with(|| Runs::new(&group, &inherited));
            if let Some(error) = runs.failures.lasting_error(&group, is_filling) {
                failing.push(Stall { kind: Stalled::Work, volume: group.name.clone(), detail: error.into() });
            }
            is_unfinished |= group.erasing > 0;
            let has_rebuilds = is_filling || group.rebuilds > 0;
            let has_lasting_erasure = runs.has_lasting_erasure(&group);
            if let Some(pause) = pause_between_runs(group_id, &group, has_rebuilds || has_lasting_erasure) {
                runs.run_if_due(group, is_filling, pause);
                is_unfinished = true;
            }
        }
        inherited.clear();
        stalls.tell(Finder::Groups, failing);

        // A failed flush leaves a leg to be filled, and changes no group. So even an idle watch ends.
        match client.watch(GROUPS, revision, Some(if is_unfinished { POLL_INTERVAL } else { REBUILD_INTERVAL })) {
            Ok(_) | Err(ClientError::Slow { .. }) => {}
            Err(error) => return Err(error),
        }
    }
}

/// The `raid1` volumes with a new leg that has never been in sync.
fn unfilled_mirrors(client: &mut Client) -> Result<Vec<Stored>, ClientError> {
    let (_, entries) = client.last_seen_keys(MIRRORS)?;
    let mirrors = entries.iter().filter_map(|entry| Stored::read(entry)?.ok());
    let is_new = |leg: &Leg| leg.meta.is_some() && leg.copy.state.is_incomplete();
    Ok(mirrors.filter(|stored| stored.mirror.legs.iter().any(is_new)).collect())
}

/// How long to wait between two runs of vg-tool for the group. `is_rebuilding`: a new copy in it is yet to be
/// erased or filled. `None`: the group has no pending work.
fn pause_between_runs(id: &str, group: &Group, is_rebuilding: bool) -> Option<Duration> {
    if mapped::held().iter().any(|uuid| uuid.contains(id)) {
        // A vg-tool has suspended a volume and may have been killed. A guest waits, so poll often.
        Some(POLL_INTERVAL)
    } else if group.moves > 0 {
        Some(MOVE_INTERVAL)
    } else if is_rebuilding || !group.behind.is_empty() || !group.unwritable.is_empty() {
        Some(REBUILD_INTERVAL)
    } else {
        None
    }
}

impl Runs {
    /// `inherited` is what the former vg-keeper has reported.
    fn new(group: &Group, inherited: &[Stall]) -> Self {
        let reported = inherited.iter().find(|stall| stall.kind == Stalled::Work && stall.volume == group.name);
        let failures = reported.map(|stall| Failures::inherited(group, stall.detail.clone()));
        Self { failures: failures.unwrap_or_default(), ..Self::default() }
    }

    /// Whether extents have been waiting to be erased for [`ERASING_DELAY`], as after a command that was killed.
    fn has_lasting_erasure(&mut self, group: &Group) -> bool {
        if group.erasing == 0 {
            self.erasing_since = None;
            return false;
        }
        let since = self.erasing_since.get_or_insert_with(Instant::now);
        since.elapsed() >= ERASING_DELAY
    }

    /// Starts vg-tool for the group, unless the last run is still going on or has ended less than `pause` ago.
    fn run_if_due(&mut self, group: Group, is_filling: bool, pause: Duration) {
        if let Some(thread) = self.thread.take_if(|thread| thread.is_finished()) {
            let error = match thread.join() {
                Ok(Err(error)) => error,
                Ok(Ok(())) | Err(_) => String::new(),
            };
            self.last_error.report(&format!("{}: ", clean(&group.name)), &error);
            self.failures.note(&group, is_filling, &error);
            self.ended = Some(Instant::now());
        }
        if self.thread.is_none() && self.ended.is_none_or(|ended| ended.elapsed() >= pause) {
            self.thread = Some(thread::spawn(move || vg_tool(&["vgchange", "--poll", "y", "--", &group.name])));
        }
    }
}
