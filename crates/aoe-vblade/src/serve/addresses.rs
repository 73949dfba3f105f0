//! Finds other disks at the address of an export. With two disks at one address, a host would write some data to one
//! disk and some to the other.
//!
//! Before an export is served, the target asks the network whether another disk has the address. If so, the export is
//! not served. An export that is already served stays served, because anybody can forge such answers. But the log and
//! the control socket name the other target.

use std::time::{Duration, Instant};

use nines_cli::log;
use nines_proto::aoe::ata::Registers;
use nines_proto::aoe::config::{self, Action, Config};
use nines_proto::aoe::disk_id::DiskId;
use nines_proto::aoe::identify::Identified;
use nines_proto::aoe::{Address, Command, Flags, Header, Question};
use nines_proto::mac::Mac;

use super::exports::Exports;
use super::log_limit::LogLimit;
use crate::doubles::{IDENTIFY_RETRY_DELAY, PROBE_INTERVAL};
use crate::export::{Export, ExportId};
use crate::interface::{InterfaceId, Interfaces};

/// The tag of our probes. It has bit 31 set, so that the aoe driver ignores the answers.
const TAG: u32 = 0x8f1f_e999;
/// Before an export is served, each of the first `PROBING_CHECKS` checks broadcasts a probe for its address.
const PROBING_CHECKS: u32 = 3;
/// An address is free if no other disk has answered by the check with this number, counted from 0. The limit is a
/// number of checks and not a time, because answers take longer on a busy machine.
const LAST_CHECK: u32 = 5;
/// The time from the start of the process to the first periodic probe for the addresses of the served exports.
const FIRST_PROBE_DELAY: Duration = Duration::from_secs(1);
/// How many messages of other targets are read from an interface at a time.
const BATCH: usize = 64;

/// The error that another disk already uses the AoE address of an export.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct AddressTaken(pub String);

/// Detects address conflicts: probes the network for the addresses of the exports, and reads the answers.
#[derive(Debug)]
pub(super) struct AddressWatch {
    next_probe: Instant,
    next_check: Instant,
    log: LogLimit,
}

impl Default for AddressWatch {
    fn default() -> Self {
        let first = Instant::now() + FIRST_PROBE_DELAY;
        Self { next_probe: first, next_check: first, log: LogLimit::default() }
    }
}

impl AddressWatch {
    /// Makes the next probe due now. Call it when an interface comes up, because other targets may be on its network.
    pub fn ask_soon(&mut self) {
        let now = Instant::now();
        self.next_probe = now;
        self.next_check = now;
    }

    /// How long until [`check`](Self::check) has something to do.
    pub fn due_in(&self) -> Duration {
        self.next_check.saturating_duration_since(Instant::now())
    }

    /// Whether the address of an export that is not served yet is free, that is, no other disk has it. The answer is
    /// certain only after several calls. `check` is the number of this call, counted from 0.
    ///
    /// # Errors
    /// Another disk has the address.
    pub fn is_free(exports: &mut Exports, interfaces: &Interfaces, id: ExportId, check: u32) -> anyhow::Result<bool> {
        let export = &mut exports[id];
        let is_running = |id: &InterfaceId| interfaces[*id].link().is_some_and(|link| link.running);
        if !export.interfaces().iter().any(is_running) {
            // All interfaces are down, so no probe can be sent. The address is probed when one of them comes up.
            return Ok(true);
        }
        let _ = export.doubles.expire_unidentified(Instant::now());
        if let Some(double) = export.doubles.with_other_disk().next() {
            let interface = interfaces[double.interface].name();
            let address = export.address();
            let message = format!(
                "{interface}: {} serves another disk as {address}: give one of them another slot, or start both with \
                 the same --disk-id if it is one disk behind two hosts",
                double.mac
            );
            return Err(AddressTaken(message).into());
        }

        if check < PROBING_CHECKS {
            ask_for_address(interfaces, export);
        }
        let is_unknown = export.doubles.unknown().next().is_some();
        if is_unknown {
            ask_for_disks(interfaces, export);
        }
        Ok(check >= LAST_CHECK && !is_unknown)
    }

    /// Reads the probes and answers that other targets have sent for the addresses of our exports.
    pub fn read(&mut self, exports: &mut Exports, interfaces: &Interfaces) {
        let mut frame = [0; 2048];
        for (id, interface) in interfaces.iter() {
            for _ in 0..BATCH {
                let Some(length) = interface.receive_probe(&mut frame) else { break };
                if let Some(frame) = frame.get(..length) {
                    self.handle_frame(exports, interfaces, id, frame);
                }
            }
        }
    }

