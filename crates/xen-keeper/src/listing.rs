//! Lists this host's domains, and says what the state of each one means.

use std::process::Stdio;
use std::sync::mpsc::Sender;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use nines_proto::records::outages::Hang;
use nines_sys::child;
use serde::Deserialize;
use xen_host::xl::Xl;
use xen_plan::{Cause, Found, Situation, Symptom};

use crate::commands::Domctl;
use crate::news::{News, tell};

/// How long `xen-domctl list` may take. xl may need a minute, and the command also waits for a rebooting domain.
const LIST_TIMEOUT: Duration = Duration::from_secs(180);
const MAX_OUTPUT: usize = 16 << 20;
/// Time between two tries to get an answer from xl.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// A line of `xen-domctl list --cluster --json`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Listed {
    pub name: String,
    host: String,
    /// Whether the domain runs. Set only for this host's domains, and only if xl answers.
    running: Option<bool>,
    pub id: Option<u32>,
    memory: Option<u64>,
    /// The six letters of `xl list`, such as `-b----`: running, blocked, paused, shut down, the reason for the
    /// shutdown, dying. `None`: xl does not list the domain.
    state: Option<String>,
    /// The id of a copy of the domain that still has the temporary name that xl gives it during a migration.
    half_moved: Option<u32>,
    /// An earlier run of the domain has left a zombie.
    zombie: bool,
    /// The domain has shut down, and xl keeps it in its table.
    pub ended: bool,
    /// `xen-domctl tend` has something to do for the domain.
    pub untended: bool,
}

impl Listed {
    /// Whether xl lists the domain, and it has not shut down.
    pub fn runs(&self) -> bool {
        self.state.as_ref().is_some_and(|state| state.ends_with("---"))
    }

    /// Whether xl has finished building the domain. Until then xl lists it as paused.
    pub fn is_built(&self) -> bool {
        self.state.as_ref().is_some_and(|state| state.ends_with("----"))
    }

    /// Whether xl still lists the domain that Xen's watchdog has ended.
    pub fn is_ended_by_watchdog(&self) -> bool {
        self.state.as_ref().is_some_and(|state| state.get(3..5) == Some("sw"))
    }

    /// The kind of hang that the domain's state would be if it lasted.
    pub fn symptom(&self) -> Option<Symptom> {
        let letters = self.state.as_ref().and_then(|state| state.as_bytes().get(3..5));
        let is_running = self.running?;
        let (hang, restartable) = match (letters, is_running) {
            (Some(b"ss"), _) => (Hang::Suspended, self.id),
            (None, _) if self.half_moved.is_some() => (Hang::Suspended, self.half_moved),
            (None, false) if self.zombie => (Hang::Dying, None),
            (None | Some([b's', _]), true) if !self.ended || self.untended => (Hang::ShutDown, None),
            _ => return None,
        };
        Some(Symptom { hang, restartable })
    }
}

/// Lists the domains whose locks this host has. `None`: xl does not answer.
pub fn list(domctl: &Domctl, situation: &Situation) -> anyhow::Result<Option<Vec<Listed>>> {
    if situation.held.values().all(|holder| holder.node != situation.node) {
        return Ok(xl_answers().then(Vec::new));
    }
    let what = "xen-domctl list --cluster";
    let mut command = domctl.command(&["list", "--cluster", "--json"]);
    // stderr is discarded, because `xen-domctl` would repeat the same warnings at each look.
    let output = child::output(command.stderr(Stdio::null()), MAX_OUTPUT, LIST_TIMEOUT).context(what)?;
    let Some((status, output)) = output else { return Ok(None) };
    ensure!(status.success(), "{what}: has failed");

    let read = |line| serde_json::from_str(line).with_context(|| format!("{what}: {line}"));
    let text = String::from_utf8_lossy(&output);
    let mut domains: Vec<Listed> = text.lines().map(read).collect::<Result<_, _>>()?;
    domains.retain(|listed| listed.host == situation.node && situation.is_on(&listed.name, &situation.node));
    let has_xl_answered = domains.iter().all(|listed| listed.running.is_some());
    Ok(has_xl_answered.then_some(domains))
}

