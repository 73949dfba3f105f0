//! Repeats the trials of node-setup(8), so that a new switch or a changed firewall is found before a failover needs them.

use std::process::{Command, Stdio};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use nines_proto::records::Defect;
use nines_sys::child;

use crate::news::{News, tell};

/// The pause after a change. It grows while nothing changes, because hosts before 0.5.0 log each trial of a port.
const SHORTEST: Duration = Duration::from_secs(5);
/// With the time of the trials themselves, this stays below ten minutes.
const LONGEST: Duration = Duration::from_secs(480);
/// The longest pause while there is a defect, so that its warning ends soon after the repair.
const UNTIL_MENDED: Duration = Duration::from_secs(300);
/// Each trial of a host that does not answer takes some seconds.
const LIMIT: Duration = Duration::from_secs(600);
/// A report has at most this many of them, because the size of a key is limited.
const MOST: usize = 8;

/// What the last two runs have found.
#[derive(Debug)]
struct Runs {
    former: Vec<Defect>,
    latest: Vec<Defect>,
}

#[derive(Debug)]
pub struct Trials {
    runs: Arc<Mutex<Option<Runs>>>,
    /// `None` once the trials have begun.
    news: Option<Sender<News>>,
}

impl Trials {
    pub fn new(news: Sender<News>) -> Self {
        Self { runs: Arc::default(), news: Some(news) }
    }

    /// Call this when the host is in its cluster. Before that there is no other host to try, so a run finds nothing.
    pub fn begin(&mut self) {
        let Some(news) = self.news.take() else { return };
        let place = Arc::clone(&self.runs);
        thread::spawn(move || {
            let (mut former, mut pause) = (None, SHORTEST);
            loop {
                if let Some(latest) = run() {
                    let longest = if latest.is_empty() { LONGEST } else { UNTIL_MENDED };
                    pause = if former.as_ref() == Some(&latest) { longest.min(pause * 3) } else { SHORTEST };
                    let runs = former.replace(latest.clone()).map(|former| Runs { former, latest });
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
        let Some(Runs { former, latest }) = &*runs else { return reported };
        let found = latest.iter().filter(|it| former.contains(it) || reported.contains(it));
        let missed_once = former.iter().filter(|it| !latest.contains(it) && reported.contains(it));
        found.chain(missed_once).take(MOST).cloned().collect()
    }
}

/// `None` if node-setup did not end in time. A host without node-setup has no defects.
fn run() -> Option<Vec<Defect>> {
    let mut command = Command::new("node-setup");
    let Ok(ended) = child::output(command.arg("--trials").stderr(Stdio::null()), 1 << 16, LIMIT) else {
        return Some(Vec::new());
    };
    Some(String::from_utf8_lossy(&ended?.1).lines().filter_map(|line| serde_json::from_str(line).ok()).collect())
}
