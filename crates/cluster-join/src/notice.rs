//! Rate-limited logging for the network threads, which would otherwise log each failed attempt to connect. The same
//! line is repeated at most once a minute.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The minimum time before the same text about the same subject is logged again.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);
/// The most subjects that are remembered.
const MAX_SUBJECTS: usize = 64;

/// The most texts remembered per subject. Attempts to reach a dead host alternate between a few different errors.
const MAX_TEXTS: usize = 8;

/// The last texts about each subject and when they were logged, the newest at the end.
#[derive(Debug, Default)]
pub struct Notices(Mutex<BTreeMap<String, Vec<(String, Instant)>>>);

impl Notices {
    /// Logs `text` about `what`, unless that was logged recently.
    pub fn say(&self, what: &str, text: &str) {
        self.say_of(what, what, text);
    }

    /// Logs `text` like [`Self::say`], for several subjects that have the same name. `key` tells them apart.
    pub fn say_of(&self, key: &str, what: &str, text: &str) {
        if self.is_due(key, text, Instant::now()) {
            nines_cli::warn(format_args!("{what}: {text}"));
        }
    }

    /// Logs `text` like [`Self::say`], about a caller that has not shown the key. Such callers can have many addresses.
    pub fn say_of_stranger(&self, address: &str, text: &str) {
        if self.is_due(address, text, Instant::now()) {
            nines_cli::warn_of_stranger(format_args!("{address}: {text}"));
        }
    }

    /// Whether the text is to be logged now. If so, it is remembered.
    fn is_due(&self, key: &str, text: &str, now: Instant) -> bool {
        let mut said = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let last = |texts: &[(String, Instant)]| texts.last().map(|(_, at)| *at);
        let is_fresh = |at: Option<Instant>| at.is_some_and(|at| now.duration_since(at) < Duration::from_secs(1));
        if !said.contains_key(key) && said.len() >= MAX_SUBJECTS {
            let least_recent = said.iter().map(|(key, texts)| (last(texts), key.clone())).min();
            match least_recent {
                Some((at, oldest)) if !is_fresh(at) => {
                    said.remove(&oldest);
                }
                // Only connection attempts from unknown hosts cause this many subjects within a second. Drop the line:
                // the log already has enough of them.
                _ => return false,
            }
        }

        let texts = said.entry(key.to_owned()).or_default();
        texts.retain(|(_, at)| now.duration_since(*at) < REPEAT_INTERVAL);
        // Different texts about one subject are limited too, to one a second.
        if is_fresh(last(texts)) || texts.iter().any(|(former, _)| former == text) {
            return false;
        }
        texts.push((text.to_owned(), now));
        texts.drain(..texts.len().saturating_sub(MAX_TEXTS));
        true
    }

    /// Forgets `key`, because its problem is solved. If the problem comes back, it is logged at once.
    pub fn forget(&self, key: &str) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_that_take_turns_are_each_logged_once_a_minute() {
        let notices = Notices::default();
        let start = Instant::now();
        let text = |second: u64| if second.is_multiple_of(2) { "no route to host" } else { "timed out" };
        let is_due = |second: &u64| notices.is_due("n2", text(*second), start + Duration::from_secs(*second));
        assert_eq!((0..100).filter(is_due).collect::<Vec<_>>(), [0, 1, 60, 61]);
    }
}
