//! Reports which disks of the clustered groups this host can read, see [`nines_proto::records::reach`].
//!
//! vg-tool finds the disks, because only it knows lvm.conf. It reads every disk and waits for a silent one, so it runs
//! seldom and in a thread of its own. In between, the labels tell which disks work.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use nines_proto::ctl::{Client, ClientError};
use nines_proto::records::groups::Group;
use nines_proto::records::keys;
use nines_proto::records::reach::{Absence, Disks, Luks, Reach, SHORT_ID};
use nines_sys::blk;
use nines_sys::proc::unblock_signals;

use super::dying::Probes;
use super::luks;
use super::read::{Answer, Readings};
use crate::cluster::keep_following;
use crate::log_once::LastError;

/// Time between two reads of a label. vg-tool waits twice as long and more for a new report.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How long one round waits for a label, or for a search.
const READ_TIMEOUT: Duration = Duration::from_millis(500);
/// Time between two searches while a disk is missing.
const SEARCH_INTERVAL: Duration = Duration::from_secs(10);
/// How long a disk that was added to a group may take to be found, before the report says that this host misses it.
const NEW_DISK_TIMEOUT: Duration = Duration::from_secs(20);
/// A report names at most this many lost volumes, so that it fits into its key. The others follow as these are rebuilt.
const MOST_LOST: usize = 800;
const MOST_MODELS: usize = 16;

/// A disk of a volume group, as vg-tool has listed it.
#[derive(Default)]
struct Disk {
    /// `None`: the disk is missing.
    device: Option<PathBuf>,
    model: Option<String>,
    luks: Option<Luks>,
    /// The short ids of the volumes and legs on it.
    volumes: BTreeSet<String>,
}

/// What the last read of a disk's label has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Works {
        /// The disk is in this host, and not reached over the network.
        is_own: bool,
    },
    /// It fails reads or writes.
    Fails,
    Absent(Absence),
}

impl Disk {
    /// Looks up the disk that vg-tool lists as `name`. For a missing disk that name is no path.
    fn named(name: &str) -> Self {
        let device = if name.starts_with('/') { fs::canonicalize(name).ok() } else { None };
        let model = device.as_ref().and_then(|device| blk::model_and_serial(&blk::sysfs_of(device)?));
        let luks = device.as_deref().and_then(luks::under);
        Self { device, model, luks, volumes: BTreeSet::new() }
    }

    /// Reads the label, and checks that it has the PV id `id`. `former` is this host's last report. A disk of which
    /// nothing new is known stays as it was there.
    fn state(&self, id: &str, former: &Disks, readings: &mut Readings) -> State {
        let Some(device) = &self.device else { return State::Absent(Absence::Missing) };
        let is_own = !device.starts_with(transport::devices());
        if is_own && blk::sysfs_of(device).is_some_and(|it| blk::is_read_only(&it)) {
            return State::Fails;
        }
        match readings.answer(&device.to_string_lossy(), READ_TIMEOUT) {
            Answer::Label(Some(label)) if label.id.to_string() == id => State::Works { is_own },
            Answer::Label(_) | Answer::NoDevice => State::Absent(Absence::Missing),
            Answer::Silent => State::Absent(Absence::Silent),
            Answer::Error => State::Fails,
            Answer::Unknown if former.own.contains(id) || former.remote.contains(id) => State::Works { is_own },
            Answer::Unknown => State::Absent(former.without_error.get(id).copied().unwrap_or(Absence::Silent)),
        }
    }
}

/// The disks, by the ids of their group and of themselves.
type Devices = BTreeMap<(String, String), Disk>;
/// By the id of the group.
type Groups = BTreeMap<String, GroupState>;

#[derive(Clone, PartialEq, Eq)]
struct GroupState {
    /// The size in the group's record. A change of it calls for a new search.
    size: u64,
    /// The disks that lack the group's newest metadata.
    behind: Vec<String>,
}

/// The groups and the remote disks at the time of a search. A change of these calls for a new search.
#[derive(PartialEq, Eq)]
struct SearchInputs {
    groups: Groups,
    remote_disks: BTreeSet<String>,
}

/// The state of the thread. A "search" is one run of `vg-tool pvs`.
#[derive(Default)]
struct Watch {
    /// `None`: no search has ended yet.
    devices: Option<Devices>,
    /// The channel on which the running search will deliver its result.
    search: Option<Receiver<Result<Devices, String>>>,
    /// The inputs and the start time of the last search.
    searched: Option<(SearchInputs, Instant)>,
    /// All disks of the groups worked in the last round.
    all_work: bool,
    /// When this host saw a group grow. `None` once it has reported the new size.
    growth_seen: Option<Instant>,
    /// The ids of the disks that vg-tool could not write. They count as failed.
    unwritable: BTreeSet<String>,
    readings: Readings,
    probes: Probes,
    last_error: LastError,
}

