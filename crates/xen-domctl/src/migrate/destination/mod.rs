//! Decides what happens on the host that a domain moves to. It is a state machine without clock, socket or process.
//!
//! "Go" from the source means that the source's copy stays suspended. The destination then accepts the lock. xl on this
//! host gets its "go" only after the cluster has committed the acceptance. If anything fails, the destination destroys
//! its copy before it reports the failure, and offers back a lock that it has accepted.

pub mod arrival;
pub mod driver;
mod feed;
pub mod watch;

use std::time::Duration;

use xen_host::handshake::{self, Seen};

use super::message::{Lock, Outcome, Start, ToDestination, ToSource};
use crate::cluster::Ownership;

/// How often the destination tries to offer the lock back.
const OFFER_TRIES: u32 = 30;
/// Time between two requests to a cluster or a hypervisor that does not answer.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How long the source may take to accept the returned lock.
const TAKE_BACK_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the source may take to destroy a small copy and to deactivate the volumes.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(60);

/// What the driver reports to the state machine. Most events are the result of the [`Action`] with a similar name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The result of [`Action::Activate`].
    Activated(Result<(), String>),
    /// A message from the source.
    Peer(ToDestination),
    /// The connection to the source has ended, for this reason.
    PeerGone(String),
    /// Bytes that xl has written, addressed to the source.
    XlOut(Vec<u8>),
    XlClosed,
    XlExited,
    Accepted(Ownership),
    /// The number of the offer that returns the lock to the source.
    OfferedBack(Result<u64, String>),
    RetractedBack(Ownership),
    Destroyed(Result<(), String>),
    Inspected(Result<Found, String>),
    VolumesExclusive(Result<(), String>),
    VolumesOff(Result<(), String>),
    Unlocked(Result<(), String>),
    /// The timer of [`Action::Later`] has expired.
    Retry,
    /// The daemon is stopping.
    Stop,
}

/// What xl lists of the domain on this host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Found {
    /// The domain under its own name. xl renames it just before it unpauses it.
    Named,
    /// A copy under xl's name for arriving domains. It has never run.
    Incoming,
    Nothing,
}

/// What the state machine tells the driver to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Reserve the memory, check the other disks, write the domain's note, and activate the volumes shared.
    Activate,
    /// Run `xl migrate-receive`.
    StartXl,
    ToXl(Vec<u8>),
    /// Close xl's input. xl then destroys its copy and exits. If xl does not exit, end it.
    CloseXl,
    Send(ToSource),
    /// Accept the source's offer of the domain's lock. The offer has this number.
    Accept(u64),
    /// Offer the lock back to the source.
    OfferBack,
    /// Withdraw the offer with this number, which [`Self::OfferBack`] has made.
    RetractBack(u64),
    Unlock,
    /// Destroy the copies that xl may have left.
    Destroy,
    /// Look for the domain in `xl list`.
    Inspect,
    /// Activate the volumes exclusively, once the source has deactivated them.
    VolumesExclusive,
    /// Deactivate the volumes, and remove the domain's note.
    VolumesOff,
    /// Report [`Event::Retry`] after this time. A new `Later` replaces the timer.
    Later(Duration),
    Log(String),
    Finish(End),
}

/// The result of a migration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum End {
    Running,
    /// The migration has failed, and nothing of the domain is left on this host.
    Failed(String),
    /// The destination had taken the domain over, but the domain runs nowhere. Its lock is free for a new start.
    Lost(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Activating,
    /// xl has been started, and has not yet written its greeting.
    WantBanner,
    Streaming,
    /// xl has built the paused domain. The destination waits for the source's "go".
    WantGo,
    Accepting {
        /// Whether the message that the cluster does not answer was logged already.
        has_logged: bool,
    },
    /// xl has got its "go", and has not yet reported whether the domain runs.
    WantReport,
    Inspecting,
    /// The migration has failed: xl exits, and its copy of the domain is destroyed.
    Unwinding(LockOwner),
    OfferingBack {
        tries: u32,
    },
    /// The lock is offered back under this number, and the source has not accepted it yet.
    Returning(u64),
    Unlocking,
    VolumesOff,
    /// The domain runs here, and the source deactivates the volumes.
    Settling,
    MakingExclusive,
    Done,
}

/// Whether this host has the domain's lock while a failed migration is undone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LockOwner {
    /// The source never sent "go", or the cluster refused to hand over the lock.
    NotOurs,
    Ours,
}

