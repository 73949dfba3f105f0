//! Maintains this host's list of the packages that enrolled domains boot from, see [`xen_host::boot_files`]. A thread
//! writes the list, because dpkg may be slow and must not delay a failover.

use std::path::PathBuf;
use std::sync::mpsc::{self, Sender};
use std::time::SystemTime;
use std::{fs, thread};

use nines_cli::log;
use xen_host::boot_files::{self, Needed};
use xen_plan::Situation;

/// dpkg replaces this file whenever it has changed a package.
const STATUS: &str = "/var/lib/dpkg/status";

#[derive(Debug)]
pub struct Packages {
    /// The inputs of the last list.
    seen: Option<Inputs>,
    writer: Sender<Needed>,
}

#[derive(Debug, PartialEq, Eq)]
struct Inputs {
    needed: Needed,
    canonical_paths: Vec<Option<PathBuf>>,
    dpkg_changed: Option<SystemTime>,
}

impl Packages {
    pub fn start() -> Self {
        let (writer, lists) = mpsc::channel::<Needed>();
        thread::spawn(move || {
            while let Ok(next) = lists.recv() {
                let newest = lists.try_iter().last().unwrap_or(next);
                if let Err(error) = boot_files::table(&newest).and_then(|table| boot_files::protect(&table)) {
                    log(format_args!(
                        "cannot protect their packages, so apt may remove the kernels of enrolled domains: {error:#}"
                    ));
                }
            }
        });
        Self { seen: None, writer }
    }

    /// Call this only with quorum. Without it, this host may not know any enrolment yet.
    pub fn update(&mut self, situation: &Situation) {
        let needed = boot_files::needed(&situation.domains);
        let canonical_paths = needed.keys().map(|file| fs::canonicalize(file).ok()).collect();
        let dpkg_changed = fs::metadata(STATUS).and_then(|status| status.modified()).ok();
        let now = Inputs { needed, canonical_paths, dpkg_changed };
        if self.seen.as_ref() != Some(&now) {
            // The send cannot fail, because the thread lives as long as the sender.
            let _ = self.writer.send(now.needed.clone());
            self.seen = Some(now);
        }
    }
}
