//! Finds the targets on the network: sends a config query to all of them, and then reads the identity of each disk.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use nines_cli::{cause, log};
use nines_proto::aoe::ata::{Registers, status};
use nines_proto::aoe::config::{self, Action, Config};
use nines_proto::aoe::identify::{Identified, Sector};
use nines_proto::aoe::{Address, Command, sectors_per_frame};
use nines_proto::mac::Mac;

use crate::exchange::{self, Path, Port, Question, RETRANSMIT_TIMEOUT, USER_TAG};

/// How many times a request is sent before a target counts as silent.
const TRIES: u32 = 4;
/// The limit on stored paths. No real network has this many, but a faulty target may send any number of addresses.
const MAX_PATHS: usize = 1 << 14;

/// The answer to a config query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Seen {
    /// How many messages the target can queue.
    pub buffers: u16,
    /// How many sectors the target accepts in one message.
    pub sectors: u8,
    /// The config string of the target.
    pub string: Vec<u8>,
    /// The identity of the target's disk. It is `None` until [`Survey::identify`] has read it.
    pub disk: Option<Identified>,
}

impl Seen {
    /// How many bytes of data a frame carries on this path.
    #[must_use]
    pub fn payload(&self, mtu: usize) -> usize {
        usize::from(self.sectors.min(sectors_per_frame(mtu))) * nines_proto::aoe::SECTOR
    }
}

/// The targets that answered.
#[derive(Debug, Default)]
pub struct Survey {
    /// The answer on each path, sorted by AoE address, interface and Ethernet address.
    pub paths: BTreeMap<Path, Seen>,
    /// The indexes of interfaces that could not send, with the reason.
    pub send_errors: BTreeMap<usize, String>,
}

/// Queries all targets on these interfaces. Ends when no new target has answered for the time `quiet`.
///
/// # Errors
/// An interface failed.
pub fn find_all(ports: &[Port], quiet: Duration) -> anyhow::Result<Survey> {
    let argument = config::query(Action::Read, b"")?;
    let tag = USER_TAG | std::process::id();
    let mut survey = Survey::default();
    let question =
        Question { to: Mac::BROADCAST, address: Address::ALL, command: Command::Config, tag, argument: &argument };
    let mut asked = 0;
    let mut quiet_since = Instant::now();
    loop {
        if asked < TRIES {
            asked += 1;
            for (at, port) in ports.iter().enumerate() {
                if let Err(error) = port.send(&question)
                    && !exchange::is_loss(&error)
                {
                    survey.send_errors.insert(at, cause(&error));
                }
            }
        }

        let mut until = quiet_since + quiet;
        if asked < TRIES {
            until = until.min(Instant::now() + RETRANSMIT_TIMEOUT.min(quiet / TRIES));
        }
        while let Some(answer) = exchange::wait(ports, until)? {
            let header = &answer.header;
            let ours = header.tag == tag && header.command == Command::Config && answer.refusal().is_none();
            // A target cannot have a wildcard as its address.
            if !ours || header.address.is_wild() {
                continue;
            }
            let Ok(config) = Config::parse(answer.argument()) else { continue };
            let path = answer.path();
            if survey.paths.len() < MAX_PATHS && !survey.paths.contains_key(&path) {
                let seen = Seen {
                    buffers: config.buffers,
                    // The AoE specification (revision 11, §3.2) defines 0 as 2 sectors, for old targets.
                    sectors: if config.sectors == 0 { 2 } else { config.sectors },
                    string: config.string.to_vec(),
                    disk: None,
                };
                survey.paths.insert(path, seen);
                quiet_since = Instant::now();
            }
        }
        if asked == TRIES && Instant::now() >= quiet_since + quiet {
            return Ok(survey);
        }
    }
}

impl Survey {
    /// Reads the identity of every disk.
    ///
    /// # Errors
    /// An interface failed.
    pub fn identify(&mut self, ports: &[Port]) -> anyhow::Result<()> {
        let request = Registers::IDENTIFY.with_data(&[]);
        let mut silent: BTreeMap<u32, Path> = (1..).map(|tag| USER_TAG | tag).zip(self.paths.keys().copied()).collect();
        for _ in 0..TRIES {
            exchange::ask_disks(
                ports,
                &mut silent,
                |_, _| request.clone(),
                |silent, tag, answer| {
                    let Ok((registers, data)) = Registers::parse(answer.argument()) else { return };
                    if answer.refusal().is_some() || registers.command_status & status::ERROR != 0 {
                        silent.remove(&tag);
                    } else if let Some(sector) = data.first_chunk::<{ size_of::<Sector>() }>()
                        && let Some(seen) = self.paths.get_mut(&answer.path())
                    {
                        silent.remove(&tag);
                        seen.disk = Some(Identified::parse(sector));
                    }
                },
            )?;
        }
        Ok(())
    }

    /// The paths of each target.
    #[must_use]
    pub fn targets(&self) -> BTreeMap<Address, Vec<(Path, &Seen)>> {
        let mut targets: BTreeMap<Address, Vec<(Path, &Seen)>> = BTreeMap::new();
        for (path, seen) in &self.paths {
            targets.entry(path.address).or_default().push((*path, seen));
        }
        targets
    }

    /// Prints which interfaces could not send.
    pub fn warn_of_send_errors(&self, ports: &[Port]) {
        for (at, why) in &self.send_errors {
            log(format_args!("{}: {why}", ports[*at].name));
        }
    }

    /// Warns of each address at which two different disks answer. The driver would treat them as a single disk.
    pub fn warn_of_doubles(&self) {
        for (address, paths) in self.targets() {
            let mut disks = paths.iter().filter_map(|(path, seen)| Some((path.mac, seen.disk.as_ref()?)));
            let Some((mac, first)) = disks.next() else { continue };
            let others = disks.map(|(another, disk)| (first.is_same_disk(disk), another));
            // Print only one message. Prefer a target whose disk certainly differs to a target whose disk may differ.
            match others.filter(|(same, _)| *same != Some(true)).max_by_key(|(same, _)| same.is_some()) {
                None => {}
                Some((None, another)) => log(format_args!(
                    "{address}: {mac} and {another} answer from this address, and the serial number both have, {}, is \
                     cut off: check that they have the same disk",
                    first.serial
                )),
                Some((Some(_), another)) => log(format_args!(
                    "{address}: two targets with this address, {mac} and {another}: give one of them another slot"
                )),
            }
        }
    }
}
