//! Enforces the limits on the guests' disk I/O, by putting the processes that serve a guest's disks into a cgroup.
//!
//! xen-blkback makes new threads whenever a guest connects a disk. The guest can do so at any time, and nothing reports it.
//! So a thread of the keeper scans `/proc` for them while any guest has a limit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use std::{fs, thread};

use nines_proto::records::{Defect, DefectCause};
use xen_host::disk_limit::{self, CGROUPS, Limit};
use xen_host::notes::RunDir;
use xen_host::program::Program;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// After this many scans xl has certainly started the qemu of a domain.
const MAX_QEMU_SCANS: u32 = 512;
const XENSTORE_TIMEOUT: Duration = Duration::from_secs(5);

/// The cluster's domains that have a limit, by name. Those of other hosts can arrive here at any time.
pub type Wanted = BTreeMap<String, Limited>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limited {
    pub limit: Limit,
    /// xl's id of the domain, if the keeper's last listing of this host had it.
    pub id: Option<u32>,
}

/// The name and the limit of each such domain on this host, by its id.
type Present = BTreeMap<u32, (String, Limit)>;

/// The main loop's handle on the scanning thread.
#[derive(Debug)]
pub struct DiskLimits {
    orders: Sender<Wanted>,
    /// What was last sent to the thread.
    ordered: Option<Wanted>,
    /// `None` until the thread's first scan.
    defects: Arc<Mutex<Option<Vec<Defect>>>>,
}

impl DiskLimits {
    /// Starts the thread. It calls `tell` when a limit cannot be applied, or can be applied again.
    pub fn start(tell: impl Fn() + Send + 'static) -> Self {
        let (orders, inbox) = mpsc::channel();
        let defects = Arc::new(Mutex::new(None));
        let shared = Arc::clone(&defects);
        thread::spawn(move || {
            enforce(&inbox, |found| {
                let found: Vec<Defect> = found.into_iter().collect();
                let former = shared.lock().unwrap_or_else(PoisonError::into_inner).replace(found.clone());
                if former != Some(found) {
                    tell();
                }
            });
        });
        Self { orders, ordered: None, defects }
    }

    /// Sends the limits to the thread, if they have changed.
    pub fn want(&mut self, wanted: Wanted) {
        if self.ordered.as_ref() == Some(&wanted) {
            return;
        }
        if self.orders.send(wanted.clone()).is_ok() {
            self.ordered = Some(wanted);
        }
    }

    /// The failure to apply the limits, if any. Until the first scan this returns `reported`, from this host's last report.
    pub fn defects(&self, reported: Vec<Defect>) -> Vec<Defect> {
        self.defects.lock().unwrap_or_else(PoisonError::into_inner).clone().unwrap_or(reported)
    }
}

