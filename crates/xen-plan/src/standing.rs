//! The *standing* of an enrolled domain: whether it runs, and if not, why. All commands that show a domain's state get it
//! from here, so that they use the same words.

use std::fmt;

use nines_proto::ctl::MemberState;
use nines_proto::records::{Reason, Saved, Wanted};

use crate::COLD_START;
use crate::situation::Situation;

/// The state of a domain, as the commands show it.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Standing<'a> {
    NotEnrolled,
    Up {
        host: &'a str,
    },
    /// The guest should run, and somebody has paused it.
    Paused {
        host: &'a str,
    },
    /// `how` describes the hang to a person.
    Hangs {
        host: &'a str,
        how: &'static str,
    },
    /// The domain's host does not answer, and has not been fenced yet.
    Lost {
        host: &'a str,
    },
    /// The plan gives the domain to this host.
    Starts {
        host: &'a str,
    },
    Waits(Wait<'a>),
    Stopped(Off<'a>),
    GivenUp(Off<'a>),
}

/// What a domain that should run is waiting for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wait<'a> {
    /// After a cold start, this host has yet to boot. It has a copy of the domain's data.
    ForBoot { host: &'a str },
    /// No host can take the domain.
    ForHost,
    /// No host can take the domain, and this one has tried.
    Refused { host: &'a str, why: &'a str },
}

/// What has become of a domain that is not to run.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Off<'a> {
    /// No host has it.
    Ended {
        domain: &'a str,
        why: &'a Reason,
    },
    Saved(&'a Saved),
    /// The guest was asked to shut down, and has not finished.
    ShutsDown {
        host: &'a str,
        why: &'a Reason,
    },
    /// The host still has the domain's lock.
    Held {
        host: &'a str,
    },
}

impl Standing<'_> {
    /// The state in one word. Scripts compare these words, so they must not change.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::NotEnrolled => "unknown",
            Self::Up { .. } => "up",
            Self::Paused { .. } => "paused",
            Self::Hangs { .. } => "hangs",
            Self::Lost { .. } => "lost",
            Self::Starts { .. } => "starts",
            Self::Waits(_) => "waits",
            Self::Stopped(_) => "stopped",
            Self::GivenUp(_) => "given-up",
        }
    }

    /// The place or the reason. It can follow [`Self::word`].
    #[must_use]
    pub fn detail(self) -> String {
        match self {
            Self::NotEnrolled => String::new(),
            Self::Up { host } | Self::Starts { host } => format!("on {host}"),
            Self::Paused { host } => format!("on {host}: {}", crate::hung::PAUSED),
            Self::Hangs { host, how } => format!("on {host}: {how}"),
            Self::Lost { host } => format!("with {host}; it starts elsewhere once that host is fenced"),
            Self::Waits(Wait::ForBoot { host }) => {
                format!("up to {COLD_START} s for {host} to boot, which has a copy of its data")
            }
            Self::Waits(Wait::ForHost) => "no host can take it now".into(),
            Self::Waits(Wait::Refused { host, why }) => {
                format!("no host can take it now; {host} could not start it: {why}")
            }
            Self::Stopped(Off::Ended { domain, why: why @ Reason::BeingEnrolled }) => {
                format!("{why}; xen-domctl enroll {domain} finishes it")
            }
            Self::Stopped(Off::Ended { domain, why }) => format!("{why}; xen-domctl start {domain} starts it"),
            Self::GivenUp(Off::Ended { domain, why }) => format!("{why}; xen-domctl start {domain} tries again"),
            Self::Stopped(Off::Saved(saved)) | Self::GivenUp(Off::Saved(saved)) => saved.told(),
            Self::Stopped(Off::ShutsDown { host, why }) | Self::GivenUp(Off::ShutsDown { host, why }) => {
                format!("{why}; it still shuts down on {host}")
            }
            Self::Stopped(Off::Held { host }) | Self::GivenUp(Off::Held { host }) => {
                format!("{host} still has it, but it is not kept running; enroll it again to change that")
            }
        }
    }

    #[must_use]
    pub fn is_up(self) -> bool {
        matches!(self, Self::Up { .. })
    }
}

/// The text for people, such as `waits: no host can take it now`.
impl fmt::Display for Standing<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.word(), self.detail())
    }
}

impl Situation {
    #[must_use]
    pub fn standing(&self, name: &str) -> Standing<'_> {
        let Some((domain, enrolled)) = self.domains.get_key_value(name) else { return Standing::NotEnrolled };
        if let Some(saved) = self.stays_saved(domain) {
            return Standing::Stopped(Off::Saved(saved));
        }
        let why = &enrolled.value.why;
        let host = self.held.get(domain).map(|holder| holder.node.as_str());
        match (host, enrolled.value.state) {
            (Some(host), Wanted::Up) => self.standing_on(domain, host),
            (Some(host), _) if self.is_asked_to_end(domain) => Standing::Stopped(Off::ShutsDown { host, why }),
            (Some(host), Wanted::Stopped) => Standing::Stopped(Off::Held { host }),
            (Some(host), Wanted::GivenUp) => Standing::GivenUp(Off::Held { host }),
            (None, Wanted::Up) => self.standing_without_host(domain),
            (None, Wanted::Stopped) => Standing::Stopped(Off::Ended { domain, why }),
            (None, Wanted::GivenUp) => Standing::GivenUp(Off::Ended { domain, why }),
        }
    }

    /// The standing of a domain that should run, and whose lock `host` has.
    fn standing_on<'a>(&self, domain: &str, host: &'a str) -> Standing<'a> {
        if self.nodes.get(host).is_some_and(|node| node.state != MemberState::Member) {
            return Standing::Lost { host };
        }
        match self.diagnose(domain, host) {
            Some(_) if self.is_paused(domain) => Standing::Paused { host },
            Some(diagnosis) => Standing::Hangs { host, how: diagnosis.how },
            None => Standing::Up { host },
        }
    }

    /// The standing of a domain that should run, and whose lock is free.
    fn standing_without_host(&self, domain: &str) -> Standing<'_> {
        if let Some(host) = self.plan.value.starts.get(domain) {
            Standing::Starts { host }
        } else if let Some(host) = self.awaited(domain) {
            Standing::Waits(Wait::ForBoot { host })
        } else if let Some((host, why)) = self.refusal(domain) {
            Standing::Waits(Wait::Refused { host, why })
        } else {
            Standing::Waits(Wait::ForHost)
        }
    }
}
