//! Computes the bound: the time after which the watchdog of a host that is no longer a member has certainly reset it.
//! The other nodes may then give that host's locks away. The related time limits are here too.
//!
//! A member has a lease, which the leader keeps renewing. When the lease ends, the host feeds its watchdog for a
//! further time, the grace (`quorum_grace` in cluster.conf). Then the watchdog's timeout passes.
//!
//! That is the *long* bound. A host whose NICs have filters that close by themselves gets the *short* bound, which lacks
//! the watchdog's timeout.

use std::time::Duration;

use crate::Conf;

/// The longest time that the watchdog's feeder, slowed by a busy host or disk, needs to notice that its lease has
/// ended.
pub const DECIDE_TIME: Duration = Duration::from_millis(1000);
/// The longest time from the watchdog's timeout until the machine writes nothing more.
const RESET_TIME: Duration = Duration::from_millis(1000);
/// The least part of the short bound that follows the filters' deadline.
const LEAST_FILTER_MARGIN: Duration = Duration::from_millis(1000);
/// The time for the frames that are queued already when the filters close.
const QUEUE_TIME: Duration = Duration::from_millis(300);
/// The lowest speed of the only clock that the filters can read, in thousandths. adjtimex(2) lets a time daemon take a
/// tenth off by the tick, and a little more by the frequency.
const SLOWEST_SPEED: u32 = 899;
/// The largest error of a clock that no time daemon corrects, in parts per million.
const DRIFT_PPM: u32 = 1000;
/// If both nodes of a pair want to fence each other, the node with the higher id waits this long, so that one survives.
pub const HEAD_START: Duration = Duration::from_secs(5);
/// A disk that does not answer for this long counts as failed. Linux gives a SATA command 30 s, and then resets the link.
pub const LONGEST_STALL: Duration = Duration::from_secs(45);
/// A daemon that does nothing for this long counts as failed.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time that a slow fence agent needs.
const SLOW_AGENT_TIME: Duration = Duration::from_secs(10);
/// The time that a busy host needs to start cluster-join again.
const SLOW_RESTART_TIME: Duration = Duration::from_secs(25);

/// The `quorum_grace` that a node of a pair needs, so that it can fence the other node before its own watchdog resets
/// it. `wait` is how long the node waits for the return of the other node before it fences.
#[must_use]
pub fn grace_of_pair(wait: Duration) -> Duration {
    HEAD_START + SLOW_AGENT_TIME + wait
}

/// The grace of a host whose daemon has announced its restart. The usual grace may be too short for a busy host to
/// start the daemon again.
#[must_use]
pub fn grace_of_restart(grace: Duration) -> Duration {
    (grace * 5).min(SLOW_RESTART_TIME).max(grace)
}

/// The bound: the longest time until the watchdog of a lost host has reset it. Clock drift is added to these parts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bound {
    /// How long a lease, the proof of membership, lasts.
    pub lease: Duration,
    /// How long the host feeds its watchdog after its lease.
    pub grace: Duration,
    /// See [`DECIDE_TIME`].
    pub decide: Duration,
    /// The watchdog's timeout.
    pub watchdog: Duration,
    /// The time from that timeout until the machine writes nothing more.
    pub reset: Duration,
}

/// How long a node may decide nothing before the others treat it as lost: its main loop is held up, or it is one of a pair
/// and waits for its disk. A pair's limit may be lower, because the peer must fence this host before its own watchdog fires.
#[must_use]
pub fn longest_silence(conf: &Conf) -> Duration {
    match &conf.watchdog {
        Some(watchdog) if conf.two_node => SILENCE_TIMEOUT.min((watchdog.timeout + watchdog.quorum_grace) / 4),
        _ => SILENCE_TIMEOUT,
    }
}

impl Bound {
    /// The bound that follows from `conf`, or `None` without a `<watchdog>`.
    #[must_use]
    pub fn of(conf: &Conf) -> Option<Self> {
        let watchdog = conf.watchdog.as_ref()?;
        Some(Self {
            lease: conf.token,
            grace: watchdog.quorum_grace,
            decide: DECIDE_TIME,
            watchdog: watchdog.timeout,
            reset: RESET_TIME,
        })
    }

    /// The longest time until a lost host is reset, counted from the arrival of its last ping that the leader answered
    /// with a lease.
    #[must_use]
    pub fn after_lease(&self) -> Duration {
        let sum = self.lease + self.grace + self.decide + self.watchdog + self.reset;
        sum + sum * DRIFT_PPM / 1_000_000
    }

    /// The longest time until a lost host is reset, counted from the election of the present leader. It is longer than
    /// [`Self::after_lease`], because the previous leader may have granted leases until its own lease ended.
    #[must_use]
    pub fn after_election(&self) -> Duration {
        self.after_lease() + self.lease + self.lease * DRIFT_PPM / 1_000_000
    }

    /// How long after the end of its lease a host's filters close. That is also when it begins to seal itself. Without
    /// the minimum, each election would interrupt the guests of a cluster that has no grace.
    #[must_use]
    pub fn until_filters_close(&self) -> Duration {
        self.grace.max(self.watchdog / 2)
    }

    /// As [`Self::after_lease`], for the time until nothing leaves a host whose filters are in place. The long bound
    /// holds for that host too, so this is never longer.
    #[must_use]
    pub fn short_after_lease(&self) -> Duration {
        let deadline = self.lease + self.until_filters_close();
        let by_slowest_clock = deadline * 1000 / SLOWEST_SPEED;
        let sum = (deadline + LEAST_FILTER_MARGIN).max(by_slowest_clock + QUEUE_TIME);
        (sum + sum * DRIFT_PPM / 1_000_000).min(self.after_lease())
    }

    /// As [`Self::after_election`], for such a host.
    #[must_use]
    pub fn short_after_election(&self) -> Duration {
        self.short_after_lease() + self.lease + self.lease * DRIFT_PPM / 1_000_000
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_grace(seconds: u64) -> Bound {
        let [lease, grace, watchdog] = [1, seconds, 10].map(Duration::from_secs);
        Bound { lease, grace, decide: DECIDE_TIME, watchdog, reset: RESET_TIME }
    }

    #[test]
    fn the_short_bound_allows_for_the_slowest_clock_and_never_exceeds_the_long_one() {
        assert_eq!(with_grace(5).short_after_lease().as_millis(), 7007);
        assert_eq!(with_grace(60).short_after_lease().as_millis(), 68_221);
        let longest = with_grace(600);
        assert_eq!(longest.short_after_lease(), longest.after_lease());
        assert_eq!(longest.short_after_election(), longest.after_election());
    }
}