/// `xl list` reads the names of the domains from xenstored.
fn xl_answers() -> bool {
    Xl::from_env().program.ask(&["list"], LIST_TIMEOUT).is_ok()
}

/// Starts a thread that ends when xl answers again. Without xenstored each xl hangs, and the main loop must not.
pub fn await_xl(news: Sender<News>) -> JoinHandle<()> {
    thread::spawn(move || {
        loop {
            thread::sleep(RETRY_DELAY);
            if xl_answers() {
                return tell(&news);
            }
        }
    })
}

/// Whether the domain runs or has ended. `cause` is asked for one that xl no longer lists. `None`: xl has not answered.
pub fn found(listed: &Listed, cause: impl Fn(&str) -> Cause) -> Option<Found> {
    let is_running = listed.running?;
    if !is_running && listed.half_moved.is_none() {
        return Some(Found::Ended(cause(&listed.name)));
    }
    if !listed.ended || listed.untended {
        return Some(Found::Running { memory: listed.memory.unwrap_or(0) });
    }
    // The fifth letter of xl's state is the reason for the end.
    Some(Found::Ended(match listed.state.as_ref().and_then(|state| state.as_bytes().get(4)) {
        Some(b'-') => Cause::PoweredOff,
        Some(b'r') => Cause::Rebooted,
        Some(b'c' | b'w') => Cause::Crashed,
        _ => Cause::Unknown,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_domain_that_has_ended_is_told_from_one_that_runs_or_moves() {
        let see = |text: &str| found(&serde_json::from_str(text).unwrap(), |_| Cause::Unknown);
        let state = |letters: &str, ended: bool| {
            see(&format!(r#"{{"name":"g","running":true,"memory":64,"state":"{letters}","ended":{ended}}}"#))
        };
        let running = Some(Found::Running { memory: 64 });
        // The third domain has crashed, but counts as running: xl is about to remove it or to start it again.
        for (letters, ended, found) in [
            ("-b----", false, running),
            ("---ss-", false, running),
            ("---sc-", false, running),
            ("---s--", true, Some(Found::Ended(Cause::PoweredOff))),
            ("---sr-", true, Some(Found::Ended(Cause::Rebooted))),
            ("---sw-", true, Some(Found::Ended(Cause::Crashed))),
        ] {
            assert_eq!(state(letters, ended), found, "{letters}");
        }
        assert_eq!(see(r#"{"name":"g","host":"n1","running":false}"#), Some(Found::Ended(Cause::Unknown)));
        assert_eq!(see(r#"{"name":"g","host":"n2"}"#), None);
    }

    #[test]
    fn each_state_in_which_a_guest_does_not_work_has_its_symptom() {
        for (fields, wanted) in [
            (r#"true,"id":4,"state":"-b----","zombie":true"#, None),
            (r#"true,"id":4,"state":"--p---""#, None),
            (r#"true,"id":4,"state":"---sc-","ended":true"#, None),
            ("false", None),
            (r#"true,"id":4,"state":"---ss-""#, Some((Hang::Suspended, Some(4)))),
            (r#"false,"half_moved":4"#, Some((Hang::Suspended, Some(4)))),
            (r#"true,"id":4,"state":"---sc-""#, Some((Hang::ShutDown, None))),
            ("true", Some((Hang::ShutDown, None))),
            (r#"false,"zombie":true"#, Some((Hang::Dying, None))),
        ] {
            let listed: Listed = serde_json::from_str(&format!(r#"{{"name":"g","running":{fields}}}"#)).unwrap();
            assert_eq!(listed.symptom().map(|it| (it.hang, it.restartable)), wanted, "{fields}");
        }
    }
}
