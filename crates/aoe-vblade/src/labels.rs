//! Remembers which LVM physical volume each address had, and refuses to serve another disk at that address. Hosts do
//! not notice a restart of the target, and Linux does not identify an open disk again. Without this check, their writes
//! would go to whichever disk is named `/dev/sdb` after the restart.
//!
//! A disk usually gets its label while it is served, so the labels are read periodically. A separate thread reads them,
//! because a disk may hang.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind, Write};
use std::path::PathBuf;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Context;
use lvm2_format::Identity;
use nines_cli::log;
use nines_proto::aoe::Address;
use nines_proto::aoe::control::Refused;
use nines_sys::file::replace;

use crate::args::ExportOptions;
use crate::store::Head;

/// Time between two reads of the labels: `READ_INTERVAL`, or `READ_INTERVAL_PER_EXPORT` times the number of exports if
/// that is longer.
const READ_INTERVAL: Duration = Duration::from_secs(1);
const READ_INTERVAL_PER_EXPORT: Duration = Duration::from_millis(20);
/// How long an address stays unserved before a new disk is served there. Hosts that keep the old disk open with
/// aoe-warm need this time to fail their device. That takes at most 15 seconds with `aoe_deadsecs=8`.
const REPLACEMENT_DELAY: Duration = Duration::from_secs(20);

/// The disk to be served is not the physical volume that this address had before.
#[derive(Debug, thiserror::Error)]
#[error(
    "{path} has {found}, but this AoE address had PV {expected}: name the right disk, best in /dev/disk/by-id; if the \
     old disk is gone for good, begin the line with --replaces {expected}",
    path = .0.path,
    found = .0.found.as_ref().map_or_else(|| "no PV".into(), |found| format!("PV {found}")),
    expected = .0.expected
)]
pub struct OtherDisk(Refused);

/// `--replaces` allows the new disk, but the pause of `REPLACEMENT_DELAY` is not over. Contains the time when the pause ends.
#[derive(Debug, thiserror::Error)]
#[error(
    "the new disk is served after {} seconds of silence on this address, so that the hosts give up the former disk",
    REPLACEMENT_DELAY.as_secs()
)]
/// `--replaces` allows the new disk, but the pause of `REPLACEMENT_DELAY` is not over. Contains the end of the pause.
pub struct TooEarly(pub Instant);

/// Checks each export's disk against the label that its address had, and controls the thread that reads the labels.
#[derive(Debug)]
pub struct Labels {
    known: Arc<KnownLabels>,
    /// Tells the label thread to read the labels now; it confirms on the channel that is sent. `None`: not started.
    requests: Option<Sender<Sender<()>>>,
    refused: BTreeMap<Address, Refused>,
    /// For each address with a different disk than before, the time when that disk was first refused.
    first_refused: BTreeMap<Address, Instant>,
}

/// The last known label of each address. The event loop and the label thread share it.
#[derive(Debug)]
struct KnownLabels {
    /// The folder of `--state`.
    folder: Option<PathBuf>,
    slots: Mutex<BTreeMap<Address, Slot>>,
}

/// An address that this process has served.
#[derive(Debug, Default)]
struct Slot {
    disk: Weak<Head>,
    /// The LVM physical volume on the disk. `None`: the disk has no LVM label.
    identity: Option<Identity>,
    /// The last attempt to save `identity` has failed, and the error was logged.
    is_unsaved: bool,
}

impl Labels {
    /// Saves the labels in `folder`. Without a folder, they are forgotten when the process ends.
    #[must_use]
    pub fn new(folder: Option<PathBuf>) -> Self {
        let known = Arc::new(KnownLabels { folder, slots: Mutex::default() });
        Self { known, requests: None, refused: BTreeMap::new(), first_refused: BTreeMap::new() }
    }

