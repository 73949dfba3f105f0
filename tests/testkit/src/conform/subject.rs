//! The tested target, and functions that send messages to it.

use std::io;
use std::process::Command as Process;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use nines_proto::aoe::ata::{DATA, Registers, flag, op};
use nines_proto::aoe::config::{self, Config};
use nines_proto::aoe::identify::Sector;
use nines_proto::aoe::mask::{self, Directive, Mask, Verb};
use nines_proto::aoe::reserve::{self, Reserve};
use nines_proto::aoe::{Address, Command, Header, SECTOR};
use nines_proto::mac::Mac;

use crate::initiator::Initiator;

/// The longest time to wait for an answer.
pub const PATIENCE: Duration = Duration::from_secs(3);
/// The longest time to wait for a restarted target.
const RETURN: Duration = Duration::from_secs(20);
/// When checking that a message gets no answer, a second message is sent as a probe. After the probe's answer, the
/// check waits this much longer for a wrong answer to the first message.
const GRACE: Duration = Duration::from_millis(40);

/// A config string that shows whether the target was restarted.
const MARK: &[u8] = b"still the same target";

/// An answer of the target.
#[derive(Debug, Clone)]
pub struct Answer {
    /// The whole Ethernet frame.
    pub frame: Vec<u8>,
    pub header: Header,
}

impl Answer {
    fn new(frame: Vec<u8>) -> Option<Self> {
        let (header, _) = Header::parse(&frame).ok()?;
        Some(Self { frame, header })
    }

    /// The part after the header.
    #[must_use]
    pub fn argument(&self) -> &[u8] {
        &self.frame[Header::LENGTH..]
    }

    /// Returns the registers and the data of an ATA answer.
    ///
    /// # Errors
    /// The answer is too short.
    pub fn registers(&self) -> anyhow::Result<(Registers, &[u8])> {
        Registers::parse(self.argument()).context("ATA answer")
    }

    /// Returns the AoE error, the ATA status and the error register.
    ///
    /// # Errors
    /// The answer is too short.
    pub fn outcome(&self) -> anyhow::Result<Outcome> {
        let (registers, _) = self.registers()?;
        Ok(Outcome { aoe: self.header.error, status: registers.command_status, error: registers.feature_error })
    }
}

/// The result of an ATA command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Outcome {
    /// The error byte in the AoE header.
    pub aoe: u8,
    /// The status register.
    pub status: u8,
    /// The error register.
    pub error: u8,
}

impl Outcome {
    /// The command was successful.
    pub const DONE: Self = Self { aoe: 0, status: 0x40, error: 0 };
    /// The command is unknown, invalid or not allowed.
    pub const ABORTED: Self = Self { aoe: 0, status: 0x41, error: 0x04 };
    /// The command uses sectors after the end of the disk.
    pub const NO_SUCH_SECTOR: Self = Self { aoe: 0, status: 0x41, error: 0x10 };
}

impl std::fmt::Display for Outcome {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.aoe != 0 {
            return write!(f, "AoE error {}", self.aoe);
        }
        write!(f, "status {:02x}h error {:02x}h", self.status, self.error)
    }
}

/// The tested target, and the interface to it.
#[derive(Debug)]
pub struct Subject {
    pub initiator: Initiator,
    /// The target's shelf and slot.
    pub address: Address,
    /// The target's Ethernet address.
    pub mac: Mac,
    /// The size of the disk, in sectors.
    pub sectors: u64,
    /// How many sectors fit into a frame.
    pub max_sectors: u8,
    /// How many messages the target can queue.
    pub buffers: u16,
    /// The answer to IDENTIFY.
    pub identify: Sector,
    /// A shell command that changes the target's end of the link. It is called with `mtu N`, `up` or `down`.
    pub link: Option<String>,
    /// A shell command that ends the target if it does not answer this host any more.
    pub restart: Option<String>,
    /// Advertisements that no check has taken yet, the latest one first.
    advertisements: Vec<Answer>,
}

