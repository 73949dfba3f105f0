//! Runs `node-setup --trials` again and again. It tests this host's setup, such as the MTU and the open ports on the way to
//! the other hosts. So a new switch or a changed firewall is found before a failover depends on it.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use nines_proto::ctl::{Client, Member, MemberState};
use nines_proto::records::{Defect, DefectCause};
use nines_sys::child;

use crate::news::{News, tell};

/// The pause after a change. It grows while nothing changes, because each run sends test packets to all hosts.
const MIN_PAUSE: Duration = Duration::from_secs(5);
/// With the time of the trials themselves, this stays below ten minutes.
const MAX_PAUSE: Duration = Duration::from_secs(480);
/// The longest pause while there is a defect, so that its warning ends soon after the repair.
const MAX_PAUSE_WITH_DEFECT: Duration = Duration::from_secs(300);
/// Each trial of a host that does not answer takes some seconds.
const RUN_TIMEOUT: Duration = Duration::from_secs(600);
/// A report has at most this many defects, because the size of a key is limited.
const MAX_DEFECTS: usize = 8;
/// The causes of faults on the way to another host.
const NETWORK_CAUSES: [DefectCause; 2] = [DefectCause::Mtu, DefectCause::Port];

/// The result of one run of `node-setup --trials`.
#[derive(Debug, Clone, PartialEq)]
struct Run {
    defects: Vec<Defect>,
    /// node-setup has come to its end, with or without faults.
    is_finished: bool,
    /// All hosts and links were up. node-setup leaves out the hosts that are away, and the links that are down.
    tried_all_ways: bool,
}

impl Run {
    /// Whether this run shows that the defect is gone.
    fn clears(&self, defect: &Defect) -> bool {
        let was_tried = self.is_finished && (self.tried_all_ways || !NETWORK_CAUSES.contains(&defect.cause));
        was_tried && !self.defects.contains(defect)
    }
}

#[derive(Debug)]
pub struct Trials {
    /// The last two runs, the older one first. `None` until there have been two.
    runs: Arc<Mutex<Option<[Run; 2]>>>,
    socket: Option<PathBuf>,
    /// `None` once the trials have begun.
    news: Option<Sender<News>>,
}

impl Trials {
    pub fn new(socket: Option<PathBuf>, news: Sender<News>) -> Self {
        Self { runs: Arc::default(), socket, news: Some(news) }
    }

    /// Call this when the host is in its cluster. Before that there is no other host to try, so a run finds nothing.
    pub fn begin(&mut self) {
        let Some(news) = self.news.take() else { return };
        let place = Arc::clone(&self.runs);
        let socket = self.socket.clone();
        thread::spawn(move || {
            let mut former = None;
            let mut pause = MIN_PAUSE;
            loop {
                if let Some(latest) = run(socket.as_deref()) {
                    let longest = if latest.defects.is_empty() && latest.tried_all_ways {
                        MAX_PAUSE
                    } else {
                        MAX_PAUSE_WITH_DEFECT
                    };
                    pause = if former.as_ref() == Some(&latest) { longest.min(pause * 3) } else { MIN_PAUSE };
                    let runs = former.map(|former| [former, latest.clone()]);
                    former = Some(latest);
                    *place.lock().unwrap_or_else(PoisonError::into_inner) = runs;
                    tell(&news);
                }
                thread::sleep(pause);
            }
        });
    }

    /// `reported` has the trials' defects from this host's last report. A defect begins or ends only when two runs in a row
    /// agree: during one, the other host may have been starting or stopping.
    pub fn defects(&self, reported: Vec<Defect>) -> Vec<Defect> {
        let runs = self.runs.lock().unwrap_or_else(PoisonError::into_inner);
        let Some([former, latest]) = &*runs else { return reported };
        let found = latest.defects.iter().filter(|it| former.defects.contains(it) || reported.contains(it));
        let unproven = |it: &&Defect| {
            let is_mended = former.clears(it) && latest.clears(it);
            !is_mended && !latest.defects.contains(it)
        };
        found.chain(reported.iter().filter(unproven)).take(MAX_DEFECTS).cloned().collect()
    }
}

/// `None` if node-setup could not start, or did not end in time. A host without node-setup has no defects.
fn run(socket: Option<&Path>) -> Option<Run> {
    let were_up = all_ways_are_up(socket);
    let mut command = Command::new("node-setup");
    command.arg("--trials").stderr(Stdio::null());
    let (status, output) = match child::output(&mut command, 1 << 16, RUN_TIMEOUT) {
        Ok(Some(ended)) => ended,
        Err(error) if error.kind() == ErrorKind::NotFound => Default::default(),
        Ok(None) | Err(_) => return None,
    };
    Some(Run {
        defects: String::from_utf8_lossy(&output).lines().filter_map(|line| serde_json::from_str(line).ok()).collect(),
        is_finished: matches!(status.code(), Some(0 | 1)),
        tried_all_ways: were_up && all_ways_are_up(socket),
    })
}

/// A host or a link that was never up has never been tried, so no defect waits for it.
fn all_ways_are_up(socket: Option<&Path>) -> bool {
    let is_up = |node: &Member| match node.state {
        MemberState::Member => node.links.iter().all(|link| link.up || link.since.is_none()),
        state => state == MemberState::Absent,
    };
    Client::connect(socket).and_then(|mut client| client.status()).is_ok_and(|status| status.members.iter().all(is_up))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_that_could_not_be_tried_do_not_crowd_out_a_new_fault() {
        let defect =
            |cause: &str, n: usize| Defect { cause: cause.into(), what: n.to_string(), command: String::new() };
        let ports: Vec<_> = (0..MAX_DEFECTS).map(|n| defect("port", n)).collect();
        let run = Run { defects: vec![defect("unguarded", 0)], is_finished: true, tried_all_ways: false };
        let trials = Trials { runs: Arc::new(Mutex::new(Some([run.clone(), run.clone()]))), socket: None, news: None };
        assert_eq!(trials.defects(ports.clone()), [&run.defects, &ports[..MAX_DEFECTS - 1]].concat());
    }
}