    /// Starts the thread that reads the labels. The thread ends when `self` is dropped.
    ///
    /// # Errors
    /// The kernel refuses threads.
    pub fn launch(&mut self) -> io::Result<()> {
        let known = Arc::clone(&self.known);
        let (requests, asked) = mpsc::channel();
        thread::Builder::new().name("labels".into()).spawn(move || known.follow(&asked))?;
        self.requests = Some(requests);
        // Wait until the thread runs: the sandbox would refuse the system calls of a starting thread.
        self.read_now();
        Ok(())
    }

    /// Makes the thread read and save the labels now. Waits for the thread with a time limit, as a disk may hang.
    pub fn read_now(&self) {
        let Some(requests) = &self.requests else { return };
        let (done, answer) = mpsc::channel();
        if requests.send(done).is_ok() {
            let _ = answer.recv_timeout(READ_INTERVAL);
        }
    }

    /// Checks that `disk` is the physical volume that its address had before, or that `--replaces` allows the change.
    ///
    /// # Errors
    /// [`OtherDisk`], [`TooEarly`], or the label on the disk or the saved label cannot be read.
    pub fn check(&mut self, options: &ExportOptions, disk: &Head, now: Instant) -> anyhow::Result<()> {
        let address = options.address;
        let path = options.opening.path.display().to_string();
        let Some(expected) = self.known.recall(address)? else { return Ok(()) };
        let found = disk.identity().with_context(|| format!("{path}: cannot read the LVM label"))?;
        if expected.is(found) {
            return Ok(());
        }
        let first_refused = *self.first_refused.entry(address).or_insert(now);
        let until = first_refused + REPLACEMENT_DELAY;
        if options.replaces == Some(expected) {
            return if now < until { Err(TooEarly(until).into()) } else { Ok(()) };
        }
        let expected = expected.to_string();
        let found = found.map(|found| found.to_string());
        let refused = Refused { export: address.to_string(), path, expected, found };
        self.refused.insert(address, refused.clone());
        Err(OtherDisk(refused).into())
    }

    /// Records that `disk` is served at `address` from now on, so that the label thread reads its label.
    pub fn serve(&mut self, address: Address, disk: &Arc<Head>) {
        self.first_refused.remove(&address);
        // Ignoring the error is safe: with an unreadable file, `check` has already refused the export.
        let identity = self.known.recall(address).unwrap_or_default();
        let mut slots = self.known.slots();
        let slot = slots.entry(address).or_insert(Slot { identity, ..Slot::default() });
        slot.disk = Arc::downgrade(disk);
    }

    /// The exports that were refused since the table was last read.
    pub fn refused(&self) -> impl Iterator<Item = &Refused> {
        self.refused.values()
    }

    pub fn forget_refusals(&mut self) {
        self.refused.clear();
    }
}

impl KnownLabels {
    fn slots(&self) -> MutexGuard<'_, BTreeMap<Address, Slot>> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The file with the saved label. The label thread writes it, so it is not part of the export's state file.
    fn file(&self, address: Address) -> Option<PathBuf> {
        Some(self.folder.as_ref()?.join(format!("{address}.pv")))
    }

