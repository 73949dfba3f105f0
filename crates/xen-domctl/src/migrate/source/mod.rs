//! Decides what happens on the host that a domain leaves. It is a state machine without clock, socket or process.
//!
//! Until xl writes "go", the domain belongs to the source: if xl's transport is closed, xl resumes the domain. After
//! "go", xl waits for a verdict, and the cluster's lock decides. The destination accepts the offered lock before it
//! starts its copy. So the source tries to withdraw its offer. If that succeeds, the domain belongs to the source, else
//! to the destination. Without quorum the owner is unknown, and the suspended copy waits.

pub mod drain;
pub mod driver;
pub mod killed;
mod pieces;
pub mod underway;
mod window;

use std::time::Duration;

use xen_host::handshake::{self, Seen};

use super::message::{Lock, Outcome, Start, ToDestination, ToSource};
use crate::cluster::Ownership;

/// How often the source tries to withdraw its lock offer after it has cancelled the migration. If all tries fail, the
/// open offer does no harm, because the destination accepts the lock only after "go".
const MAX_RETRACT_TRIES: u32 = 30;
/// Time between two requests to a cluster that does not answer.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How long the destination may take to accept the lock and start the domain, before the source withdraws its offer.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(45);
/// How long the destination may take to destroy a small copy and to deactivate the volumes.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(30);

/// What the driver reports to the state machine. Most events are the result of the [`Action`] with a similar name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The result of [`Action::Share`].
    Shared(Result<(), String>),
    /// The number of the offer of the domain's lock.
    Offered(Result<u64, String>),
    /// A message from the destination.
    Peer(ToSource),
    /// The connection to the destination has ended, for this reason.
    PeerGone(String),
    /// Bytes that xl has written, addressed to the destination.
    XlData(Vec<u8>),
    /// xl has closed its end of the transport.
    XlClosed,
    XlExited,
    /// The answer to [`Action::Retract`].
    Retracted(Ownership),
    /// The answer to [`Action::AcceptBack`].
    TookBack(Ownership),
    /// The timer of [`Action::Later`] has expired.
    Retry,
    Drained(Result<(), String>),
    /// The result of [`Action::DestroyAway`].
    AwayDestroyed(Result<(), String>),
    VolumesOff(Result<(), String>),
    VolumesBack(Result<(), String>),
    /// A signal asks this program to end.
    Signal,
    /// The copy of the memory must not go on, for this reason.
    CallOff(String),
}

/// What the state machine tells the driver to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Make the volumes shared instead of exclusive, except those that the host mirrors.
    Share,
    /// Offer the domain's lock to the destination.
    Offer,
    Send(ToDestination),
    /// Run `xl migrate`.
    StartXl,
    ToXl(Vec<u8>),
    /// Close xl's transport.
    CloseXl,
    /// Wait until the last writes of the suspended domain are durable, and check that it can resume elsewhere. Then
    /// park the volumes that the host mirrors.
    Drain,
    /// Withdraw the offer of the lock that has this number.
    Retract(u64),
    /// Accept the destination's offer with this number, which returns the lock.
    AcceptBack(u64),
    /// Report [`Event::Retry`] after this time. A new `Later` replaces the timer.
    Later(Duration),
    /// Destroy the suspended copy on this host, which xl has renamed because it has migrated away.
    DestroyAway,
    /// Deactivate the volumes.
    VolumesOff,
    /// Remove the domain's note, because nothing of the domain is left on this host.
    Forget,
    /// Make the volumes exclusive again, once the destination has deactivated them.
    VolumesBack,
    Log(String),
    Finish(End),
}