impl Subject {
    /// Finds the target.
    ///
    /// # Errors
    /// The interface cannot be used, the target does not answer, or its disk is too small.
    pub fn find(interface: &str, address: Address) -> anyhow::Result<Self> {
        let initiator = Initiator::open(interface).with_context(|| interface.to_owned())?;
        let mut subject = Self {
            initiator,
            address,
            mac: Mac::BROADCAST,
            sectors: 0,
            max_sectors: 0,
            buffers: 0,
            identify: [0; 512],
            link: None,
            restart: None,
            advertisements: Vec::new(),
        };
        ensure!(subject.alive(RETURN)?, "{address}: no answer on {interface}");
        subject.identify = subject.read_identify()?;
        subject.sectors = u64::from_le_bytes(subject.identify[200..208].try_into()?);
        ensure!(subject.sectors >= 4096, "{address}: {} sectors, the checks want 4096", subject.sectors);
        Ok(subject)
    }

    /// Asks for the target's configuration until there is an answer, and stores it. Returns false if there is none.
    ///
    /// # Errors
    /// The interface fails.
    pub fn alive(&mut self, patience: Duration) -> anyhow::Result<bool> {
        let deadline = Instant::now() + patience;
        while Instant::now() < deadline {
            let header = self.initiator.request(self.address, Command::Config);
            self.send(&header, &[0; 36])?;
            let Some(answer) = self.answer(header.tag, Duration::from_millis(250))? else { continue };
            let config = Config::parse(answer.argument()).context("config answer")?;
            self.mac = answer.header.source;
            self.max_sectors = config.sectors;
            self.buffers = config.buffers;
            return Ok(true);
        }
        Ok(false)
    }

    /// Whether the target still answers. If not, waits until it has been restarted.
    ///
    /// # Errors
    /// The target does not come back.
    pub fn survived(&mut self) -> anyhow::Result<bool> {
        if self.alive(PATIENCE)? {
            return Ok(true);
        }
        if let Some(command) = &self.restart {
            shell(command)?;
        }
        ensure!(self.alive(RETURN)?, "{}: gone, and not back in {} seconds", self.address, RETURN.as_secs());
        Ok(false)
    }

    /// Sets a config string that the target forgets when it is restarted.
    ///
    /// # Errors
    /// The target does not answer.
    pub fn mark(&mut self) -> anyhow::Result<()> {
        self.config(config::Action::ForceSet, MARK)?.context("no answer")?;
        Ok(())
    }

    /// Checks that the target was not restarted since [`mark`](Self::mark).
    ///
    /// # Errors
    /// The target was restarted or does not answer.
    pub fn check_mark(&mut self) -> anyhow::Result<()> {
        ensure!(self.survived()?, "the target fell silent");
        let answer = self.config(config::Action::Read, b"")?.context("no answer")?;
        ensure!(Config::parse(answer.argument())?.string == MARK, "the target ended");
        Ok(())
    }

    /// Returns the advertisements since the last call.
    pub fn take_advertisements(&mut self) -> Vec<Answer> {
        std::mem::take(&mut self.advertisements)
    }

    /// Clears what a check may have changed: the reservation, the mask list and the config string.
    ///
    /// # Errors
    /// The interface fails.
    pub fn reset(&mut self) -> anyhow::Result<()> {
        self.reserve(self.initiator.mac, reserve::Action::ForceSet, &[])?;
        self.config(config::Action::ForceSet, b"")?;
        let list =
            self.mask(mask::Action::Read, &[])?.map(|answer| mask_list(&answer)).transpose()?.unwrap_or_default();
        // Delete this host last, because the target does not answer it after that.
        let mine = self.initiator.mac;
        let others = list.iter().filter(|mac| **mac != mine).chain(list.iter().filter(|mac| **mac == mine));
        let edits: Vec<_> = others.map(|mac| (Verb::Delete, *mac)).collect();
        if !edits.is_empty() {
            self.mask(mask::Action::Edit, &edits)?;
        }
        Ok(())
    }

    /// Changes the target's end of the link.
    ///
    /// # Errors
    /// The command fails. Without a command the error is [`Skipped`].
    pub fn change_link(&self, change: &str) -> anyhow::Result<()> {
        let Some(command) = &self.link else { return Err(Skipped("needs --link").into()) };
        shell(&format!("{command} {change}"))
    }

    /// Returns the header of a new request to this target.
    pub fn header(&mut self, command: Command) -> Header {
        Header { destination: self.mac, ..self.initiator.request(self.address, command) }
    }

    /// Sends a message. Waits if the send queue is full.
    ///
    /// # Errors
    /// The interface fails.
    pub fn send(&mut self, header: &Header, argument: &[u8]) -> anyhow::Result<()> {
        self.send_raw(&header.with_argument(argument))
    }