    fn handle_frame(&mut self, exports: &mut Exports, interfaces: &Interfaces, interface: InterfaceId, frame: &[u8]) {
        let Ok((header, argument)) = Header::parse(frame) else { return };
        let sender = header.source;
        // Two interfaces of this host may be in the same network, so the frame may be our own.
        if interfaces.iter().any(|(_, own)| own.link().is_some_and(|link| Mac(link.address) == sender)) {
            return;
        }
        let is_selected = |export: &Export| {
            !export.is_leaving() && export.address() == header.address && export.interfaces().contains(&interface)
        };
        let Some(id) = exports.iter().find(|(_, export)| is_selected(export)).map(|(id, _)| id) else { return };

        let is_served = exports.is_served(id);
        let export = &mut exports[id];
        match header.command {
            Command::Config if header.flags.has(Flags::RESPONSE) => {
                let now = Instant::now();
                self.next_check = self.next_check.min(now + IDENTIFY_RETRY_DELAY);
                let is_disk_unknown = export.doubles.note_answer(sender, interface, now);
                if is_disk_unknown {
                    ask_for_disks(interfaces, export);
                }
            }
            // Another target probes an address that we do not serve yet. A served export needs no handling here,
            // because it answers the probe like any other config query.
            Command::Config if !is_served => {
                let claimed = Config::parse(argument).ok().and_then(|query| DiskId::claimed(query.string));
                if let Some(theirs) = claimed.filter(|theirs| *theirs != export.disk_id()) {
                    resolve_tie(interfaces, export, interface, sender, theirs);
                }
            }
            Command::Ata if header.tag == TAG => {
                let sector = Registers::parse(argument).ok().and_then(|(_, data)| data.first_chunk());
                let Some(sector) = sector else { return };
                let ours = Identified::parse(export.target.identify());
                // The other target's disk counts as different unless it is certainly the same as ours.
                let is_same = ours.is_same_disk(&Identified::parse(sector)) == Some(true);
                let is_new_conflict = export.doubles.record_comparison(sender, is_same);
                if is_new_conflict && is_served {
                    self.warn(export.address(), sender);
                }
            }
            _ => {}
        }
    }

    /// If the next check is due, checks whether another disk has appeared at the address of an export or has left it.
    pub fn check(&mut self, exports: &mut Exports, interfaces: &Interfaces) {
        let now = Instant::now();
        if now < self.next_check {
            return;
        }
        let is_probe_due = now >= self.next_probe;
        if is_probe_due {
            self.next_probe = now + PROBE_INTERVAL;
        }
        self.next_check = self.next_probe;

        for at in 0..exports.served().len() {
            let (address, id) = exports.served()[at];
            let export = &mut exports[id];
            for mac in export.doubles.forget(now) {
                log(format_args!("{address}: {mac} no longer answers from this address"));
            }
            for mac in export.doubles.expire_unidentified(now) {
                self.warn(address, mac);
            }
            if export.doubles.unknown().next().is_some() {
                ask_for_disks(interfaces, export);
                self.next_check = self.next_check.min(now + IDENTIFY_RETRY_DELAY);
            }
            if is_probe_due {
                ask_for_address(interfaces, export);
            }
        }
    }

    fn warn(&mut self, address: Address, mac: Mac) {
        let Some(left_out) = self.log.allows(Instant::now()) else { return };
        let more = if left_out > 0 { format!(" ({left_out} similar earlier lines not logged)") } else { String::new() };
        log(format_args!(
            "{address}: ANOTHER DISK answers from this address, at MAC address {mac}: hosts write to both disks in \
             turn; stop one of the two targets and give it another slot{more}"
        ));
    }
}

/// Two targets want the same address, and neither serves it yet. The target whose disk has the higher id gets it.
fn resolve_tie(interfaces: &Interfaces, export: &mut Export, interface: InterfaceId, sender: Mac, theirs: DiskId) {
    if theirs > export.disk_id() {
        export.doubles.note_answer(sender, interface, Instant::now());
        export.doubles.record_comparison(sender, false);
    } else {
        // We win. The other target may have started after our last probe, so send it the probe again.
        claim_address(interfaces, export, interface, sender);
    }
}

/// Broadcasts a query for the export's address. Targets that are about to serve that address receive it, too.
fn ask_for_address(interfaces: &Interfaces, export: &Export) {
    for interface in export.interfaces() {
        claim_address(interfaces, export, *interface, Mac::BROADCAST);
    }
}

fn claim_address(interfaces: &Interfaces, export: &Export, interface: InterfaceId, to: Mac) {
    let Ok(argument) = config::query(Action::Read, &export.disk_id().claim()) else { return };
    let address = export.address();
    let command = Command::Config;
    ask(interfaces, interface, &Question { to, address, command, tag: TAG, argument: &argument });
}

/// Asks the targets that have answered from the address of an export which disk they have.
fn ask_for_disks(interfaces: &Interfaces, export: &Export) {
    let argument = Registers::IDENTIFY.with_data(&[]);
    let address = export.address();
    let command = Command::Ata;
    for double in export.doubles.unknown() {
        let question = Question { to: double.mac, address, command, tag: TAG, argument: &argument };
        ask(interfaces, double.interface, &question);
    }
}

/// Sends one probe. Callers retry, so a lost frame does no harm.
fn ask(interfaces: &Interfaces, interface: InterfaceId, question: &Question<'_>) {
    let interface = &interfaces[interface];
    if let Some(link) = interface.link().filter(|link| link.running) {
        interface.send_probe(&question.frame(Mac(link.address)));
    }
}