/// Starts the thread. It ends with the process.
///
/// # Errors
/// The system allows no more threads.
pub fn watch(socket: Option<PathBuf>) -> io::Result<()> {
    let mut watch = Watch::default();
    keep_following("reach", POLL_INTERVAL, move || watch.update_report(socket.as_deref()))
}

impl Watch {
    fn update_report(&mut self, socket: Option<&Path>) -> Result<(), ClientError> {
        self.probes.renew();
        let mut client = Client::connect(socket)?;
        let mut groups = BTreeMap::new();
        self.unwritable.clear();
        let (_, entries) = client.last_seen_keys(keys::GROUPS)?;
        for entry in entries {
            let Group { size, behind, unwritable, .. } = serde_json::from_str(&entry.value).unwrap_or_default();
            self.unwritable.extend(unwritable);
            groups.insert(entry.key[keys::GROUPS.len()..].to_owned(), GroupState { size, behind });
        }

        let remote_disks = transport::Disk::all().into_iter().map(|disk| disk.name).collect();
        self.start_search(SearchInputs { groups: groups.clone(), remote_disks });
        self.collect_search();
        if self.devices.is_none() {
            return Ok(());
        }

        let key = keys::reach(&client.status()?.node);
        let (_, entry) = client.last_seen_key(&key)?;
        let former: Reach = entry.as_ref().and_then(|it| serde_json::from_str(&it.value).ok()).unwrap_or_default();
        let mut reach = self.read(&groups, &former);
        if self.is_looking_for_new_disks(&reach, &former, &groups) {
            leave_out_new_disks(&mut reach, &former);
        }
        self.note_slow(&groups);
        if reach != former {
            let value = if groups.is_empty() { None } else { serde_json::to_string(&reach).ok() };
            client.replace(&key, value, entry.map_or(0, |entry| entry.revision))?;
        }
        Ok(())
    }

    /// Whether a group has gained a disk that this host may yet find. Until then nobody should conclude that it misses one.
    fn is_looking_for_new_disks(&mut self, reach: &Reach, former: &Reach, groups: &Groups) -> bool {
        let mut has_grown = false;
        let mut misses_new_disk = false;
        for (id, disks) in &reach.groups {
            let Some(former) = former.groups.get(id) else { continue };
            has_grown |= former.size.is_some() && former.size < disks.size;
            misses_new_disk |= disks.missed.iter().any(|id| !former.knows(id));
        }
        let has_searched =
            self.search.is_none() && self.searched.as_ref().is_some_and(|(inputs, _)| inputs.groups == *groups);
        if !has_grown || (has_searched && !misses_new_disk) {
            self.growth_seen = None;
            return false;
        }
        let seen = self.growth_seen.get_or_insert_with(Instant::now);
        seen.elapsed() < NEW_DISK_TIMEOUT
    }

    /// Notes the slow disks of each group whose newest metadata is on a quick one too. A failure costs starts only time.
    fn note_slow(&self, groups: &Groups) {
        let mut slow = BTreeMap::new();
        for (group, GroupState { behind, .. }) in groups {
            let disks = self.devices.iter().flatten().filter(|((of, _), _)| of == group);
            let disks: Vec<_> =
                disks.filter_map(|((_, id), disk)| Some((id, disk.device.as_ref()?.to_str()?))).collect();
            if disks.iter().any(|(id, path)| !behind.contains(id) && self.readings.is_quick(path)) {
                let block = |path: &str| {
                    self.readings.of_slow(path).and_then(|it| Some((blk::sysfs_of(path.as_ref())?, it.to_vec())))
                };
                slow.extend(disks.iter().filter_map(|(_, path)| block(path)));
            }
        }
        let _ = replica::slow::note(&slow);
    }

    /// Begins a search if one is due.
    fn start_search(&mut self, inputs: SearchInputs) {
        let is_fresh =
            |(then, at): &(SearchInputs, Instant)| *then == inputs && (self.all_work || at.elapsed() < SEARCH_INTERVAL);
        if self.search.is_some() || inputs.groups.is_empty() || self.searched.as_ref().is_some_and(is_fresh) {
            return;
        }
        let (done, answer) = mpsc::channel();
        let thread = thread::Builder::new().name("search".into()).spawn(move || done.send(list()).is_ok());
        self.search = thread.is_ok().then_some(answer);
        self.searched = Some((inputs, Instant::now()));
    }

    /// Takes the result of the search, if that ends soon.
    fn collect_search(&mut self) {
        let result = match self.search.as_ref().map(|answer| answer.recv_timeout(READ_TIMEOUT)) {
            None | Some(Err(RecvTimeoutError::Timeout)) => return,
            Some(answer) => answer.unwrap_or_else(|error| Err(error.to_string())),
        };
        self.search = None;
        self.last_error.report("vg-tool pvs: ", result.as_ref().err().map_or("", String::as_str));
        let Ok(mut found) = result else {
            self.searched = None;
            return;
        };

        let former = self.devices.take().unwrap_or_default();
        // A missing disk most likely returns at the same place.
        for (ids, disk) in found.iter_mut().filter(|(_, disk)| disk.device.is_none()) {
            disk.device = former.get(ids).and_then(|disk| disk.device.clone());
        }
        self.devices = Some(found);
    }

