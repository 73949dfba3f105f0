//! Measures a target under load.
//!
//! All requests have the same size. A fixed number of them runs at the same time, each divided into as many frames as
//! necessary. There are never more frames than the target can queue.
//!
//! Like the Linux driver, the load generator retransmits a frame with a new tag if the answer is late, and doubles the
//! timeout. The measured time of a request includes all retransmissions.

pub mod histogram;
mod model;
pub mod processor;
mod sector;
mod wire;

use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, bail, ensure};
use nines_proto::aoe::ata::{DATA, Registers, flag, op};
use nines_proto::aoe::config::Config;
use nines_proto::aoe::identify::Identified;
use nines_proto::aoe::{Address, Command, Flags, Header, MIN_FRAME, SECTOR, sectors_per_frame};
use nines_sys::packet::link::Link;

use crate::initiator::{ANSWERS, Initiator};
use crate::random::xorshift64;
use histogram::Histogram;
use model::{Expected, Model, Wrong};
use sector::Content;
pub(crate) use wire::Wire;

/// The run fails if a frame gets no answer for this time.
const MAX_SILENCE: Duration = Duration::from_secs(60);
/// The largest window, which is the number of frames that may wait for an answer at the same time. The low bits of a
/// tag contain the frame's place in the window.
const PLACES: u32 = 1 << 12;

/// The parameters of a run.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The target.
    pub address: Address,
    /// The number of requests at the same time.
    pub depth: usize,
    /// The size of a request, in sectors.
    pub sectors: u32,
    /// The percentage of writes.
    pub writes: u64,
    /// Access the disk in order, not at random places.
    pub sequential: bool,
    /// Start requests at any sector, not only at multiples of their size.
    pub unaligned: bool,
    /// The duration of the measurement. A tenth of it is added before to warm up.
    pub time: Duration,
    /// How many sectors of the disk are used. `None`: all.
    pub span: Option<u64>,
    /// The seed of the random numbers.
    pub seed: u64,
    /// Write numbered sectors and check every read.
    pub verify: bool,
    /// The percentage of writes that are sent twice, with two tags.
    pub duplicates: u64,
    /// How many frames may wait for an answer at the same time. `None`: as many as the target can queue.
    pub window: Option<usize>,
    /// The time until a frame is sent again. It is doubled each time.
    pub timeout: Duration,
    /// The id of the target's process, to measure its processor time.
    pub process: Option<String>,
}

/// The results of a run.
#[derive(Debug, Clone, Default)]
pub struct Measurement {
    /// The times of all successful requests.
    pub times: Histogram,
    /// The number of successful reads.
    pub reads: u64,
    /// The number of successful writes.
    pub writes: u64,
    /// The number of answered frames.
    pub frames: u64,
    /// How many frames were sent again because of a late answer.
    pub retransmissions: u64,
    /// How many frames were sent twice on purpose.
    pub duplicates: u64,
    /// How many answers reported an error or had no data.
    pub errors: u64,
    /// The number of verified sectors.
    pub verified: u64,
    /// How many reads returned wrong data, and how many writes were answered in an impossible order.
    pub mismatches: u64,
    pub elapsed: Duration,
    /// How many frames could wait for an answer at the same time.
    pub window: usize,
    /// The MTU of this host's interface.
    pub mtu: usize,
    /// Processor time of the target's process, in nanoseconds.
    pub target_time: Option<u64>,
    /// Processor time of this process, in nanoseconds.
    pub own_time: u64,
}

/// A part of a request that fits into one frame.
#[derive(Debug, Clone, Copy)]
struct Part {
    request: usize,
    first: u64,
    sectors: u8,
    /// The number of the write, or 0 for a read.
    write: u64,
}

/// A frame in the window that waits for its answer.
#[derive(Debug)]
struct Place {
    tag: u32,
    part: Part,
    first_sent: Instant,
    due: Instant,
    timeout: Duration,
    /// For a write: the number that the model has given to this transmission.
    sending: u64,
    expected: Expected,
}

/// A request that is not finished.
#[derive(Debug, Clone, Copy)]
struct Request {
    began: Instant,
    parts: u32,
    write: bool,
    failed: bool,
}

