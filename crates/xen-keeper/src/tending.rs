//! Runs `xen-domctl tend` for each unattended domain of this host, enrolled or not. A domain is unattended if its xl
//! monitor process has ended, or if a command was killed in the middle of its work.

use std::collections::BTreeMap;
use std::time::Duration;

use xen_plan::Outcome;

/// The delay before the first retry. Each further delay is twice as long, up to [`MAX_RETRY_DELAY`].
const FIRST_RETRY_DELAY: Duration = Duration::from_secs(5);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);

/// The state of the retries, by domain.
#[derive(Debug, Default)]
pub struct Tending(BTreeMap<String, Try>);

#[derive(Debug, Default)]
struct Try {
    /// The earliest time for the next command. `None`: a command is running.
    next: Option<Duration>,
    pause: Duration,
}

impl Tending {
    /// Takes the domains that need tending, and returns those for which a command is to begin now.
    pub fn take_due(&mut self, now: Duration, domains: Vec<String>) -> Vec<String> {
        self.0.retain(|domain, tried| tried.next.is_none() || domains.contains(domain));
        let mut due = Vec::new();
        for domain in domains {
            let tried = self.0.entry(domain.clone()).or_insert(Try { next: Some(now), pause: Duration::ZERO });
            if tried.next.is_some_and(|next| next <= now) {
                tried.next = None;
                due.push(domain);
            }
        }
        due
    }

    /// Notes that the command for `domain` has ended, and sets the time of the next one.
    pub fn ended(&mut self, now: Duration, domain: &str, outcome: &Outcome) {
        if let Some(tried) = self.0.get_mut(domain) {
            // Pause after a success too, so that a command that found nothing to do is not repeated at once.
            tried.pause = if *outcome == Outcome::Done {
                FIRST_RETRY_DELAY
            } else {
                (tried.pause * 2).clamp(FIRST_RETRY_DELAY, MAX_RETRY_DELAY)
            };
            tried.next = Some(now + tried.pause);
        }
    }

    /// Whether a timer runs, so that the main loop must wake up without an event.
    pub fn has_running_timer(&self) -> bool {
        !self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_command_runs_at_a_time_and_failures_make_the_pauses_longer() {
        let mut tending = Tending::default();
        let mut begun = Vec::new();
        for second in 0..100 {
            let now = Duration::from_secs(second);
            if !tending.take_due(now, vec!["web".into(), "web".into()]).is_empty() {
                assert!(tending.take_due(now, vec!["web".into()]).is_empty());
                tending.ended(now, "web", &Outcome::Refused(String::new()));
                begun.push(second);
            }
        }
        assert_eq!(begun, [0, 5, 15, 35, 75]);
        tending.take_due(Duration::from_secs(100), Vec::new());
        assert!(!tending.has_running_timer());
    }
}