    /// Sends any bytes as a frame.
    ///
    /// # Errors
    /// The interface fails.
    pub fn send_raw(&mut self, frame: &[u8]) -> anyhow::Result<()> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            match self.initiator.socket.send(frame) {
                Ok(()) => return Ok(()),
                // A check has taken the other end of the link down. It comes up again in a moment, so retry.
                Err(error) if error.kind() == io::ErrorKind::NetworkDown && Instant::now() < deadline => {
                    std::thread::yield_now();
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock && Instant::now() < deadline => {}
                Err(error) => return Err(error).context("send"),
            }
        }
    }

    /// Waits for the next answer to any request. Advertisements are stored for later.
    ///
    /// # Errors
    /// The interface fails.
    pub fn next(&mut self, deadline: Instant) -> anyhow::Result<Option<Answer>> {
        loop {
            let frame = match self.initiator.next(deadline) {
                Ok(Some(frame)) => frame,
                Ok(None) => return Ok(None),
                Err(error) if error.kind() == io::ErrorKind::NetworkDown => continue,
                Err(error) => return Err(error).context("receive"),
            };
            let Some(answer) = Answer::new(frame) else { continue };
            if answer.header.address != self.address {
                continue;
            }
            if answer.header.tag == 0 && answer.header.command == Command::Config {
                self.advertisements.insert(0, answer);
                continue;
            }
            return Ok(Some(answer));
        }
    }

    /// Waits for the answer with this tag.
    ///
    /// # Errors
    /// The interface fails.
    pub fn answer(&mut self, tag: u32, wait: Duration) -> anyhow::Result<Option<Answer>> {
        let deadline = Instant::now() + wait;
        while let Some(answer) = self.next(deadline)? {
            if answer.header.tag == tag {
                return Ok(Some(answer));
            }
        }
        Ok(None)
    }

    /// Sends a message and waits for its answer.
    ///
    /// # Errors
    /// The interface fails.
    pub fn ask(&mut self, header: &Header, argument: &[u8]) -> anyhow::Result<Option<Answer>> {
        self.send(header, argument)?;
        self.answer(header.tag, PATIENCE)
    }

    /// Sends a message that must be answered.
    ///
    /// # Errors
    /// There is no answer, or the interface fails.
    pub fn require_answer(&mut self, header: &Header, argument: &[u8]) -> anyhow::Result<Answer> {
        self.ask(header, argument)?.context("no answer")
    }

    /// Sends a message that must not be answered. A second message, which the target must answer, shows when the
    /// target has handled the first one.
    ///
    /// # Errors
    /// The first message is answered, or the second one is not.
    pub fn require_silence(&mut self, what: &str, header: &Header, argument: &[u8]) -> anyhow::Result<()> {
        self.send(header, argument)?;
        let probe = self.header(Command::Config);
        self.send(&probe, &[0; 36])?;
        let mut deadline = Instant::now() + PATIENCE;
        let mut probed = false;
        while let Some(answer) = self.next(deadline)? {
            ensure!(answer.header.tag != header.tag, "{what} is answered");
            if answer.header.tag == probe.tag {
                probed = true;
                deadline = Instant::now() + GRACE;
            }
        }
        ensure!(probed, "{what}: the target fell silent");
        Ok(())
    }

    /// Returns the registers of a 48-bit command.
    #[must_use]
    pub fn registers(code: u8, sector: u64, count: u8) -> Registers {
        let flags = flag::EXTENDED | if code == op::WRITE_EXT { flag::WRITE } else { 0 };
        Registers { flags, feature_error: 0, count, command_status: code, lba: Registers::lba_bytes(sector) }
    }

    /// Sends an ATA command.
    ///
    /// # Errors
    /// There is no answer.
    pub fn ata(&mut self, registers: Registers, data: &[u8]) -> anyhow::Result<Answer> {
        let header = self.header(Command::Ata);
        self.require_answer(&header, &registers.with_data(data))
    }

    /// Reads sectors.
    ///
    /// # Errors
    /// The read fails or returns data of another length.
    pub fn read(&mut self, sector: u64, count: u8) -> anyhow::Result<Vec<u8>> {
        let answer = self.ata(Self::registers(op::READ_EXT, sector, count), &[])?;
        ensure!(answer.outcome()? == Outcome::DONE, "read of {count} at {sector}: {}", answer.outcome()?);
        let (_, data) = answer.registers()?;
        ensure!(data.len() == usize::from(count) * SECTOR, "read of {count} at {sector}: {} bytes", data.len());
        Ok(data.to_vec())
    }

    /// Writes whole sectors.
    ///
    /// # Errors
    /// The write fails.
    pub fn write(&mut self, sector: u64, data: &[u8]) -> anyhow::Result<()> {
        let count = u8::try_from(data.len() / SECTOR)?;
        let answer = self.ata(Self::registers(op::WRITE_EXT, sector, count), data)?;
        ensure!(answer.outcome()? == Outcome::DONE, "write of {count} at {sector}: {}", answer.outcome()?);
        Ok(())
    }

    /// Sends IDENTIFY and returns its data.
    ///
    /// # Errors
    /// There is no complete answer.
    pub fn read_identify(&mut self) -> anyhow::Result<Sector> {
        let answer = self.ata(Registers::IDENTIFY, &[0; 24])?;
        let sector = answer.frame.get(DATA..DATA + SECTOR).context("IDENTIFY: a short answer")?;
        Ok(sector.try_into()?)
    }

    /// Returns a word of the answer to IDENTIFY.
    #[must_use]
    pub fn word(&self, at: usize) -> u16 {
        u16::from_le_bytes([self.identify[2 * at], self.identify[2 * at + 1]])
    }

    /// Sends a config message.
    ///
    /// # Errors
    /// The interface fails.
    pub fn config(&mut self, action: config::Action, string: &[u8]) -> anyhow::Result<Option<Answer>> {
        let header = self.header(Command::Config);
        self.ask(&header, &config_argument(action, string))
    }

    /// Sends a mask message.
    ///
    /// # Errors
    /// The interface fails.
    pub fn mask(&mut self, action: mask::Action, edits: &[(Verb, Mac)]) -> anyhow::Result<Option<Answer>> {
        let header = self.header(Command::Mask);
        self.ask(&header, &mask_argument(action, edits))
    }

    /// Sends a reserve message with `from` as its sender.
    ///
    /// # Errors
    /// The interface fails.
    pub fn reserve(&mut self, from: Mac, action: reserve::Action, macs: &[Mac]) -> anyhow::Result<Option<Answer>> {
        let header = Header { source: from, ..self.header(Command::Reserve) };
        let mut argument = vec![0; Reserve::LENGTH + macs.len() * Reserve::ENTRY];
        Reserve::encode(action, macs, &mut argument).context("reserve list")?;
        self.ask(&header, &argument)
    }
}

