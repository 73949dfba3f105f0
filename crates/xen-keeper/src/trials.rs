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
pub struct Trials(Arc<Mutex<Option<Runs>>>);

impl Trials {
    pub fn start(news: Sender<News>) -> Self {
        let found = Arc::<Mutex<_>>::default();
        let place = Arc::clone(&found);
        thread::spawn(move || {
            let (mut former, mut pause) = (Vec::new(), SHORTEST);
            loop {
                let latest = run().unwrap_or_default();
                let longest = if latest.is_empty() { LONGEST } else { UNTIL_MENDED };
                pause = if latest == former { longest.min(pause * 3) } else { SHORTEST };
                let runs = Runs { former: std::mem::replace(&mut former, latest.clone()), latest };
                *place.lock().unwrap_or_else(PoisonError::into_inner) = Some(runs);
                tell(&news);
                thread::sleep(pause);
            }
        });
        Self(found)
    }

    /// `reported` has the trials' defects from this host's last report. They stand until a run no longer finds them.
    pub fn defects(&self, reported: Vec<Defect>) -> Vec<Defect> {
        let runs = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(Runs { former, latest }) = &*runs else { return reported };
        // One failure does not count: the other host may have been starting or stopping.
        latest.iter().filter(|it| former.contains(it) || reported.contains(it)).take(MOST).cloned().collect()
    }
}

fn run() -> Option<Vec<Defect>> {
    let mut command = Command::new("node-setup");
    let (_, output) = child::output(command.arg("--trials").stderr(Stdio::null()), 1 << 16, LIMIT).ok()??;
    Some(String::from_utf8_lossy(&output).lines().filter_map(|line| serde_json::from_str(line).ok()).collect())
}
