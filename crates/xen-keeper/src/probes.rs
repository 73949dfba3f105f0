//! Finds the periods in which a guest accepts no connections on the port of `xen-domctl enroll --probe`. They count as
//! outages.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread;
use std::time::Duration;

use nines_proto::records::outages::{Hang, Stall, Why};
use xen_host::standby;
use xen_plan::Situation;

use crate::news::{News, tell};
use crate::reported::Reported;
use crate::stalls;

/// Time between two connection attempts, and the timeout of each.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The results of probing one guest.
#[derive(Debug, Clone, Default)]
pub struct Answers {
    /// Whether the last connection attempt has succeeded.
    pub is_up: bool,
    /// When the last connection attempt began, if it has failed.
    failed: Option<u64>,
    pub stalls: Vec<Stall>,
}

impl Answers {
    /// The results for a guest that an earlier keeper has found silent since `from`. It stays so until it answers.
    fn silent_since(from: u64) -> Self {
        Self { is_up: false, failed: Some(from), stalls: vec![Stall { from, until: None, why: Why::Unknown }] }
    }

    /// Whether the last two connection attempts have failed.
    pub fn is_down(&self) -> bool {
        self.stalls.last().is_some_and(|stall| stall.until.is_none())
    }

    /// Records a probe that began at `time`, in seconds since 1970. Returns whether the keeper must be woken. A single
    /// failure does not count, because it may be a lost packet.
    fn note(&mut self, time: u64, is_up: bool) -> bool {
        let has_returned = is_up && !self.is_up;
        let down_since = if is_up { None } else { self.failed };
        self.is_up = is_up;
        self.failed = if is_up { None } else { Some(time) };
        let has_changed = stalls::update(&mut self.stalls, time, down_since, Why::Unknown);
        has_changed || has_returned
    }
}

/// The probes of this host's domains. Each has a thread, which ends when the probe is removed.
#[derive(Debug)]
pub struct Probes {
    probes: BTreeMap<(String, SocketAddr), Arc<Mutex<Answers>>>,
    news: Sender<News>,
}

impl Probes {
    pub fn new(news: Sender<News>) -> Self {
        Self { probes: BTreeMap::new(), news }
    }

    /// Probes only the `wanted` domains from now on. Returns the results so far for each of them.
    pub fn update(&mut self, wanted: Vec<(String, SocketAddr)>, situation: &Situation) -> BTreeMap<String, Answers> {
        self.probes.retain(|probe, _| wanted.contains(probe));
        let mut results = BTreeMap::new();
        for (domain, address) in wanted {
            let entry = self.probes.entry((domain.clone(), address));
            let answers = entry.or_insert_with(|| start(&domain, address, situation, self.news.clone()));
            results.insert(domain, answers.lock().unwrap_or_else(PoisonError::into_inner).clone());
        }
        results
    }
}

/// Starts the thread of a probe. It ends when the result is dropped.
fn start(domain: &str, address: SocketAddr, situation: &Situation, news: Sender<News>) -> Arc<Mutex<Answers>> {
    let reported = Reported::of(situation, domain);
    let answers = if reported.hang == Some(Hang::Silent) {
        Answers::silent_since(reported.down_since.unwrap_or_else(nines_cli::now))
    } else {
        Answers::default()
    };
    let answers = Arc::new(Mutex::new(answers));
    let place = Arc::downgrade(&answers);
    let domain = domain.to_owned();
    thread::spawn(move || probe(&domain, address, &place, &news));
    answers
}

fn probe(domain: &str, address: SocketAddr, place: &Weak<Mutex<Answers>>, news: &Sender<News>) {
    while let Some(answers) = place.upgrade() {
        let limit = if standby::holds_output(domain) { standby::LONGEST_HOLD } else { PROBE_INTERVAL };
        let time = nines_cli::now();
        let is_up = TcpStream::connect_timeout(&address, limit).is_ok();
        let has_news = answers.lock().unwrap_or_else(PoisonError::into_inner).note(time, is_up);
        if has_news {
            tell(news);
        }
        drop(answers);
        thread::sleep(PROBE_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_failures_in_a_row_begin_an_outage_at_the_first_one() {
        let mut answers = Answers::default();
        for (time, is_up) in (0..).zip([true, false, true, false, false, false, true, true]) {
            answers.note(time, is_up);
        }
        assert_eq!(answers.stalls, [Stall { from: 3, until: Some(6), why: Why::Unknown }]);
    }

    #[test]
    fn a_silence_that_an_earlier_keeper_has_found_lasts_until_the_first_answer() {
        let mut answers = Answers::silent_since(3);
        assert!(answers.is_down());
        answers.note(90, false);
        assert!(answers.is_down());
        answers.note(91, true);
        assert_eq!(answers.stalls, [Stall { from: 3, until: Some(91), why: Why::Unknown }]);
    }
}