fn shell(command: &str) -> anyhow::Result<()> {
    let status = Process::new("sh").arg("-c").arg(command).status().context("sh")?;
    ensure!(status.success(), "`{command}' failed");
    Ok(())
}

/// Encodes a config message without its AoE header.
///
/// # Panics
/// The string is too long.
#[must_use]
pub fn config_argument(action: config::Action, string: &[u8]) -> Vec<u8> {
    let mut argument = vec![0; Config::LENGTH + string.len()];
    let config = Config { buffers: 0, firmware: 0, sectors: 0, version: 0, action, string };
    config.encode(&mut argument).expect("room for a string of that length");
    argument
}

/// Encodes a mask message without its AoE header.
///
/// # Panics
/// There are more than 255 edits.
#[must_use]
pub fn mask_argument(action: mask::Action, edits: &[(Verb, Mac)]) -> Vec<u8> {
    let mut argument = vec![0; Mask::LENGTH + edits.len() * Mask::DIRECTIVE];
    let list = edits.iter().map(|(verb, mac)| Directive { verb: *verb, mac: *mac });
    Mask::encode(action, list, &mut argument).expect("a list that can be counted");
    argument
}

/// Returns the addresses in the answer to a mask message.
///
/// # Errors
/// The answer is invalid or reports an error.
pub fn mask_list(answer: &Answer) -> anyhow::Result<Vec<Mac>> {
    let mask = Mask::parse(answer.argument()).context("mask answer")?;
    ensure!(mask.error == 0, "MError {} after {} directives", mask.error, mask.count);
    Ok(mask.directives().context("mask answer")?.map(|directive| directive.mac).collect())
}

/// The reason why a check was skipped.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Skipped(pub &'static str);