#[derive(Debug)]
pub struct Load {
    plan: Plan,
    wire: Wire,
    target: Header,
    most: u8,
    blocks: u64,
    run: u64,
    random: u64,
    next: u64,
    numbered: u64,
    rounds: u32,
    requests: Vec<Option<Request>>,
    idle: Vec<usize>,
    parts: VecDeque<Part>,
    places: Vec<Option<Place>>,
    free: Vec<usize>,
    model: Option<Model>,
    /// For each earlier transmission of a repeated write, its tag and its number in the model. Its answer can still
    /// arrive.
    orphans: HashMap<u32, u64>,
    answers: Vec<Received>,
    outcome: Measurement,
}

impl Load {
    /// Finds the target and reads its Ethernet address, window and size.
    ///
    /// # Errors
    /// The interface cannot be used, the target does not answer, or the plan is impossible with it.
    pub fn find(interface: &str, plan: Plan) -> anyhow::Result<Self> {
        let who = plan.address;
        let mut initiator = Initiator::open(interface).with_context(|| interface.to_owned())?;
        let header = initiator.request(who, Command::Config);
        let answer = initiator.insist(&header, &[0; 36], 8)?.with_context(|| format!("{who}: no answer"))?;
        let (found, argument) = Header::parse(&answer)?;
        let config = Config::parse(argument)?;
        let target = Header { destination: found.source, ..initiator.request(who, Command::Ata) };
        let answer = initiator.insist(&target, &Registers::IDENTIFY.with_data(&[0; 24]), 8)?;
        let answer = answer.with_context(|| format!("{who}: no answer to IDENTIFY"))?;
        let sector = answer.get(DATA..).and_then(|data| data.first_chunk()).context("IDENTIFY: a short answer")?;
        let sectors = Identified::parse(sector).sectors.min(plan.span.unwrap_or(u64::MAX));
        let link = Link::named(interface)?;
        let most = config.sectors.min(sectors_per_frame(link.mtu));
        ensure!(most > 0 && plan.sectors > 0 && plan.depth > 0, "{who}: nothing to do");
        let blocks = sectors / u64::from(plan.sectors);
        ensure!(blocks > 0, "{who}: smaller than one request");
        let window = plan.window.unwrap_or(config.buffers.into()).clamp(1, PLACES as usize);
        let model = if plan.verify {
            let sectors = usize::try_from(sectors)?;
            ensure!(sectors <= 1 << 24, "--verify: at most 8 GiB: give a --span");
            Some(Model::new(sectors))
        } else {
            None
        };
        let run = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
        let wire = Wire::open(&link, &ANSWERS)?;
        let outcome = Measurement { window, mtu: link.mtu, ..Measurement::default() };
        Ok(Self {
            random: plan.seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1,
            run: u64::try_from(run & u128::from(u64::MAX >> 1)).unwrap_or(1) << 1 | 1,
            target: Header { flags: Flags::default(), ..target },
            wire,
            most,
            blocks,
            next: 0,
            numbered: 0,
            rounds: 0,
            requests: vec![None; plan.depth],
            idle: (0..plan.depth).collect(),
            parts: VecDeque::with_capacity(plan.depth * 4),
            places: (0..window).map(|_| None).collect(),
            free: (0..window).rev().collect(),
            model,
            orphans: HashMap::new(),
            answers: Vec::new(),
            outcome,
            plan,
        })
    }

    /// Warms up and measures. If the data is verified, everything that was written is read again at the end.
    ///
    /// # Errors
    /// The interface fails, or the target does not answer any more.
    pub fn run(mut self) -> anyhow::Result<Measurement> {
        self.drive(self.plan.time / 10)?;
        let processor = |process: &Option<String>| process.as_deref().map(processor::used).transpose();
        let before = processor(&self.plan.process)?;
        let own = processor::used("self")?;
        // Errors count also if they happened during the warm-up.
        self.outcome = Measurement {
            window: self.outcome.window,
            mtu: self.outcome.mtu,
            errors: self.outcome.errors,
            mismatches: self.outcome.mismatches,
            ..Measurement::default()
        };
        let began = Instant::now();
        self.drive(self.plan.time)?;
        let elapsed = began.elapsed();
        let after = processor(&self.plan.process)?;
        let own_time = processor::used("self")?.saturating_sub(own);
        let mut outcome = self.outcome.clone();
        if self.plan.verify {
            self.drain()?;
            self.read_back()?;
            // Keep only the errors of the read-back, not its times.
            let Measurement { verified, mismatches, errors, .. } = self.outcome;
            outcome = Measurement { verified, mismatches, errors, ..outcome };
        }
        let target_time = after.zip(before).map(|(after, before)| after.saturating_sub(before));
        Ok(Measurement { elapsed, target_time, own_time, ..outcome })
    }

