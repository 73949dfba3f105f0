//! Denies and admits hosts at this host's AoE targets. A denial that an admin has made is never lifted.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nines_cli::log;
use nines_proto::aoe::client::{Client, Unanswered};
use nines_proto::aoe::control::{Answer, Export, Request};
use nines_proto::mac::Mac;
use nines_sys::file::replace;

/// The folder of the file with vg-keeper's denials, one a line: export and Ethernet address. The file must survive a
/// reboot, because a target with `--state` remembers the denials too.
const FOLDER: &str = "/var/lib/vg-keeper";
const FILE: &str = "denied";
/// Timeout for a target to finish the pending writes of a denied host. After it, the next export is handled.
const LIMIT: Duration = Duration::from_secs(3);

/// The hosts that the targets have to deny, and the exports where they do that.
#[derive(Debug, Default)]
pub struct Wanted {
    /// The host's name for each Ethernet address.
    pub hosts: BTreeMap<String, String>,
    pub exports: BTreeSet<String>,
    /// The denials must be sent even if a target lists them already: it lists a host before the host's writes end.
    pub is_new: bool,
}

#[derive(Debug)]
pub struct Targets {
    /// The denials that vg-keeper has made: export and Ethernet address.
    ours: BTreeSet<(String, Mac)>,
    /// Whether all of `ours` is saved in the file.
    is_saved: bool,
}

impl Targets {
    pub fn read() -> Self {
        let text = fs::read_to_string(Path::new(FOLDER).join(FILE)).unwrap_or_default();
        let denial =
            |line: &str| line.split_once(' ').and_then(|(export, mac)| Some((export.into(), mac.parse().ok()?)));
        Self { ours: text.lines().filter_map(denial).collect(), is_saved: true }
    }

    /// Makes the `wanted` denials, and lifts vg-keeper's other denials. Returns the exports for which that is done, and
    /// a message for each target or export that has not answered.
    pub fn adjust(&mut self, sockets: &[PathBuf], wanted: &Wanted) -> (BTreeSet<String>, Vec<String>) {
        if !self.is_saved {
            self.save();
        }
        let (mut done, mut trouble) = (BTreeSet::new(), Vec::new());
        let mut failed = |what: &dyn Display, error| {
            trouble.push(format!(
                "{what}: fenced hosts may still write here; if this target hangs, start it again: {error}"
            ));
        };
        let has_work = !wanted.hosts.is_empty() || !self.ours.is_empty();
        for socket in sockets.iter().filter(|_| has_work) {
            // A target that has exited may have left its socket behind.
            let Ok(mut target) = Client::connect(socket, LIMIT) else { continue };
            let answer = target.ask(&Request::Exports).map_err(|error| failed(&socket.display(), error));
            let Ok(Answer::Exports { exports, .. }) = answer else { continue };
            for export in exports {
                // Each export gets its own connection, so that a late answer is not mistaken for the next one.
                match Client::connect(socket, LIMIT)
                    .and_then(|mut target| self.adjust_export(&mut target, &export, wanted))
                {
                    Ok(()) => drop(done.insert(export.export)),
                    Err(error) => failed(&export.export, error),
                }
            }
        }
        (done, trouble)
    }

    fn adjust_export(&mut self, target: &mut Client, export: &Export, wanted: &Wanted) -> Result<(), Unanswered> {
        let name = &export.export;
        let hosts = wanted.hosts.iter().filter(|_| wanted.exports.contains(name));
        let hosts: BTreeMap<Mac, _> = hosts.filter_map(|(mac, host)| Some((mac.parse().ok()?, host))).collect();
        let denied: Vec<Mac> = export.denied.iter().filter_map(|mac| mac.parse().ok()).collect();
        let new: Vec<_> = hosts.iter().filter(|(mac, _)| !denied.contains(mac)).collect();
        if !new.is_empty() {
            self.ours.extend(new.iter().map(|(mac, _)| (name.clone(), **mac)));
            self.save();
        }
        for mac in hosts.keys().filter(|mac| wanted.is_new || !denied.contains(mac)) {
            // If the target cannot save the denial, it enforces it but does not wait for pending writes. `Settle` does.
            if target.ask(&Request::Deny { export: Some(name.clone()), mac: mac.to_string() })? != Answer::Done {
                target.ask(&Request::Settle { export: Some(name.clone()) })?;
            }
        }
        for host in new.iter().map(|(_, host)| host).collect::<BTreeSet<_>>() {
            log(format_args!("{name}: {host} was fenced, and is denied until it has joined again"));
        }
        let back: Vec<_> =
            self.ours.iter().filter(|(of, mac)| of == name && !hosts.contains_key(mac)).cloned().collect();
        for denial in back {
            if target.ask(&Request::Admit { export: Some(name.clone()), mac: denial.1.to_string() })? == Answer::Done {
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
            |file: &mut fs::File| self.ours.iter().try_for_each(|(export, mac)| writeln!(file, "{export} {mac}"));
        let saved = fs::create_dir_all(FOLDER).and_then(|()| replace(&path, 0o600, write));
        if let (true, Err(error)) = (std::mem::replace(&mut self.is_saved, saved.is_ok()), saved) {
            log(format_args!("{}: {error}", path.display()));
        }
    }
}
