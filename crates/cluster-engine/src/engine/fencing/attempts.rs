//! This host's attempts to fence one node: which job comes next, and when.

use cluster_conf::job::{self, End, Job};
use cluster_conf::{Method, NodeId};

use super::{Fencer, Purpose};
use crate::Incarnation;
use crate::engine::{Action, Now};
use crate::state::fence::OperationId;

/// The next job for a node that must be fenced, after `attempts` failed attempts.
///
/// If the fence devices did not answer, a network switch may be broken. When the switch works again, the node may come
/// back together with its devices. So after a failure the devices are only asked for the node's state, one method per
/// attempt. Once they have `answered`, they are told to switch the node off if it is still silent. Some devices cannot
/// report a state, so every third attempt tries to fence the node anyway.
fn next_job(methods: Vec<Method>, attempts: u32, answered: bool) -> job::Action {
    if attempts.is_multiple_of(3) || answered {
        return job::Action::Fence(methods);
    }
    // The query goes to one method, and the methods take turns.
    let method = methods.into_iter().cycle().nth(attempts as usize);
    job::Action::Test(method.into_iter().collect(), false)
}

/// This host's attempts so far for one fencing operation.
#[derive(Debug, Default)]
pub(super) struct Attempts {
    /// The fence devices have answered a status query since the last attempt.
    answered: bool,
    /// The earliest time of the next attempt.
    retry_at: u64,
    /// How often the agents of this host failed.
    failures: u32,
}

/// Which incarnation of which node is to be fenced, and how many attempts have failed so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Target {
    pub operation: OperationId,
    pub node: NodeId,
    pub incarnation: Incarnation,
    pub attempts: u32,
}

/// The time from the end of an attempt to the next one.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RetryDelays {
    /// The devices have answered a status query.
    pub after_status_ms: u64,
    pub after_failure_ms: u64,
}

impl Fencer {
    /// Whether this host's agents are running for the operation.
    pub fn runs(&self, operation: OperationId) -> bool {
        self.jobs
            .values()
            .any(|purpose| matches!(purpose, Purpose::Fence { target, .. } if target.operation == operation))
    }

    /// Forgets the earlier attempts, because the operation has ended, or a new one begins under the same number.
    pub fn forget(&mut self, operation: OperationId) {
        self.attempts.remove(&operation);
    }

    /// Whether the next attempt may begin now.
    pub fn is_due(&self, now: Now, operation: OperationId) -> bool {
        let early = self.attempts.get(&operation).is_some_and(|attempts| now.ms < attempts.retry_at);
        !early && !self.runs(operation)
    }

    /// Begins the next attempt to fence the target, and returns the job for the agents.
    pub fn attempt(&mut self, target: Target, name: String, methods: Vec<Method>) -> Action {
        let attempts = self.attempts.entry(target.operation).or_default();
        let action = next_job(methods, target.attempts, attempts.answered);
        attempts.answered = false;
        let is_query = matches!(action, job::Action::Test(..));
        let number = self.begin(Purpose::Fence { target, is_query });
        Action::Fence(Job { number, node: name, action })
    }

    /// Records the end of an attempt, and returns its result. An answered status query (`is_query`) is not a result:
    /// the real attempt follows it.
    pub fn attempted(
        &mut self,
        now: Now,
        operation: OperationId,
        is_query: bool,
        end: End,
        delays: RetryDelays,
    ) -> Option<End> {
        let has_failed = matches!(end, End::Failed { .. });
        let is_status = is_query && !has_failed;
        // Nothing is kept for an operation that ended while its agents ran.
        if let Some(attempts) = self.attempts.get_mut(&operation) {
            let delay = if is_status { delays.after_status_ms } else { delays.after_failure_ms };
            attempts.answered |= is_status;
            attempts.retry_at = now.ms.saturating_add(delay);
            attempts.failures += u32::from(has_failed);
        }
        if is_status { None } else { Some(end) }
    }

    /// Whether another host should try, because this host has failed 3, 6, 12, ... times. Perhaps the agents are not
    /// installed here, or this host does not reach the devices.
    pub fn should_hand_over(&self, operation: OperationId) -> bool {
        let failures = self.attempts.get(&operation).map_or(0, |attempts| attempts.failures);
        failures.is_multiple_of(3) && (failures / 3).is_power_of_two()
    }

    /// Counts the hand-over like a failure, so that this host tries again if no other host takes over.
    pub fn note_hand_over(&mut self, operation: OperationId) {
        self.attempts.entry(operation).or_default().failures += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_that_comes_after_the_end_of_its_operation_leaves_nothing_behind() {
        let now = Now { ms: 1000, unix: 1 };
        let operation = OperationId(7);
        let target = Target { operation, node: NodeId(2), incarnation: Incarnation(1), attempts: 0 };
        let failed = || End::Failed { what: "no answer".into() };
        let mut fencer = Fencer::default();
        let _ = fencer.attempt(target, "n2".into(), Vec::new());
        fencer.jobs.clear();
        assert!(
            fencer
                .attempted(now, operation, false, failed(), RetryDelays { after_status_ms: 10, after_failure_ms: 3000 })
                .is_some()
        );
        assert!(!fencer.is_due(now, operation), "there is a pause after a failure");
        fencer.forget(operation);
        assert!(
            fencer
                .attempted(now, operation, false, failed(), RetryDelays { after_status_ms: 10, after_failure_ms: 3000 })
                .is_some()
        );
        assert!(fencer.attempts.is_empty());
    }
}