/// The thread's loop. After each scan, `report` gets the failure or `None`.
fn enforce(orders: &Receiver<Wanted>, report: impl Fn(Option<Defect>)) {
    let mut servers = Servers::default();
    let mut wanted = Wanted::new();
    let mut is_idle = true;
    loop {
        match orders.recv_timeout(if is_idle { Duration::MAX } else { POLL_INTERVAL }) {
            Ok(order) => wanted = order,
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        let present = present(&wanted, &RunDir::from_env());
        let by_domain = if present.is_empty() { BTreeMap::new() } else { servers.find(&present) };
        let mut failures = Vec::new();
        for (id, (name, limit)) in &present {
            if let Err(error) = apply(*id, *limit, by_domain.get(id).map(Vec::as_slice)) {
                failures.push((name.clone(), error));
            }
        }
        report(defect(&failures));

        // A domain that ends waits for the requests that its limit holds.
        let has_leftovers = disk_limit::end_others(|id| by_domain.contains_key(&id));
        is_idle = wanted.is_empty() && !has_leftovers;
    }
}

/// `servers` is `None` while no process serves the domain's disks.
fn apply(id: u32, limit: Limit, servers: Option<&[u32]>) -> anyhow::Result<()> {
    disk_limit::check()?;
    servers.map_or(Ok(()), |pids| disk_limit::apply(id, limit, pids))
}

/// The wanted domains that are on this host. The keeper lists a domain only seconds after a migration or a restore, but
/// those commands note its id before the guest resumes.
fn present(wanted: &Wanted, run: &RunDir) -> Present {
    let mut present = Present::new();
    for (name, limited) in wanted {
        if let Some(id) = limited.id.or_else(|| run.resumed_id(name)) {
            present.insert(id, (name.clone(), limited.limit));
        }
    }
    present
}

fn defect(failures: &[(String, anyhow::Error)]) -> Option<Defect> {
    let (name, error) = failures.first()?;
    let others = if failures.len() > 1 { " and others" } else { "" };
    let is_unmounted = fs::read_dir(CGROUPS).is_ok_and(|mut entries| entries.next().is_none());
    Some(Defect {
        cause: DefectCause::Unlimited,
        what: format!("the disks of {name}{others} have no limit: {error:#}"),
        command: if is_unmounted {
            format!("mount -t cgroup2 none {CGROUPS}")
        } else {
            "journalctl -u xen-keeper".into()
        },
    })
}

/// The processes that serve the guests' disks.
#[derive(Default)]
struct Servers {
    /// For each process that has been looked at: its domain, if it is a thread of xen-blkback.
    threads: BTreeMap<u32, Option<u32>>,
    /// The qemu of each domain.
    qemus: BTreeMap<u32, Qemu>,
}

#[derive(Default)]
struct Qemu {
    pid: Option<u32>,
    /// How many scans there have been since the domain appeared.
    scans: u32,
}

impl Servers {
    /// The pids of the processes that serve the disks of the `wanted` domains, by the domain's id.
    fn find(&mut self, wanted: &Present) -> BTreeMap<u32, Vec<u32>> {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let pids: BTreeSet<u32> = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
        self.find_threads(&pids);
        self.find_qemus(&pids, wanted);

        let mut found = BTreeMap::<u32, Vec<u32>>::new();
        for (pid, served) in &self.threads {
            if let Some(id) = served.filter(|id| wanted.contains_key(id)) {
                found.entry(id).or_default().push(*pid);
            }
        }
        for (id, qemu) in &self.qemus {
            if let Some(pid) = qemu.pid {
                found.entry(*id).or_default().push(pid);
            }
        }
        found
    }

    fn find_threads(&mut self, pids: &BTreeSet<u32>) {
        self.threads.retain(|pid, _| pids.contains(pid));
        for pid in pids {
            // A new thread of the kernel has its parent's name at first.
            if !self.threads.contains_key(pid)
                && let Ok(stat) = fs::read_to_string(format!("/proc/{pid}/stat"))
                && !stat.contains("(kthreadd)")
            {
                self.threads.insert(*pid, served_domain(&stat));
            }
        }
    }

    fn find_qemus(&mut self, pids: &BTreeSet<u32>, wanted: &Present) {
        self.qemus.retain(|id, _| wanted.contains_key(id));
        for id in wanted.keys() {
            let qemu = self.qemus.entry(*id).or_default();
            qemu.scans = qemu.scans.saturating_add(1);
            // While xl builds the domain, its qemu may not run yet. Most domains never get one.
            if qemu.pid.is_none() && qemu.scans.is_power_of_two() && qemu.scans <= MAX_QEMU_SCANS {
                qemu.pid = qemu_of(*id);
            }
            // Another process may get the pid of one that has ended.
            qemu.pid.take_if(|pid| !pids.contains(pid));
        }
    }
}

/// The domain of a thread of xen-blkback, such as `7.xvda-0`, by its file `stat`. A user can give a process that name, but
/// not the parent 2.
fn served_domain(stat: &str) -> Option<u32> {
    let (name, rest) = stat.split_once('(')?.1.rsplit_once(')')?;
    let parent = rest.split_whitespace().nth(1)?;
    if parent != "2" {
        return None;
    }
    let (id, _disk) = name.split_once('.')?;
    id.parse().ok()
}

/// The pid of the domain's qemu. libxl writes this key, and the guest cannot.
fn qemu_of(id: u32) -> Option<u32> {
    let key = format!("/local/domain/{id}/image/device-model-pid");
    Program::named("xenstore-read").ask(&[&key], XENSTORE_TIMEOUT).ok()?.trim().parse().ok()
}

#[test]
fn only_the_kernels_own_threads_serve_a_domain() {
    let stats = [
        "9 (7.xvda-0) S 2 0",
        "9 (12.hda-3) D 2 0",
        "9 (7.xvda-0) S 1 9",
        "9 (7.x) S 2 ) S 1 9",
        "9 (vif7.0-q0) S 2 0",
    ];
    assert_eq!(stats.map(served_domain), [Some(7), Some(12), None, None, None]);
}

#[test]
fn a_domain_that_has_just_arrived_is_limited_before_the_keeper_lists_it() {
    let folder = tempfile::tempdir().unwrap();
    let run = RunDir::at(folder.path().into()).unwrap();
    let limit = Limit { bytes: Some(1 << 20), requests: None };
    let domains = [("arrived", None), ("rebooted", Some(9)), ("elsewhere", None)];
    let wanted = domains.map(|(name, id)| (name.to_owned(), Limited { limit, id })).into();
    run.mark_resumed("arrived", 7);
    run.mark_resumed("rebooted", 8);
    let limited = Present::from([(7, ("arrived".into(), limit)), (9, ("rebooted".into(), limit))]);
    assert_eq!(present(&wanted, &run), limited);
}