    /// The physical volume that an address had, from this process or from its file. `None`: no label is known.
    fn recall(&self, address: Address) -> anyhow::Result<Option<Identity>> {
        if let Some(slot) = self.slots().get(&address) {
            return Ok(slot.identity);
        }
        let Some(file) = self.file(address) else { return Ok(None) };
        let read = match fs::read_to_string(&file) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            read => read.map_err(anyhow::Error::from).and_then(|text| Ok(text.trim_end().parse()?)),
        };
        read.map(Some)
            .with_context(|| format!("cannot read this state file; remove it to start afresh: {}", file.display()))
    }

    /// The label thread: reads all labels periodically and on request, until the channel is closed.
    fn follow(&self, asked: &Receiver<Sender<()>>) {
        loop {
            let count = u32::try_from(self.slots().len()).unwrap_or(u32::MAX);
            let asker = match asked.recv_timeout(READ_INTERVAL.max(READ_INTERVAL_PER_EXPORT * count)) {
                Err(RecvTimeoutError::Disconnected) => return,
                asker => asker.ok(),
            };
            let disks: Vec<_> = self.slots().iter().map(|(address, slot)| (*address, slot.disk.clone())).collect();
            for (address, disk) in disks {
                // If the disk cannot be read, its last known label is kept.
                if let Some(Ok(identity)) = disk.upgrade().map(|disk| disk.identity()) {
                    self.note(address, &disk, identity);
                }
            }
            if let Some(asker) = asker {
                let _ = asker.send(());
            }
        }
    }

    /// Records the label that was read from `disk`, and saves it if it has changed. Does nothing if the address has got
    /// another disk in the meantime.
    fn note(&self, address: Address, disk: &Weak<Head>, identity: Option<Identity>) {
        let mut slots = self.slots();
        let Some(slot) = slots.get_mut(&address).filter(|slot| slot.disk.ptr_eq(disk)) else { return };
        let is_due = slot.identity != identity || slot.is_unsaved;
        slot.identity = identity;
        drop(slots);
        if !is_due {
            return;
        }

        let Some(file) = self.file(address) else { return };
        let saved = match identity {
            Some(identity) => replace(&file, 0o666, |file| writeln!(file, "{identity}")),
            None => fs::remove_file(&file).or_else(|error| if file.exists() { Err(error) } else { Ok(()) }),
        };

        let mut slots = self.slots();
        let slot = slots.entry(address).or_default();
        let was_unsaved = slot.is_unsaved;
        slot.is_unsaved = saved.is_err();
        drop(slots);
        if let Err(error) = saved
            && !was_unsaved
        {
            log(format_args!("{}: {error}", file.display()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::{self, Invocation, Source};
    use crate::store::Store;

    const ID: &str = "fZWnQj-3giP-9JNe-xyTJ-iXgK-3sfI-eG5yoN";

    /// Checks a blank disk at e7.3, which had the physical volume in `saved`.
    fn check(saved: &str, more: &[&str], seconds: &[u64]) -> Vec<Result<(), String>> {
        let folder = tempfile::tempdir().unwrap();
        let disk = folder.path().join("disk");
        fs::write(&disk, [0; 8192]).unwrap();
        fs::write(folder.path().join("e7.3.pv"), saved).unwrap();
        let words = ["7", "3", "eth1", disk.to_str().unwrap()].into_iter().chain(more.iter().copied());
        let Ok(Invocation::Serve(options)) = args::parse(words.map(Into::into)) else { panic!("a command line") };
        let Source::One(options) = options.exports else { panic!("one export") };
        let head = Store::open(&options.opening).unwrap().0.head().unwrap();
        let mut labels = Labels::new(Some(folder.path().into()));
        let start = Instant::now();
        let at = |seconds: &u64| labels.check(&options, &head, start + Duration::from_secs(*seconds));
        seconds.iter().map(at).map(|checked| checked.map_err(|error| error.to_string())).collect()
    }

    #[test]
    fn a_new_disk_needs_a_word_that_names_the_former_one_and_then_some_silence() {
        let served = |more| check(&format!("{ID}\n"), more, &[0, 19, 20]).iter().map(Result::is_ok).collect::<Vec<_>>();
        assert_eq!(served(&["--replaces", ID]), [false, false, true]);
        assert_eq!(served(&["--replaces", "fZWnQj-3giP-9JNe-xyTJ-iXgK-3sfI-eG5yoX"]), [false; 3]);
        assert_eq!(served(&[]), [false; 3]);
    }

    #[test]
    fn a_file_that_is_cut_off_allows_no_disk() {
        for length in 0..ID.len() {
            assert!(
                check(&ID[..length], &[], &[0])[0]
                    .as_ref()
                    .unwrap_err()
                    .starts_with("cannot read this state file; remove it to start afresh")
            );
        }
    }
}