    /// Sends requests for the time `how_long`. Some are still unfinished at the end.
    fn drive(&mut self, how_long: Duration) -> anyhow::Result<()> {
        let end = Instant::now() + how_long;
        let mut next_check = Instant::now();
        loop {
            let now = Instant::now();
            if now >= end {
                return Ok(());
            }
            while let Some(request) = self.idle.pop() {
                self.begin(request, now);
            }
            self.exchange(now, &mut next_check)?;
        }
    }

    /// Waits until all requests are finished.
    fn drain(&mut self) -> anyhow::Result<()> {
        let mut next_check = Instant::now();
        while self.idle.len() < self.requests.len() {
            self.exchange(Instant::now(), &mut next_check)?;
        }
        Ok(())
    }

    /// Reads all blocks that were written.
    fn read_back(&mut self) -> anyhow::Result<()> {
        let mut next_check = Instant::now();
        for block in 0..self.blocks {
            let first = block * u64::from(self.plan.sectors);
            let last = first + u64::from(self.plan.sectors) - 1;
            let known = self.model.as_ref().is_some_and(|model| (first..=last).any(|sector| model.knows(sector, 1)));
            if !known {
                continue;
            }
            while self.idle.is_empty() {
                self.exchange(Instant::now(), &mut next_check)?;
            }
            let Some(request) = self.idle.pop() else { bail!("no request is idle") };
            self.begin_at(request, first, false, Instant::now());
        }
        self.drain()
    }

    /// Sends as many frames as the window allows and handles the answers. Late frames are sent again; `next_check` is
    /// the time of the next search for them.
    fn exchange(&mut self, now: Instant, next_check: &mut Instant) -> anyhow::Result<()> {
        while let Some(place) = self.free.pop() {
            let Some(part) = self.parts.pop_front() else {
                self.free.push(place);
                break;
            };
            if part.write != 0 && self.random() % 100 < self.plan.duplicates {
                let tag = self.tag(place);
                let sending = self.model.as_mut().map_or(0, |model| model.sends(part.first, part.sectors, part.write));
                self.orphans.insert(tag, sending);
                self.outcome.duplicates += 1;
                self.send(tag, part)?;
            }
            self.occupy(place, part, now, now, self.plan.timeout)?;
        }
        self.wire.flush()?;
        let mut answers = std::mem::take(&mut self.answers);
        let model = self.model.is_some();
        let Self { wire, places, .. } = self;
        wire.receive(|frame| {
            if let Some(answer) = Received::of(frame, places, model) {
                answers.push(answer);
            }
        })?;
        let now = Instant::now();
        for answer in &answers {
            self.handle(answer, now);
        }
        answers.clear();
        self.answers = answers;
        if now >= *next_check {
            *next_check = now + Duration::from_millis(5);
            self.retransmit(now)?;
        }
        Ok(())
    }

    fn begin(&mut self, request: usize, now: Instant) {
        let write = self.random() % 100 < self.plan.writes;
        let sectors = u64::from(self.plan.sectors);
        let first = if self.plan.sequential {
            self.next = (self.next + 1) % self.blocks;
            self.next * sectors
        } else if self.plan.unaligned {
            self.random() % ((self.blocks - 1) * sectors + 1)
        } else {
            self.random() % self.blocks * sectors
        };
        self.begin_at(request, first, write, now);
    }

