//! Keeps the failed flushes that the cluster has not recorded yet in a file, so that they survive a reboot. A separate
//! thread writes the file, because it may lie on the failing disk, and the cluster must learn of the failure even then.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::Duration;
use std::{io, thread};

use nines_cli::log;
use replica::lost_cache::Pending;

use crate::log_once::LastError;

const FILE: &str = "/var/lib/vg-keeper/failed-flushes";
const RETRY_DELAY: Duration = Duration::from_secs(5);

pub struct Store {
    /// What the file has, or is about to get.
    content: BTreeSet<Pending>,
    writer: Sender<BTreeSet<Pending>>,
}

impl Store {
    /// Reads the file, and starts the thread. It ends when this value is dropped.
    pub fn open() -> io::Result<Self> {
        let content = Pending::load(Path::new(FILE)).unwrap_or_else(|error| {
            log(format_args!(
                "{FILE}: a disk has failed a flush, but this file cannot be read, so scrub all guests: {error}"
            ));
            BTreeSet::new()
        });
        let (writer, changes) = mpsc::channel();
        thread::Builder::new().name("flush-file".into()).spawn(move || write_changes(&changes))?;
        Ok(Self { content, writer })
    }

    pub fn content(&self) -> &BTreeSet<Pending> {
        &self.content
    }

    /// Has the thread write `content` to the file, unless that is unchanged. Does not wait for the write.
    pub fn replace(&mut self, content: BTreeSet<Pending>) {
        if content != self.content {
            self.content.clone_from(&content);
            // The thread lives as long as this sender.
            let _ = self.writer.send(content);
        }
    }
}

fn write_changes(changes: &Receiver<BTreeSet<Pending>>) {
    let mut last_error = LastError::default();
    while let Ok(mut content) = changes.recv() {
        while let Err(error) = Pending::save(Path::new(FILE), &content) {
            last_error.report(&format!("{FILE}: a reboot would forget a failed flush: "), &error.to_string());
            match changes.recv_timeout(RETRY_DELAY) {
                Ok(newer) => content = newer,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }
}
