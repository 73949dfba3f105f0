//! Simulates a cable that loses, duplicates and reorders frames.
//!
//! The seed alone decides the fault of the Nth frame in each direction. A reordered frame is sent after the next one,
//! never later, and the copy of a duplicated frame directly follows the first.
//!
//! Stronger faults would not be realistic, and no target could handle them: if a write arrives after the answer to its
//! own retransmission, it overwrites newer data. The target cannot detect this, because a retransmission has a new tag.

use std::io;
use std::os::fd::AsFd;
use std::time::{Duration, Instant};

use anyhow::Context;
use nines_proto::aoe::ETHERTYPE;
use nines_sys::packet::link::Link;
use nines_sys::packet::{Instruction, PacketSocket};
use nines_sys::poll::poll_until;
use nix::poll::{PollFd, PollFlags};
use nix::sys::signal::Signal;
use nix::sys::signalfd::SignalFd;
use serde_json::{Value, json};

use crate::random::splitmix64;

/// A buffer size that is enough for the frames of every interface.
const FRAME: usize = 1 << 17;
/// How many frames are forwarded in one direction before the other direction is served.
const TURN: usize = 64;

/// The percentage of frames with each fault.
#[derive(Debug, Clone, Copy, Default)]
pub struct Faults {
    pub drop: u64,
    pub duplicate: u64,
    pub reorder: u64,
    /// How long a frame that must be reordered waits for the next one.
    pub hold: Duration,
}

/// What happens to a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    Passed,
    Lost,
    Twice,
    /// The frame waits and is sent after the next one.
    Held,
}

/// Counts of the frames in one direction.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// All received frames.
    pub frames: u64,
    pub dropped: u64,
    pub duplicated: u64,
    pub reordered: u64,
    /// Frames that were held back for reordering, and sent alone because no next frame came in time.
    pub late: u64,
    /// Frames that could not be sent, because the interface is down or its queue is full.
    pub unsent: u64,
}

impl Counts {
    fn json(&self) -> Value {
        let Self { frames, dropped, duplicated, reordered, late, unsent } = self;
        json!({"frames": frames, "dropped": dropped, "duplicated": duplicated, "reordered": reordered,
            "late": late, "unsent": unsent})
    }
}

/// One direction of the cable.
#[derive(Debug)]
pub struct Direction {
    faults: Faults,
    random: u64,
    held: Option<(Vec<u8>, Instant)>,
    counts: Counts,
}

impl Direction {
    /// A direction without waiting frames.
    #[must_use]
    pub fn new(faults: Faults, seed: u64) -> Self {
        Self { faults, random: seed, held: None, counts: Counts::default() }
    }

    /// Handles a received frame. Calls `out` for each frame that must be sent now.
    pub fn pass(&mut self, frame: &[u8], now: Instant, mut out: impl FnMut(&[u8])) {
        self.counts.frames += 1;
        match self.fate() {
            Fate::Lost => {
                self.counts.dropped += 1;
                return;
            }
            Fate::Held if self.held.is_none() => {
                self.held = Some((frame.to_vec(), now + self.faults.hold));
                return;
            }
            Fate::Twice => {
                self.counts.duplicated += 1;
                out(frame);
                out(frame);
            }
            Fate::Held | Fate::Passed => out(frame),
        }
        if let Some((held, _)) = self.held.take() {
            self.counts.reordered += 1;
            out(&held);
        }
    }

    /// Sends the frame that is held back for reordering, if its hold time has expired.
    pub fn release(&mut self, now: Instant, mut out: impl FnMut(&[u8])) {
        if let Some((held, _)) = self.held.take_if(|(_, until)| *until <= now) {
            self.counts.late += 1;
            out(&held);
        }
    }

    fn fate(&mut self) -> Fate {
        let Faults { drop, duplicate, reorder, .. } = self.faults;
        let number = splitmix64(&mut self.random) % 100;
        if number < drop {
            Fate::Lost
        } else if number < drop + duplicate {
            Fate::Twice
        } else if number < drop + duplicate + reorder {
            Fate::Held
        } else {
            Fate::Passed
        }
    }
}

/// One end of the cable: an interface, and the direction of the frames that it receives.
#[derive(Debug)]
struct End {
    name: String,
    socket: PacketSocket,
    direction: Direction,
}

impl End {
    fn open(name: &str, direction: Direction) -> anyhow::Result<Self> {
        let open = || {
            let socket = PacketSocket::open(ETHERTYPE, &[Instruction::Accept])?;
            socket.set_buffers(8 << 20)?;
            socket.bind(Link::named(name)?.index)?;
            Ok::<_, io::Error>(socket)
        };
        Ok(Self { name: name.to_owned(), socket: open().with_context(|| name.to_owned())?, direction })
    }

    /// Forwards the received frames to the other end.
    fn forward(&mut self, other: &PacketSocket, frame: &mut [u8]) -> anyhow::Result<()> {
        let mut unsent = 0;
        let mut out = |frame: &[u8]| unsent += u64::from(other.send(frame).is_err());
        for _ in 0..TURN {
            match self.socket.receive(frame) {
                Ok(length) => {
                    let frame = frame.get(..length).context("a frame longer than any interface's")?;
                    self.direction.pass(frame, Instant::now(), &mut out);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                // The kernel reports this once when the interface goes down. The socket still works afterwards.
                Err(error) if error.kind() == io::ErrorKind::NetworkDown => {}
                Err(error) => return Err(error).with_context(|| self.name.clone()),
            }
        }
        self.direction.release(Instant::now(), &mut out);
        self.direction.counts.unsent += unsent;
        Ok(())
    }
}

/// The simulated cable between two interfaces.
#[derive(Debug)]
pub struct Middlebox {
    ends: [End; 2],
}

impl Middlebox {
    /// Opens both interfaces.
    ///
    /// # Errors
    /// There is no such interface, or the process has no CAP_NET_RAW.
    pub fn open(names: [&str; 2], faults: Faults, seed: u64) -> anyhow::Result<Self> {
        let [one, other] = names;
        let ends = [End::open(one, Direction::new(faults, seed))?, End::open(other, Direction::new(faults, !seed))?];
        Ok(Self { ends })
    }