    fn begin_at(&mut self, request: usize, first: u64, write: bool, now: Instant) {
        let mut parts = 0;
        let end = first + u64::from(self.plan.sectors);
        let mut at = first;
        while at < end {
            let sectors = u8::try_from(end - at).unwrap_or(u8::MAX).min(self.most);
            self.numbered += u64::from(write);
            let write = if write { self.numbered } else { 0 };
            self.parts.push_back(Part { request, first: at, sectors, write });
            at += u64::from(sectors);
            parts += 1;
        }
        self.requests[request] = Some(Request { began: now, parts, write, failed: false });
    }

    /// Sends a part of a request and stores it in the window.
    fn occupy(
        &mut self,
        place: usize,
        part: Part,
        first_sent: Instant,
        now: Instant,
        timeout: Duration,
    ) -> anyhow::Result<()> {
        let tag = self.tag(place);
        let mut sending = 0;
        let mut expected = Expected::default();
        if let Some(model) = &mut self.model {
            if part.write == 0 {
                expected = model.expects(part.first, part.sectors);
            } else {
                sending = model.sends(part.first, part.sectors, part.write);
            }
        }
        self.places[place] = Some(Place { tag, part, first_sent, due: now + timeout, timeout, sending, expected });
        self.send(tag, part)
    }

    /// Returns a tag that contains the request's place in the window, and that was not used for a long time. Bit 31 is
    /// clear, because tags with bit 31 belong to tools in user space.
    fn tag(&mut self, place: usize) -> u32 {
        self.rounds = (self.rounds + 1) % (1 << 19);
        self.rounds * PLACES + u32::try_from(place).unwrap_or(0)
    }

    fn send(&mut self, tag: u32, part: Part) -> anyhow::Result<()> {
        let header = Header { tag, ..self.target };
        let Part { first, sectors, write, .. } = part;
        let (command_status, flags) = if write == 0 { (op::READ_EXT, 0) } else { (op::WRITE_EXT, flag::WRITE) };
        let lba = Registers::lba_bytes(first);
        let registers =
            Registers { flags: flags | flag::EXTENDED, feature_error: 0, count: sectors, command_status, lba };
        let run = self.run;
        let numbered = self.model.is_some();
        self.wire.send(|frame| {
            // This cannot fail, because the header and the registers fit into the shortest frame.
            let rest = header.encode(frame).and_then(|rest| registers.encode(rest));
            debug_assert!(rest.is_ok());
            if write == 0 {
                return MIN_FRAME;
            }
            let length = DATA + usize::from(sectors) * SECTOR;
            if numbered {
                for (sector, bytes) in (first..).zip(frame[DATA..length].chunks_exact_mut(SECTOR)) {
                    sector::fill(run, sector, write, bytes);
                }
            }
            length
        })?;
        Ok(())
    }

    fn handle(&mut self, answer: &Received, now: Instant) {
        let Some(place) = answer.place else {
            let sending = self.orphans.remove(&answer.tag).unwrap_or(0);
            if let (Some(model), true) = (&mut self.model, answer.done) {
                self.outcome.mismatches += u64::from(model.answered(sending).is_err());
            }
            return;
        };
        // If a frame is answered twice, the second answer is ignored.
        let Some(Place { part, sending, expected, .. }) = self.places[place].take() else { return };
        self.free.push(place);
        self.outcome.frames += 1;
        self.outcome.errors += u64::from(!answer.done);
        if let (Some(model), true) = (&mut self.model, answer.done) {
            let wrong = if part.write != 0 {
                model.answered(sending)
            } else {
                let run = self.run;
                let found =
                    (expected.first()..).zip(answer.data.chunks_exact(SECTOR)).map(
                        |(place, bytes)| match sector::parse(run, bytes) {
                            Content::Ours { sector, write } => (sector == place).then_some(write),
                            Content::Foreign => Some(0),
                            Content::Torn => None,
                        },
                    );
                self.outcome.verified += u64::from(part.sectors);
                model.found(&expected, found)
            };
            if let Err(wrong) = wrong {
                self.outcome.mismatches += 1;
                if self.outcome.mismatches <= 10 {
                    log_wrong(&part, wrong);
                }
            }
        }
        let Some(request) = &mut self.requests[part.request] else { return };
        request.parts -= 1;
        request.failed |= !answer.done;
        if request.parts == 0 {
            let Request { began, write, failed, .. } = *request;
            self.requests[part.request] = None;
            self.idle.push(part.request);
            if !failed {
                self.outcome.times.add(now - began);
                *(if write { &mut self.outcome.writes } else { &mut self.outcome.reads }) += 1;
            }
        }
    }