/// The result of a migration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum End {
    Moved,
    /// The domain stays at the source.
    Failed(String),
    /// The destination has the domain's lock, but the domain does not run there either.
    Lost(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Sharing,
    Offering,
    /// The destination prepares the domain.
    Starting,
    Streaming,
    /// xl has been told that the destination is ready. The source waits for xl to write "go".
    WantGo,
    /// xl has written "go". The source waits until the domain's last writes are on disk.
    Draining,
    /// The source has sent "go" to the destination.
    GoSent,
    /// The source asks the cluster whether the destination has accepted the lock.
    Retracting,
    /// The destination had accepted the lock, and gives it back.
    TakingBack(u64),
    /// xl has been told whether to resume or to destroy its copy, and is doing that.
    Telling,
    /// The migration is cancelled before "go": xl resumes the domain, and the source withdraws its lock offer.
    Abandoning {
        retracted: bool,
        tries: u32,
    },
    AwaitRelease,
    Ending,
    Done,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Xl {
    NotStarted,
    Running,
    Exited,
}

/// One migration, seen from the source.
#[derive(Debug)]
pub struct Source {
    state: State,
    start: Start,
    xl: Xl,
    is_connected: bool,
    /// The destination knows of the migration, so it has something to undo.
    started: bool,
    offer: Option<u64>,
    /// The destination has deactivated the volumes.
    destination_released: bool,
    /// What xl wrote after the destination was ready.
    xl_output: Vec<u8>,
    go_sent: bool,
    /// The destination has reported a failure after "go".
    destination_failed: bool,
    /// Whether the message that the cluster does not answer was logged already.
    has_logged_wait: bool,
    end: End,
    /// Why the migration is to fail, once the present step allows that.
    pending_failure: Option<String>,
}

impl Source {
    /// A migration that has not begun. `start.offer` is filled in later, when the lock has been offered.
    #[must_use]
    pub fn new(start: Start) -> Self {
        Self {
            state: State::Sharing,
            start,
            xl: Xl::NotStarted,
            is_connected: true,
            started: false,
            offer: None,
            destination_released: false,
            xl_output: Vec::new(),
            go_sent: false,
            destination_failed: false,
            has_logged_wait: false,
            end: End::Moved,
            pending_failure: None,
        }
    }

    pub fn begin(&self, out: &mut Vec<Action>) {
        out.push(Action::Share);
    }

    pub fn step(&mut self, event: Event, out: &mut Vec<Action>) {
        match event {
            Event::XlExited => self.xl = Xl::Exited,
            Event::PeerGone(_) => self.is_connected = false,
            Event::Peer(ToSource::Released) => self.destination_released = true,
            _ => {}
        }
        match (self.state, event) {
            (State::Done, _) => {}
            (State::Sharing, Event::Shared(Ok(()))) => {
                self.state = State::Offering;
                out.push(Action::Offer);
            }
            (State::Sharing, Event::Shared(Err(reason))) | (State::Offering, Event::Offered(Err(reason))) => {
                self.abandon(reason, out);
            }
            (State::Offering, Event::Offered(Ok(offer))) => {
                self.offer = Some(offer);
                self.start.offer = offer;
                if let Some(reason) = self.pending_failure.take() {
                    return self.abandon(reason, out);
                }
                self.state = State::Starting;
                self.started = true;
                self.send(ToDestination::Start(self.start.clone().into()), out);
            }
            // Only remember the failure. The running step must finish before it can be undone.
            (State::Sharing | State::Offering, Event::Signal) => self.pending_failure = Some("interrupted".into()),
            (State::Sharing | State::Offering, Event::PeerGone(reason)) => self.pending_failure = Some(reason),

            (State::Starting, Event::Peer(ToSource::Banner)) => {
                self.state = State::Streaming;
                self.xl = Xl::Running;
                out.push(Action::StartXl);
                out.push(Action::ToXl(handshake::BANNER.to_vec()));
            }
            (State::Streaming, Event::XlData(bytes)) => self.send(ToDestination::Data(bytes), out),
            (State::Streaming, Event::Peer(ToSource::Ready)) => {
                self.state = State::WantGo;
                out.push(Action::ToXl(handshake::READY.to_vec()));
            }
            (State::Starting | State::Streaming, Event::Peer(ToSource::Outcome(Outcome::Failed { reason, .. }))) => {
                self.abandon(reason, out);
            }
            (State::Starting | State::Streaming, Event::PeerGone(reason) | Event::CallOff(reason)) => {
                self.abandon(reason, out);
            }
            (State::Starting | State::Streaming, Event::Signal) => self.abandon("interrupted".into(), out),
            (State::Streaming | State::WantGo, Event::XlClosed | Event::XlExited) => {
                self.abandon("xl gave up; its reason is above".into(), out);
            }
            (State::Starting | State::Streaming, Event::Peer(other)) => {
                self.abandon(format!("unexpected message from the destination: {other:?}"), out);
            }

            // xl may be renaming the domain right now. If its transport were closed at this moment, the copy would
            // stay suspended. So the source waits for xl's "go" and answers it with a failure.
            (State::WantGo, Event::PeerGone(reason)) => {
                out.push(Action::Log(format!("{reason}; xl resumes the domain here as soon as it can be told to")));
                self.pending_failure = Some(reason);
            }
            (State::WantGo | State::Draining, Event::Peer(ToSource::Outcome(Outcome::Failed { reason, .. }))) => {
                self.pending_failure = Some(reason);
            }
            (State::WantGo, Event::XlData(bytes)) => self.parse_go(&bytes, out),
            (State::Draining, Event::PeerGone(reason)) => self.pending_failure = Some(reason),
            (State::Draining, Event::Drained(result)) => {
                if let Err(reason) = result {
                    self.pending_failure.get_or_insert(reason);
                }
                if self.pending_failure.is_some() {
                    return self.cancel_instead_of_go(out);
                }
                self.state = State::GoSent;
                self.go_sent = true;
                self.send(ToDestination::Go, out);
                out.push(Action::Later(HANDOVER_TIMEOUT));
            }

            (State::GoSent, Event::Peer(ToSource::Outcome(Outcome::Running))) => self.tell(End::Moved, out),
            (State::GoSent | State::Retracting, Event::Peer(ToSource::Outcome(Outcome::Failed { reason, lock }))) => {
                // If the source has cancelled the migration, keep the source's reason.
                self.pending_failure.get_or_insert(reason);
                self.destination_failed = true;
                match lock {
                    Lock::Returned(offer) => {
                        self.state = State::TakingBack(offer);
                        out.push(Action::AcceptBack(offer));
                    }
                    Lock::Untouched => self.retract(out),
                }
            }
            (State::GoSent, Event::PeerGone(reason)) => {
                out.push(Action::Log(format!("{reason}; asking the cluster whether the destination has taken over")));
                self.pending_failure = Some(reason);
                self.retract(out);
            }
            // The destination takes too long. If it has not accepted the lock yet, the domain stays at the source.
            (State::GoSent, Event::Retry) => {
                out.extend(self.offer.map(Action::Retract));
                out.push(Action::Later(HANDOVER_TIMEOUT));
            }
            (State::GoSent, Event::Retracted(Ownership::Ours)) => {
                self.pending_failure = Some("the destination took too long".into());
                self.tell(End::Failed(self.reason()), out);
            }
            (State::Retracting, Event::Retracted(ownership)) => match ownership {
                Ownership::Ours => self.tell(End::Failed(self.reason()), out),
                Ownership::Unknown(why) => self.wait_for_cluster(&why, out),
                Ownership::NotOurs if self.go_sent && !self.destination_failed => self.tell(End::Moved, out),
                Ownership::NotOurs => self.tell(End::Lost(self.reason()), out),
            },
            (State::TakingBack(_), Event::TookBack(ownership)) => match ownership {
                Ownership::Ours => {
                    self.send(ToDestination::TookBack, out);
                    self.tell(End::Failed(self.reason()), out);
                }
                Ownership::NotOurs => self.tell(End::Lost(self.reason()), out),
                Ownership::Unknown(why) => self.wait_for_cluster(&why, out),
            },
            (State::Retracting, Event::Retry) => self.retract(out),
            (State::TakingBack(offer), Event::Retry) => out.push(Action::AcceptBack(offer)),
            (
                State::WantGo
                | State::Draining
                | State::GoSent
                | State::Retracting
                | State::TakingBack(_)
                | State::Telling,
                Event::Signal,
            ) => {
                let text = "too late to call the move off; waiting until the cluster knows which host has the domain";
                out.push(Action::Log(text.into()));
            }
            (State::Telling, Event::XlExited) => self.clean_up(out),

            (State::Abandoning { tries, .. }, Event::Retracted(ownership)) => {
                self.on_abandoned_retract(ownership, tries, out);
            }
            (State::Abandoning { retracted: false, .. }, Event::Retry) => {
                out.extend(self.offer.map(Action::Retract));
            }
            (State::Abandoning { retracted, .. }, Event::XlExited) if retracted => self.await_release(out),
            (State::AwaitRelease, Event::Peer(ToSource::Released) | Event::PeerGone(_) | Event::Retry) => {
                self.state = State::Ending;
                out.push(Action::VolumesBack);
            }
            (State::Ending, Event::AwayDestroyed(Ok(()))) => out.push(Action::VolumesOff),
            (State::Ending, Event::AwayDestroyed(Err(error))) => {
                out.push(Action::Log(format!("xl's copy of the domain is still here: {error}")));
                self.finish(out);
            }
            (State::Ending, Event::VolumesOff(result)) => {
                match result {
                    Ok(()) => {
                        self.send(ToDestination::Released, out);
                        out.push(Action::Forget);
                    }
                    Err(error) => {
                        let when = "until xen-domctl receive is started again";
                        out.push(Action::Log(format!("volumes stay active here {when}: {error}")));
                    }
                }
                self.finish(out);
            }
            (State::Ending, Event::VolumesBack(result)) => {
                if let Err(error) = result {
                    out.push(Action::Log(format!(
                        "cannot make its volumes exclusive again after the migration, so they stay shared between hosts: {error}"
                    )));
                }
                self.finish(out);
            }
            _ => {}
        }
    }

    fn send(&self, message: ToDestination, out: &mut Vec<Action>) {
        if self.is_connected {
            out.push(Action::Send(message));
        }
    }

    fn reason(&self) -> String {
        self.pending_failure.clone().unwrap_or_else(|| "the destination failed".into())
    }

    /// Cancels the migration before xl has written "go".
    fn abandon(&mut self, reason: String, out: &mut Vec<Action>) {
        out.push(Action::Log(format!("called off: {reason}")));
        self.end = End::Failed(reason);
        self.state = State::Abandoning { retracted: self.offer.is_none(), tries: 0 };
        if self.started {
            self.send(ToDestination::Cancel, out);
        }
        if self.xl == Xl::Running {
            out.push(Action::CloseXl);
        }
        match self.offer {
            Some(offer) => out.push(Action::Retract(offer)),
            None => self.settle_abandoned(out),
        }
    }

    /// Handles the cluster's answer to the withdrawal of a cancelled migration's offer.
    fn on_abandoned_retract(&mut self, ownership: Ownership, tries: u32, out: &mut Vec<Action>) {
        match ownership {
            Ownership::Ours => {}
            Ownership::Unknown(_) if tries < MAX_RETRACT_TRIES => {
                self.state = State::Abandoning { retracted: false, tries: tries + 1 };
                return out.push(Action::Later(RETRY_DELAY));
            }
            // An open offer is harmless: the destination accepts it only after "go", which is never sent.
            Ownership::Unknown(why) => {
                out.push(Action::Log(format!("cannot withdraw the lock's handover to the destination: {why}")));
            }
            Ownership::NotOurs => out.push(Action::Log("another program has freed the domain's lock".into())),
        }
        self.state = State::Abandoning { retracted: true, tries };
        self.settle_abandoned(out);
    }

    fn settle_abandoned(&mut self, out: &mut Vec<Action>) {
        if self.xl != Xl::Running {
            self.await_release(out);
        }
    }

    /// Collects xl's output until it is "go", or something else.
    fn parse_go(&mut self, bytes: &[u8], out: &mut Vec<Action>) {
        self.xl_output.extend_from_slice(bytes);
        match handshake::seen(&self.xl_output, handshake::GO) {
            Seen::Part => {}
            Seen::Whole if self.pending_failure.is_none() => {
                self.state = State::Draining;
                out.push(Action::Drain);
            }
            // The destination is gone or has failed, so "go" is not passed on.
            Seen::Whole => self.cancel_instead_of_go(out),
            Seen::SomethingElse => {
                self.pending_failure =
                    Some("xl gave unexpected output instead of its permission to start the domain".into());
                self.cancel_instead_of_go(out);
            }
        }
    }

    /// Cancels the migration after xl has written "go", but before "go" was sent to the destination.
    fn cancel_instead_of_go(&mut self, out: &mut Vec<Action>) {
        self.send(ToDestination::Cancel, out);
        self.retract(out);
    }

    fn retract(&mut self, out: &mut Vec<Action>) {
        self.state = State::Retracting;
        out.extend(self.offer.map(Action::Retract));
    }

    fn wait_for_cluster(&mut self, why: &str, out: &mut Vec<Action>) {
        if !self.has_logged_wait {
            self.has_logged_wait = true;
            out.push(Action::Log(format!(
                "{why}; the domain stays suspended until the cluster can say which host has its lock"
            )));
        }
        out.push(Action::Later(RETRY_DELAY));
    }

    /// Tells xl to resume its copy if the migration has failed, and else to destroy the copy.
    fn tell(&mut self, end: End, out: &mut Vec<Action>) {
        let verdict = if matches!(end, End::Failed(_)) { handshake::failure() } else { handshake::success() };
        self.end = end;
        self.state = State::Telling;
        match self.xl {
            Xl::Running => out.push(Action::ToXl(verdict)),
            Xl::NotStarted | Xl::Exited => self.clean_up(out),
        }
    }

    /// xl has exited after the verdict.
    fn clean_up(&mut self, out: &mut Vec<Action>) {
        if matches!(self.end, End::Failed(_)) {
            self.await_release(out);
        } else {
            self.state = State::Ending;
            out.push(Action::DestroyAway);
        }
    }

    /// Waits until the destination has deactivated the volumes, so that they can be exclusive here again.
    fn await_release(&mut self, out: &mut Vec<Action>) {
        if self.is_connected && self.started && !self.destination_released {
            self.state = State::AwaitRelease;
            out.push(Action::Later(RELEASE_TIMEOUT + self.start.allowance()));
        } else {
            self.state = State::Ending;
            out.push(Action::VolumesBack);
        }
    }

    fn finish(&mut self, out: &mut Vec<Action>) {
        self.state = State::Done;
        out.push(Action::Finish(self.end.clone()));
    }
}