    /// Reads the labels. Returns the report that follows `former`.
    fn read(&mut self, groups: &Groups, former: &Reach) -> Reach {
        let mut reach = Reach::default();
        let mut all_work = true;
        let mut room = MOST_LOST;
        for (group, GroupState { size, .. }) in groups {
            let listed: BTreeMap<_, _> = (self.devices.iter().flatten())
                .filter_map(|((of, id), disk)| (of == group).then_some((id, disk)))
                .collect();
            let former = former.groups.get(group).cloned().unwrap_or_default();
            let mut states = BTreeMap::new();
            for (id, disk) in &listed {
                let is_unwritable = self.unwritable.contains(*id);
                let state = if is_unwritable { State::Fails } else { disk.state(id, &former, &mut self.readings) };
                states.insert(*id, state);
            }

            let mut disks = former.next(states.iter().filter_map(|(id, state)| match state {
                State::Works { is_own } => Some(((*id).clone(), *is_own)),
                State::Fails | State::Absent(_) => None,
            }));
            disks.failed.retain(|id| listed.is_empty() || listed.contains_key(id));
            disks.size = Some(*size);
            disks.missed = listed.keys().filter(|id| !disks.knows(id)).map(|id| (*id).clone()).collect();
            let failed = disks.failed.iter().filter_map(|id| listed.get(id));
            disks.lost = failed.flat_map(|disk| &disk.volumes).take(room).cloned().collect();
            room -= disks.lost.len();

            note_hardware(&mut disks, &former, &listed);
            for id in disks.failed.clone() {
                explain(&mut disks, &former, &id, states.get(&id).copied());
            }
            disks.date(&former, nines_cli::now());
            all_work &= !listed.is_empty() && disks.own.len() + disks.remote.len() == listed.len();
            reach.groups.insert(group.clone(), disks);
        }
        self.all_work = all_work;
        reach
    }
}

/// Keeps the report at the sizes of the `former` one, and silent about the new disks that this host has not found.
fn leave_out_new_disks(reach: &mut Reach, former: &Reach) {
    for (id, disks) in &mut reach.groups {
        let Some(former) = former.groups.get(id) else { continue };
        disks.size = former.size;
        disks.missed.retain(|id| former.knows(id));
    }
}

/// Notes the models of the failed disks and of this host's own, and the LUKS devices of its own.
fn note_hardware(disks: &mut Disks, former: &Disks, listed: &BTreeMap<&String, &Disk>) {
    for id in disks.failed.iter().chain(&disks.own).take(MOST_MODELS) {
        // Another disk may have the device of a failed one by now.
        let present = if disks.own.contains(id) { listed.get(id).and_then(|disk| disk.model.as_ref()) } else { None };
        if let Some(model) = present.or(former.models.get(id)) {
            disks.models.insert(id.clone(), model.clone());
        }
    }
    for id in &disks.own {
        if let Some(luks) = listed.get(id).and_then(|disk| disk.luks.clone()) {
            disks.encrypted.insert(id.clone(), luks);
        }
    }
}

/// Notes why the disk `id` is among the failed ones. It has no `state` if no disk of its group is found.
fn explain(disks: &mut Disks, former: &Disks, id: &str, state: Option<State>) {
    let luks = former.encrypted.get(id);
    disks.encrypted.extend(luks.map(|luks| (id.to_owned(), luks.clone())));
    match state.unwrap_or(State::Absent(Absence::Missing)) {
        State::Absent(Absence::Missing) if luks.is_some_and(luks::is_locked) => {
            disks.explain(former, id, Absence::Locked);
        }
        State::Absent(absence) => disks.explain(former, id, absence),
        State::Works { .. } | State::Fails => {}
    }
}

/// Runs `vg-tool pvs`, and returns the disks of all groups.
fn list() -> Result<Devices, String> {
    const FIELDS: [&str; 4] = ["vg_uuid", "pv_uuid", "pv_name", "lv_uuid"];
    let mut command = Command::new("vg-tool");
    command.args(["pvs", "--nolocking", "--segments", "--reportformat", "json", "-o", &FIELDS.join(",")]);
    let output = unblock_signals(command.stdin(Stdio::null())).output().map_err(|error| error.to_string())?;
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).map_err(|_| {
        String::from_utf8_lossy(&output.stderr).lines().last().unwrap_or("printed no report").trim().to_owned()
    })?;

    let mut disks = Devices::new();
    for row in report["report"][0]["pvseg"].as_array().into_iter().flatten() {
        let [group, id, name, volume] = FIELDS.map(|field| row[field].as_str().unwrap_or_default());
        let disk = disks.entry((group.replace('-', ""), id.to_owned())).or_insert_with(|| Disk::named(name));
        disk.volumes.extend(volume.get(..SHORT_ID).map(str::to_owned));
    }
    Ok(disks)
}