    /// Forwards frames until one of the signals arrives, and returns that signal.
    ///
    /// # Errors
    /// An interface fails.
    pub fn serve(&mut self, signals: &SignalFd) -> anyhow::Result<Signal> {
        let mut frame = vec![0; FRAME];
        let [one, other] = &mut self.ends;
        loop {
            let directions = [&one.direction, &other.direction];
            let until = directions.into_iter().filter_map(|direction| Some(direction.held.as_ref()?.1)).min();
            let mut ready = [one.socket.as_fd(), other.socket.as_fd(), signals.as_fd()]
                .map(|fd| PollFd::new(fd, PollFlags::POLLIN));
            poll_until(&mut ready, until)?;
            if let Some(signal) = signals.read_signal()? {
                return Signal::try_from(signal.ssi_signo.cast_signed()).context("signal");
            }
            one.forward(&other.socket, &mut frame)?;
            other.forward(&one.socket, &mut frame)?;
        }
    }

    /// Returns the counts for each interface that has received frames.
    #[must_use]
    pub fn json(&self) -> Value {
        self.ends
            .iter()
            .map(|end| (end.name.clone(), end.direction.counts.json()))
            .collect::<serde_json::Map<_, _>>()
            .into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOLD: Duration = Duration::from_millis(50);

    fn faults(drop: u64, duplicate: u64, reorder: u64) -> Faults {
        Faults { drop, duplicate, reorder, hold: HOLD }
    }

    /// Sends the frames 0, 1, 2 ... through a direction and returns its output.
    fn through(direction: &mut Direction, frames: u32) -> Vec<u32> {
        let mut came = Vec::new();
        let now = Instant::now();
        let number = |frame: &[u8]| u32::from_be_bytes(frame.try_into().unwrap());
        for frame in 0..frames {
            direction.pass(&frame.to_be_bytes(), now, |frame| came.push(number(frame)));
        }
        direction.release(now + HOLD, |frame| came.push(number(frame)));
        came
    }

    #[test]
    fn without_faults_all_frames_arrive_in_order() {
        let mut direction = Direction::new(faults(0, 0, 0), 1);
        assert_eq!(through(&mut direction, 1000), (0..1000).collect::<Vec<_>>());
        assert_eq!(direction.counts, Counts { frames: 1000, ..Counts::default() });
    }

    #[test]
    fn the_same_seed_gives_the_same_faults() {
        let [once, again, other] = [7, 7, 8].map(|seed| through(&mut Direction::new(faults(5, 5, 5), seed), 1000));
        assert_eq!(once, again);
        assert_ne!(once, other);
    }

    #[test]
    fn faults_have_the_requested_percentages() {
        let mut direction = Direction::new(faults(10, 10, 10), 3);
        let came = through(&mut direction, 10_000);
        let Counts { frames, dropped, duplicated, reordered, late, unsent } = direction.counts;
        assert_eq!((frames, unsent), (10_000, 0));
        assert!((900..1100).contains(&dropped) && (900..1100).contains(&duplicated), "{:?}", direction.counts);
        // A tenth of the frames chosen for reordering keep their order, because another frame is already held back.
        assert!((800..1000).contains(&reordered) && late <= 1, "{:?}", direction.counts);
        assert_eq!(came.len() as u64, frames - dropped + duplicated);
    }

    #[test]
    fn a_reordered_frame_follows_the_next_one() {
        let mut direction = Direction::new(faults(0, 0, 40), 5);
        let came = through(&mut direction, 1000);
        let mut sorted = came.clone();
        sorted.sort_unstable();
        assert_eq!(sorted, (0..1000).collect::<Vec<_>>());
        assert!((0_u32..).zip(&came).all(|(place, frame)| frame.abs_diff(place) <= 1), "{came:?}");
        assert!(!came.is_sorted());
        assert!(direction.counts.reordered > 200, "{:?}", direction.counts);
    }

    #[test]
    fn the_second_copy_of_a_frame_follows_the_first() {
        let mut direction = Direction::new(faults(0, 50, 30), 5);
        let mut came = through(&mut direction, 1000);
        assert_eq!(came.len() as u64, 1000 + direction.counts.duplicated);
        came.dedup();
        assert_eq!(came.len(), 1000, "two copies with another frame between them");
    }

    #[test]
    fn a_frame_does_not_wait_longer_than_the_limit() {
        let mut direction = Direction::new(faults(0, 0, 100), 1);
        let now = Instant::now();
        let mut came = 0;
        direction.pass(b"frame", now, |_| came += 1);
        direction.release(now + HOLD / 2, |_| came += 1);
        assert_eq!(came, 0);
        direction.release(now + HOLD, |frame| came += frame.len());
        assert_eq!((came, direction.counts.late, direction.counts.reordered), (5, 1, 0));
    }
}
