//! Watches the main loops of this host's daemons. It kills one that hangs, so that init starts it again, and tells the
//! other nodes of those that do not work.
//!
//! Each daemon has a file in a folder beside the control socket, and rewrites it as its main loop runs. The content is
//! called a [`Beat`]. A thread samples these files.
//!
//! systemd's watchdog would kill a daemon that only waits for a disk or a CPU, and sysvinit has none.

mod activity;
mod hang;

use std::collections::BTreeMap;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io, thread};

use nines_cli::log;
use nines_cli::pulse::{self, Beat};
use nines_proto::ctl::Client;
use nines_proto::records::daemons::{Daemons, Trouble};
use nines_proto::records::keys;
use nines_sys::proc::{kill_process, open_process};

use activity::Observer;
use hang::{HangDetector, SAMPLE_INTERVAL, Verdict};

/// Starts the thread. It touches only /proc, the socket's folder and the socket, so a stalled disk does not stop it.
///
/// # Errors
/// The thread cannot be made.
pub fn watch(socket: PathBuf) -> io::Result<()> {
    thread::Builder::new().name("pulses".into()).spawn(move || {
        let folder = pulse::folder(Some(&socket));
        let mut watched = BTreeMap::new();
        let mut published = None;
        loop {
            thread::sleep(SAMPLE_INTERVAL);
            let troubles = sample_all(&folder, &mut watched);
            if published.as_ref() == Some(&troubles) {
                continue;
            }
            // Without a majority the next sample tries again.
            if publish(&socket, &troubles).is_ok() {
                published = Some(troubles);
            }
        }
    })?;
    Ok(())
}

/// What is known about one daemon.
#[derive(Default)]
struct Watched {
    detector: HangDetector,
    observer: Observer,
}

/// Samples every daemon that has a file in `folder`, and kills those that hang. Returns the problems, by daemon.
fn sample_all(folder: &Path, watched: &mut BTreeMap<String, Watched>) -> BTreeMap<String, Trouble> {
    let mut troubles = BTreeMap::new();
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let path = entry.path();
        let line = fs::read_to_string(&path).unwrap_or_default();
        let Some(beat) = Beat::parse(&line) else {
            watched.remove(&name);
            continue;
        };
        let Watched { detector, observer } = watched.entry(name.clone()).or_default();
        let observe = || if has_file_open(beat, &path) { Some(observer.observe(beat)) } else { None };
        let now = nines_cli::now();
        if detector.sample(now, beat, observe) == Verdict::Hangs {
            let process = beat.process;
            match kill(beat, &path) {
                Ok(()) => log(format_args!("{name} hangs: process {process} is killed, so that init restarts it")),
                Err(error) => log(format_args!("{name} hangs, and process {process} cannot be killed: {error}")),
            }
        }
        if let Some(trouble) = detector.trouble(now) {
            troubles.insert(name, trouble);
        }
    }
    troubles
}

/// Whether the process that `beat` names has the file `path` open. If not, the daemon has ended, and its pid may belong
/// to another process.
fn has_file_open(beat: Beat, path: &Path) -> bool {
    let identity = |path: &Path| fs::metadata(path).map(|file| (file.dev(), file.ino())).ok();
    let open = PathBuf::from(format!("/proc/{}/fd/{}", beat.process, beat.descriptor));
    identity(&open).is_some_and(|open| Some(open) == identity(path))
}

fn kill(beat: Beat, path: &Path) -> io::Result<()> {
    // The descriptor keeps naming this process, even if another one gets its number after the check.
    let process = open_process(beat.process)?;
    if has_file_open(beat, path) { kill_process(process.as_fd()) } else { Ok(()) }
}

/// Writes the problems into this host's key in the cluster's key-value store, or deletes the key if there are none.
fn publish(socket: &Path, troubles: &BTreeMap<String, Trouble>) -> anyhow::Result<()> {
    let mut client = Client::connect(Some(socket))?;
    let status = client.status()?;
    let own = status.members.iter().find(|member| member.name == status.node);
    let own = match own {
        Some(own) if status.quorate => own,
        _ => anyhow::bail!("no majority"),
    };
    let record = Daemons { boot: own.boot.clone(), troubles: troubles.clone() };
    let value = if troubles.is_empty() { None } else { Some(serde_json::to_string(&record)?) };
    let key = keys::daemons(&status.node);
    let (_, stored) = client.last_seen_key(&key)?;
    if stored.as_ref().map(|entry| &entry.value) != value.as_ref() {
        client.replace(&key, value, stored.map_or(0, |entry| entry.revision))?;
    }
    Ok(())
}