    fn retransmit(&mut self, now: Instant) -> anyhow::Result<()> {
        for place in 0..self.places.len() {
            let late = self.places[place].take_if(|place| now >= place.due);
            let Some(Place { tag, part, first_sent, timeout, sending, .. }) = late else { continue };
            ensure!(
                now - first_sent < MAX_SILENCE,
                "{}: silent for {} seconds",
                self.plan.address,
                MAX_SILENCE.as_secs()
            );
            if part.write != 0 && self.model.is_some() {
                self.orphans.insert(tag, sending);
            }
            self.outcome.retransmissions += 1;
            self.occupy(place, part, first_sent, now, timeout * 2)?;
        }
        self.wire.flush()?;
        Ok(())
    }

    fn random(&mut self) -> u64 {
        xorshift64(&mut self.random) >> 8
    }
}

fn log_wrong(part: &Part, wrong: Wrong) {
    let Part { first, sectors, write, .. } = part;
    let what = if *write == 0 { "read" } else { "write" };
    let why = match wrong {
        Wrong::Data => "found what cannot be there",
        Wrong::Order => "was executed after a later read",
    };
    nines_cli::log(format_args!("{what} of {sectors} sectors at {first} {why}"));
}

/// A received answer, before it is handled.
#[derive(Debug)]
struct Received {
    tag: u32,
    /// The place in the window that waits for this answer.
    place: Option<usize>,
    /// The command was successful.
    done: bool,
    /// The data of a read, if it must be verified.
    data: Vec<u8>,
}

impl Received {
    fn of(frame: &[u8], places: &[Option<Place>], verify: bool) -> Option<Self> {
        let (header, argument) = Header::parse(frame).ok()?;
        if header.command != Command::Ata {
            return None;
        }
        let at = usize::try_from(header.tag % PLACES).ok()?;
        let waits = places.get(at)?.as_ref().filter(|place| place.tag == header.tag);
        let (registers, data) = Registers::parse(argument).ok()?;
        let mut done = !header.flags.has(Flags::ERROR) && registers.command_status & 0xa9 == 0;
        let mut kept = Vec::new();
        if let Some(Place { part: Part { write: 0, sectors, .. }, .. }) = waits {
            let data = data.get(..usize::from(*sectors) * SECTOR);
            done &= data.is_some();
            if verify {
                kept = data.unwrap_or_default().to_vec();
            }
        }
        Some(Self { tag: header.tag, place: waits.map(|_| at), done, data: kept })
    }
}

impl Measurement {
    /// Formats the results as a JSON object.
    #[must_use]
    pub fn json(&self, plan: &Plan) -> serde_json::Value {
        let requests = self.times.total();
        let each = |nanoseconds: u64| (nanoseconds as f64 / requests.max(1) as f64 / 10.0).round() / 100.0;
        let per_second = requests as f64 / self.elapsed.as_secs_f64();
        serde_json::json!({
            "iops": per_second.round(),
            "mib_per_second": (per_second * f64::from(plan.sectors) / 2048.0 * 10.0).round() / 10.0,
            "p50_us": self.times.microseconds(500).round(),
            "p99_us": self.times.microseconds(990).round(),
            "p999_us": self.times.microseconds(999).round(),
            "cpu_us": self.target_time.map(each),
            "own_cpu_us": each(self.own_time),
            "depth": plan.depth,
            "window": self.window,
            "mtu": self.mtu,
            "size": plan.sectors * 512,
            "reads": self.reads,
            "writes": self.writes,
            "frames": self.frames,
            "retransmissions": self.retransmissions,
            "duplicates": self.duplicates,
            "errors": self.errors,
            "verified_sectors": self.verified,
            "mismatches": self.mismatches,
            "seconds": (self.elapsed.as_secs_f64() * 1000.0).round() / 1000.0,
        })
    }
}
