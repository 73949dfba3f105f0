//! Denies and admits hosts at this host's targets. A denial that an admin has made is never lifted.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::fs;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use nines_cli::log;
use nines_sys::file::replace;
use transport::target::{Export, Target};

/// The folder of the file with vg-keeper's denials, one a line: export and initiator. The file must survive a
/// reboot, because a target with `--state` remembers the denials too.
const FOLDER: &str = "/var/lib/vg-keeper";
const FILE: &str = "denied";
/// Timeout for a target to finish the pending writes of a denied host. After it, the next export is handled.
const TARGET_TIMEOUT: Duration = Duration::from_secs(3);

/// The hosts that the targets have to deny, and the exports where they do that.
#[derive(Debug, Default)]
pub struct Wanted {
    /// The names of the hosts to deny, by each name or MAC address under which a transport knows them.
    pub hosts: BTreeMap<String, String>,
    /// The addresses of the exports, such as `e0.1`.
    pub exports: BTreeSet<String>,
    /// The denials must be sent even if a target lists them already: it lists a host before the host's writes end.
    pub is_new: bool,
}

/// Changes the denials of this host's targets, and remembers which of them are vg-keeper's own.
#[derive(Debug)]
pub struct Targets {
    /// The denials that vg-keeper has made: export and initiator.
    ours: BTreeSet<(String, String)>,
    /// Whether all of `ours` is saved in the file.
    is_saved: bool,
}

impl Targets {
    pub fn read() -> Self {
        let text = fs::read_to_string(Path::new(FOLDER).join(FILE)).unwrap_or_default();
        let denial = |line: &str| line.split_once(' ').map(|(export, initiator)| (export.into(), initiator.into()));
        Self { ours: text.lines().filter_map(denial).collect(), is_saved: true }
    }

    /// Makes the `wanted` denials, and lifts vg-keeper's other denials. Returns the exports for which that is done, and
    /// a message for each target or export that has not answered.
    pub fn adjust(&mut self, targets: &[Target], wanted: &Wanted) -> (BTreeSet<String>, Vec<String>) {
        if !self.is_saved {
            self.save();
        }
        let mut done = BTreeSet::new();
        let mut errors = Vec::new();
        if wanted.hosts.is_empty() && self.ours.is_empty() {
            return (done, errors);
        }
        for target in targets {
            let exports = match target.exports(TARGET_TIMEOUT) {
                Ok((served, _refused)) => served,
                Err(error) => {
                    errors.push(may_still_write(target.0.display(), &error));
                    continue;
                }
            };
            for export in exports {
                match self.adjust_export(target, &export, wanted) {
                    Ok(()) => {
                        done.insert(export.export);
                    }
                    Err(error) => errors.push(may_still_write(&export.export, &error)),
                }
            }
        }
        (done, errors)
    }

    fn adjust_export(&mut self, target: &Target, export: &Export, wanted: &Wanted) -> Result<(), String> {
        let name = &export.export;
        let hosts: BTreeMap<_, _> = if wanted.exports.contains(name) {
            wanted.hosts.iter().filter_map(|(owner, host)| Some((target.initiator(owner)?, host))).collect()
        } else {
            BTreeMap::new()
        };
        let denied: Vec<_> = export.denied.iter().filter_map(|who| target.initiator(who)).collect();
        let new: Vec<_> = hosts.iter().filter(|(who, _)| !denied.contains(who)).collect();
        if !new.is_empty() {
            self.ours.extend(new.iter().map(|(who, _)| (name.clone(), (*who).clone())));
            self.save();
        }
        for who in hosts.keys().filter(|who| wanted.is_new || !denied.contains(who)) {
            target.deny(name, who, TARGET_TIMEOUT)?;
        }
        for host in new.iter().map(|(_, host)| host).collect::<BTreeSet<_>>() {
            log(format_args!("{name}: {host} was fenced, and is denied until it has joined again"));
        }

        let is_back = |who: &str| target.initiator(who).is_some_and(|who| !hosts.contains_key(&who));
        let back: Vec<_> = self.ours.iter().filter(|(of, who)| of == name && is_back(who)).cloned().collect();
        for denial in back {
            let (_, initiator) = &denial;
            let is_saved = target.admit(name, initiator, TARGET_TIMEOUT)?;
            if is_saved {
                self.ours.remove(&denial);
                self.save();
            }
        }
        Ok(())
    }

    /// Saves the denials. An error is only logged, because a full disk must not stop a failover. The next check
    /// retries.
    fn save(&mut self) {
        let path = Path::new(FOLDER).join(FILE);
        let write =
            |file: &mut fs::File| self.ours.iter().try_for_each(|(export, who)| writeln!(file, "{export} {who}"));
        let saved = fs::create_dir_all(FOLDER).and_then(|()| replace(&path, 0o600, write));
        if self.is_saved
            && let Err(error) = &saved
        {
            log(format_args!("{}: {error}", path.display()));
        }
        self.is_saved = saved.is_ok();
    }
}

fn may_still_write(what: impl Display, error: &str) -> String {
    format!("{what}: fenced hosts may still write here; if this target hangs, start it again: {error}")
}
