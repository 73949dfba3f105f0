//! Reports wrong disks to the cluster: disks found at the address of another disk, and disks that local targets refuse.
//!
//! Both happen when a disk was swapped: its LVM2 label is not the expected one. `cluster-stat --check` shows the
//! report.

use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::Duration;
use std::{io, thread};

use nines_cli::log;
use nines_proto::ctl::ClientError;
use nines_proto::records::WrongDisk;
use nines_proto::records::keys::WRONG_DISKS;
use transport::target::{Refused, Target};

use crate::cluster::publish;

/// Polling interval for the local targets, and also the timeout for their answer.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// A report lists at most `MAX_DISKS` disks and `MAX_VOLUMES` volumes per disk, because the size of a key is limited.
const MAX_DISKS: usize = 16;
const MAX_VOLUMES: usize = 3;

/// A channel to the thread that publishes this host's wrong disks in a cluster key.
#[derive(Debug)]
pub struct Report {
    news: Sender<Vec<WrongDisk>>,
    /// What was last sent to the thread.
    told: Vec<WrongDisk>,
}

impl Report {
    /// Starts the thread. It ends when this value is dropped.
    ///
    /// # Errors
    /// The system allows no more threads.
    pub fn start(socket: Option<PathBuf>) -> io::Result<Self> {
        let (news, received) = mpsc::channel();
        thread::Builder::new().name("report".into()).spawn(move || run(socket.as_deref(), &received))?;
        Ok(Self { news, told: Vec::new() })
    }

    /// Logs and publishes changes. `found` lists all wrong disks, each with the name of an affected volume.
    pub fn tell(&mut self, mut found: Vec<(WrongDisk, String)>) {
        found.sort_by_key(|(disk, volume)| (disk.address.clone(), disk.expected.clone(), volume.clone()));
        let mut disks: Vec<WrongDisk> = Vec::new();
        for same_disk in found.chunk_by(|(a, _), (b, _)| a == b) {
            let volumes = same_disk.iter().take(MAX_VOLUMES).map(|(_, volume)| volume.clone()).collect();
            let (disk, _) = &same_disk[0];
            disks.push(WrongDisk { volumes, ..disk.clone() });
        }

        for WrongDisk { address, expected, found, .. } in disks.iter().filter(|disk| !self.told.contains(disk)) {
            let expected = expected.as_deref().unwrap_or("another");
            let found = found.as_deref().unwrap_or("none");
            log(format_args!(
                "{address}: wrong disk, which is not read or written: expected PV {expected}, found {found}"
            ));
        }
        if disks != self.told {
            let sent = self.news.send(disks.clone());
            if sent.is_ok() {
                self.told = disks;
            }
        }
    }
}

/// Keeps the key up to date, until the sender of `news` is dropped.
fn run(socket: Option<&Path>, news: &Receiver<Vec<WrongDisk>>) {
    let mut found = Vec::new();
    let mut written = None;
    loop {
        match news.recv_timeout(POLL_INTERVAL) {
            Ok(disks) => found = disks,
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        let all: Vec<_> = refused().chain(found.iter().cloned()).take(MAX_DISKS).collect();
        if written.as_ref() != Some(&all) {
            // Ignore the error: the main loop already logs when cluster-join does not answer.
            let is_written = write(socket, &all).is_ok();
            written = is_written.then_some(all);
        }
    }
}

/// The disks that this host's targets refuse.
fn refused() -> impl Iterator<Item = WrongDisk> {
    let ask = |target: Target| target.exports(POLL_INTERVAL).ok().map(|(_served, refused)| refused);
    let disk = |Refused { export, path, expected, found }| WrongDisk {
        address: export,
        expected: Some(expected),
        found,
        path: Some(path),
        ..WrongDisk::default()
    };
    Target::all().unwrap_or_default().into_iter().filter_map(ask).flatten().map(disk)
}

fn write(socket: Option<&Path>, disks: &[WrongDisk]) -> Result<(), ClientError> {
    let value = if disks.is_empty() { None } else { serde_json::to_string(disks).ok() };
    publish(socket, WRONG_DISKS, value)
}