/// One migration, seen from the destination.
#[derive(Debug)]
pub struct Destination {
    state: State,
    offer: u64,
    /// Extra time for a domain with much memory: see [`Start::allowance`].
    allowance: Duration,
    is_connected: bool,
    xl_runs: bool,
    /// All of xl's output has been read.
    xl_closed: bool,
    /// The source has deactivated the volumes.
    source_released: bool,
    /// What xl has written, and is not parsed yet.
    output: Vec<u8>,
    /// The first attempt to deactivate the volumes here has failed.
    has_deactivation_failed: bool,
    stopping: bool,
    end: End,
}

impl Destination {
    #[must_use]
    pub fn new(start: &Start) -> Self {
        Self {
            state: State::Activating,
            offer: start.offer,
            allowance: start.allowance(),
            is_connected: true,
            xl_runs: false,
            xl_closed: false,
            source_released: false,
            output: Vec::new(),
            has_deactivation_failed: false,
            stopping: false,
            end: End::Running,
        }
    }

    pub fn begin(&self, out: &mut Vec<Action>) {
        out.push(Action::Activate);
    }

    pub fn step(&mut self, event: Event, out: &mut Vec<Action>) {
        match &event {
            Event::XlExited => self.xl_runs = false,
            Event::XlClosed => self.xl_closed = true,
            Event::Stop => self.stopping = true,
            Event::PeerGone(_) => self.is_connected = false,
            Event::Peer(ToDestination::Released) => self.source_released = true,
            Event::XlOut(bytes) => self.output.extend_from_slice(bytes),
            _ => {}
        }
        match (self.state, event) {
            (State::Done, _) => {}
            (State::Activating, Event::Activated(result)) => match result {
                Ok(()) if matches!(self.end, End::Running) => {
                    self.state = State::WantBanner;
                    self.xl_runs = true;
                    out.push(Action::StartXl);
                }
                Ok(()) => self.unwound(LockOwner::NotOurs, out),
                Err(reason) => {
                    self.end = End::Failed(reason);
                    self.unwound(LockOwner::NotOurs, out);
                }
            },
            // Only remember the failure. The running activation must finish before it can be undone.
            (State::Activating, Event::PeerGone(reason)) => self.end = End::Failed(reason),
            (State::Activating, Event::Peer(ToDestination::Cancel)) => {
                self.end = End::Failed("cancelled by the source".into());
            }
            (State::Activating, Event::Stop) => self.end = End::Failed("the receiving daemon is stopping".into()),

            (State::WantBanner | State::Streaming | State::WantReport, Event::XlOut(_)) => self.parse_output(out),
            (State::Streaming, Event::Peer(ToDestination::Data(bytes))) => out.push(Action::ToXl(bytes)),
            (State::WantGo, Event::Peer(ToDestination::Go)) => {
                self.state = State::Accepting { has_logged: false };
                out.push(Action::Accept(self.offer));
            }
            (State::WantBanner | State::Streaming | State::WantGo, Event::PeerGone(reason)) => {
                self.unwind(reason, LockOwner::NotOurs, out);
            }
            (State::WantBanner | State::Streaming | State::WantGo, Event::Peer(ToDestination::Cancel)) => {
                self.unwind("cancelled by the source".into(), LockOwner::NotOurs, out);
            }
            (State::WantBanner | State::Streaming | State::WantGo, Event::Stop) => {
                self.unwind("the receiving daemon is stopping".into(), LockOwner::NotOurs, out);
            }
            (State::WantBanner | State::Streaming | State::WantGo, Event::XlClosed | Event::XlExited) => {
                self.unwind("xl gave up; its reason is in the destination's log".into(), LockOwner::NotOurs, out);
            }
            (State::WantBanner | State::Streaming | State::WantGo, Event::Peer(other)) => {
                self.unwind(format!("unexpected message from the source: {}", kind(&other)), LockOwner::NotOurs, out);
            }

            // After "go", the destination no longer needs the source: the cluster's log decides who has the lock.
            (State::Accepting { has_logged }, Event::Accepted(ownership)) => match ownership {
                Ownership::Ours if !self.xl_runs => self.unwind("xl ended early".into(), LockOwner::Ours, out),
                Ownership::Ours => {
                    self.state = State::WantReport;
                    out.push(Action::ToXl(handshake::GO.to_vec()));
                }
                Ownership::NotOurs => {
                    self.unwind(
                        "the source has withdrawn the handover of the domain's lock".into(),
                        LockOwner::NotOurs,
                        out,
                    );
                }
                // Retry without a time limit. The source's copy also stays suspended until the cluster answers.
                Ownership::Unknown(why) => {
                    if !has_logged {
                        let text = "the domain stays paused until the cluster can say which host has its lock";
                        out.push(Action::Log(format!("{why}; {text}")));
                    }
                    self.state = State::Accepting { has_logged: true };
                    out.push(Action::Later(RETRY_DELAY));
                }
            },
            (State::Accepting { .. }, Event::Retry) => out.push(Action::Accept(self.offer)),
            // xl's report may arrive after the event of its exit, so wait until all output has been read.
            (State::WantReport, Event::XlClosed | Event::XlExited) if self.xl_closed => {
                self.state = State::Inspecting;
                out.push(Action::Inspect);
            }
            (State::Inspecting, Event::Inspected(found)) => match found {
                Ok(Found::Named) => self.runs(out),
                Ok(Found::Incoming) => {
                    self.unwind("xl ended before it started the domain".into(), LockOwner::Ours, out);
                }
                // The domain may have written to its disks, so the source's copy must not run any more.
                Ok(Found::Nothing) => {
                    self.send(ToSource::Outcome(Outcome::Running), out);
                    self.end = End::Lost("the domain ended as soon as it was started".into());
                    self.state = State::Unlocking;
                    out.push(Action::Unlock);
                }
                Err(error) => {
                    out.push(Action::Log(error));
                    out.push(Action::Later(RETRY_DELAY));
                }
            },
            (State::Inspecting, Event::Retry) => out.push(Action::Inspect),

            (State::Unwinding(_), Event::XlExited) => out.push(Action::Destroy),
            (State::Unwinding(lock), Event::Destroyed(result)) => match result {
                Ok(()) => self.unwound(lock, out),
                // Retry: a copy that may still exist is never reported as gone.
                Err(error) => {
                    out.push(Action::Log(format!("the arriving copy cannot be destroyed: {error}")));
                    out.push(Action::Later(RETRY_DELAY));
                }
            },
            (State::Unwinding(_), Event::Retry) => out.push(Action::Destroy),
            (State::OfferingBack { .. }, Event::OfferedBack(Ok(offer))) => {
                self.state = State::Returning(offer);
                if self.is_connected {
                    self.send(ToSource::Outcome(self.failed(Lock::Returned(offer))), out);
                    out.push(Action::Later(TAKE_BACK_TIMEOUT));
                } else {
                    out.push(Action::RetractBack(offer));
                }
            }
            (State::OfferingBack { tries }, Event::OfferedBack(Err(why))) => {
                if tries < OFFER_TRIES && self.is_connected {
                    self.state = State::OfferingBack { tries: tries + 1 };
                    out.push(Action::Later(RETRY_DELAY));
                } else {
                    self.lost(why, out);
                }
            }
            (State::OfferingBack { .. }, Event::Retry) => out.push(Action::OfferBack),
            (State::Returning(_), Event::Peer(ToDestination::TookBack)) => self.volumes_off(out),
            (State::Returning(offer), Event::PeerGone(_) | Event::Retry) => out.push(Action::RetractBack(offer)),
            (State::Returning(_), Event::RetractedBack(ownership)) => match ownership {
                Ownership::Ours => self.lost("the source did not take its lock back".into(), out),
                Ownership::NotOurs => self.volumes_off(out),
                Ownership::Unknown(_) => out.push(Action::Later(RETRY_DELAY)),
            },
            (State::Unlocking, Event::Unlocked(result)) => {
                if let Err(error) = result {
                    out.push(Action::Log(format!("cannot release the domain's lock on this host: {error}")));
                }
                self.volumes_off(out);
            }
            (State::VolumesOff, Event::VolumesOff(result)) => {
                match result {
                    Ok(()) => {
                        self.send(ToSource::Released, out);
                        self.finish(out);
                    }
                    // Retry: without quorum the volumes' locks cannot be freed, and nothing else would free them later.
                    Err(error) => {
                        if !self.has_deactivation_failed {
                            self.has_deactivation_failed = true;
                            out.push(Action::Log(format!(
                                "volumes are still active here; deactivating them is tried again: {error}"
                            )));
                        }
                        // If this daemon is stopping, the next one finds the domain's note and tries again.
                        if self.stopping {
                            self.finish(out);
                        } else {
                            out.push(Action::Later(RETRY_DELAY));
                        }
                    }
                }
            }
            // Retry only after a failed attempt. Otherwise the timer of an earlier step could start a second,
            // concurrent attempt, which could still be running when this migration has ended.
            (State::VolumesOff, Event::Retry) if self.has_deactivation_failed => out.push(Action::VolumesOff),
            (State::VolumesOff, Event::Stop) if self.has_deactivation_failed => self.finish(out),
            (State::Settling, Event::Peer(ToDestination::Released) | Event::PeerGone(_) | Event::Retry) => {
                self.make_exclusive(out);
            }
            (State::MakingExclusive, Event::VolumesExclusive(result)) => {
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

    fn send(&self, message: ToSource, out: &mut Vec<Action>) {
        if self.is_connected {
            out.push(Action::Send(message));
        }
    }

    /// Parses xl's output so far, and moves to the next state when a handshake message is complete.
    fn parse_output(&mut self, out: &mut Vec<Action>) {
        let (expected, verdict_length) = match self.state {
            State::WantBanner => (handshake::BANNER, 0),
            State::Streaming => (handshake::READY, 0),
            _ => (handshake::REPORT, 1),
        };
        match handshake::seen(&self.output, expected) {
            Seen::Part => return,
            Seen::Whole if self.output.len() < expected.len() + verdict_length => return,
            Seen::Whole => {}
            Seen::SomethingElse if self.state == State::WantReport => {
                self.state = State::Inspecting;
                return out.push(Action::Inspect);
            }
            Seen::SomethingElse => {
                return self.unwind("xl at the destination gave unexpected output".into(), LockOwner::NotOurs, out);
            }
        }

        let verdict = self.output.get(expected.len()).copied();
        self.output.drain(..expected.len() + verdict_length);
        match self.state {
            State::WantBanner => {
                self.state = State::Streaming;
                self.send(ToSource::Banner, out);
                if !self.output.is_empty() {
                    self.parse_output(out);
                }
            }
            State::Streaming => {
                self.state = State::WantGo;
                self.send(ToSource::Ready, out);
            }
            _ if verdict == Some(0) => self.runs(out),
            // xl has not started the domain, and destroys it.
            _ => self.unwind("xl could not start the domain there".into(), LockOwner::Ours, out),
        }
    }

    fn runs(&mut self, out: &mut Vec<Action>) {
        self.send(ToSource::Outcome(Outcome::Running), out);
        if self.is_connected && !self.source_released {
            self.state = State::Settling;
            out.push(Action::Later(RELEASE_TIMEOUT + self.allowance));
        } else {
            self.make_exclusive(out);
        }
    }

    fn make_exclusive(&mut self, out: &mut Vec<Action>) {
        self.state = State::MakingExclusive;
        out.push(Action::VolumesExclusive);
    }

    fn unwind(&mut self, reason: String, lock: LockOwner, out: &mut Vec<Action>) {
        self.end = End::Failed(reason);
        self.state = State::Unwinding(lock);
        out.push(if self.xl_runs { Action::CloseXl } else { Action::Destroy });
    }

    /// After this host's copy is destroyed: reports the failure, and gives back the lock and the volumes.
    fn unwound(&mut self, lock: LockOwner, out: &mut Vec<Action>) {
        match lock {
            LockOwner::NotOurs => {
                self.send(ToSource::Outcome(self.failed(Lock::Untouched)), out);
                self.volumes_off(out);
            }
            LockOwner::Ours => {
                self.state = State::OfferingBack { tries: 0 };
                out.push(Action::OfferBack);
            }
        }
    }

    fn failed(&self, lock: Lock) -> Outcome {
        let reason = match &self.end {
            End::Failed(reason) | End::Lost(reason) => reason.clone(),
            End::Running => String::new(),
        };
        Outcome::Failed { reason, lock }
    }

    fn lost(&mut self, why: String, out: &mut Vec<Action>) {
        self.end = End::Lost(why);
        self.state = State::Unlocking;
        out.push(Action::Unlock);
    }

    fn volumes_off(&mut self, out: &mut Vec<Action>) {
        self.state = State::VolumesOff;
        out.push(Action::VolumesOff);
    }

    fn finish(&mut self, out: &mut Vec<Action>) {
        self.state = State::Done;
        out.push(Action::Finish(self.end.clone()));
    }
}

fn kind(message: &ToDestination) -> &'static str {
    match message {
        ToDestination::Start(_) => "start",
        ToDestination::Data(_) => "data",
        ToDestination::Go => "go",
        ToDestination::Cancel => "cancel",
        ToDestination::TookBack => "took back",
        ToDestination::Released => "released",
    }
}
