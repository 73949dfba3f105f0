//! Decides the answer to each frame. There is no I/O here: if a frame needs the disk, the caller gets a [`Step`] to
//! carry out and a [`Pending`] answer to complete with the result.
//!
//! No memory is allocated for a frame: the lists have their full capacity from the start, and answers are written into
//! the caller's buffer.

use nines_proto::aoe::ata::{self, Registers, op, smart, status};
use nines_proto::aoe::identify::Sector;
use nines_proto::aoe::{
    Address, Code, Command, Flags, Header, MAX_CONFIG, Malformed, SECTOR, VERSION, pad, sectors_per_frame,
};
use nines_proto::mac::Mac;

use crate::ata::{Disk, Failure, Operation};

mod kept;
mod lists;
mod query;
mod step;

pub use kept::{Change, InvalidState, Kept};
use lists::max_mask_entries;
pub use step::{Ignored, Pending, Step};

/// The required size of an answer buffer, in bytes. The longest answer is an ATA read of 255 sectors.
pub const ANSWER: usize = ata::DATA + 255 * 512;

/// The firmware version in config answers. It is the same in all releases; IDENTIFY has the number of the release.
pub const FIRMWARE: u16 = 0x0001;

/// The most entries of a mask or reserve list. The protocol stores the count in one byte.
const MAX_LIST: usize = 255;

/// The initial settings of a target.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The shelf and slot of the target.
    pub address: Address,
    /// The interface's Ethernet address.
    pub mac: Mac,
    /// The interface's MTU.
    pub mtu: usize,
    /// How many messages the target says it can queue.
    pub buffers: u16,
    /// The exported disk.
    pub disk: Disk,
    /// The mask list: the hosts that are served. An empty list serves all hosts.
    pub mask: Vec<Mac>,
    /// Hosts may change the mask list over the network. If not, they can still read it.
    pub network_edits: bool,
}

/// The mask list is too long.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{given} MAC addresses, but at most {most} fit into a frame at this MTU")]
pub struct MaskTooLong {
    /// The number of addresses that the list would have.
    pub given: usize,
    /// The largest number of addresses that fit into an answer.
    pub most: usize,
}

/// The protocol state of one exported disk.
#[derive(Debug)]
pub struct Target {
    address: Address,
    mac: Mac,
    mtu: usize,
    buffers: u16,
    disk: Disk,
    config: Vec<u8>,
    mask: Vec<Mac>,
    /// The hosts that have reserved the disk. If there are any, only they may use it.
    reserved: Vec<Mac>,
    /// The denied hosts. The list is sorted, so that each frame needs only a binary search.
    denied: Vec<Mac>,
    network_edits: bool,
    /// SMART reports that the disk is failing.
    failing: bool,
    /// The config string or one of the lists has changed since they were last saved.
    changed: bool,
    /// The last change that has not been logged yet.
    last_change: Option<Change>,
}

impl Target {
    /// A target with an empty config string and no reservation.
    ///
    /// # Errors
    /// The mask list is too long for an answer.
    pub fn new(settings: Settings) -> Result<Self, MaskTooLong> {
        let Settings { address, mac, mtu, buffers, disk, mask: initial, network_edits } = settings;
        let mut mask = Vec::with_capacity(MAX_LIST);
        for mac in initial {
            if !mask.contains(&mac) {
                mask.push(mac);
            }
        }
        let most = max_mask_entries(mtu);
        if mask.len() > most {
            return Err(MaskTooLong { given: mask.len(), most });
        }
        let config = Vec::with_capacity(MAX_CONFIG);
        let reserved = Vec::with_capacity(MAX_LIST);
        Ok(Self {
            address,
            mac,
            mtu,
            buffers,
            disk,
            config,
            mask,
            reserved,
            denied: Vec::new(),
            network_edits,
            failing: false,
            changed: false,
            last_change: None,
        })
    }

    /// The shelf and slot of the target.
    #[must_use]
    pub fn address(&self) -> Address {
        self.address
    }

    #[must_use]
    pub fn config(&self) -> &[u8] {
        &self.config
    }

    /// Sets the Ethernet address and the MTU for the next frame. They vary if the target has several interfaces.
    pub fn set_link(&mut self, mac: Mac, mtu: usize) {
        self.mac = mac;
        self.mtu = mtu;
    }

    /// Replaces [`disk`](Settings::disk), after a device has grown for example.
    pub fn set_disk(&mut self, disk: Disk) {
        self.disk = disk;
    }

    /// The answer to IDENTIFY DEVICE.
    #[must_use]
    pub fn identify(&self) -> &Sector {
        &self.disk.identify
    }

    /// Sets whether SMART RETURN STATUS reports that the disk is failing.
    pub fn set_failing(&mut self, failing: bool) {
        self.failing = failing;
    }

    /// Denies a host: from now on its frames are ignored, even if it is on the mask list or is added to it later.
    pub fn deny(&mut self, mac: Mac) {
        if let Err(at) = self.denied.binary_search(&mac) {
            self.denied.insert(at, mac);
            self.changed = true;
        }
    }

    /// Undoes [`deny`](Self::deny).
    pub fn admit(&mut self, mac: Mac) {
        if let Ok(at) = self.denied.binary_search(&mac) {
            self.denied.remove(at);
            self.changed = true;
        }
    }

    /// The hosts that are denied, sorted.
    #[must_use]
    pub fn denied(&self) -> &[Mac] {
        &self.denied
    }

    /// Whether the mask list allows a host. The host may still be denied.
    #[must_use]
    pub fn serves(&self, mac: Mac) -> bool {
        self.mask.is_empty() || self.mask.contains(&mac)
    }

    /// The addresses that an advertisement is sent to, one frame each.
    #[must_use]
    pub fn audience(&self) -> &[Mac] {
        if self.mask.is_empty() { &[Mac::BROADCAST] } else { &self.mask }
    }

    /// Decides how to handle a frame. An immediate answer is written to the beginning of `answer`.
    ///
    /// # Panics
    /// `answer` is shorter than [`ANSWER`].
    pub fn decide<'f>(&mut self, frame: &'f [u8], answer: &mut [u8]) -> Step<'f> {
        let step = self.step_for(frame, answer);
        match step {
            Step::Answer(length) if length > self.longest() => Step::Ignore(Ignored::TooLong),
            step => step,
        }
    }

    /// The longest frame the interface sends.
    fn longest(&self) -> usize {
        (self.mtu + 14).max(nines_proto::aoe::MIN_FRAME)
    }

    fn step_for<'f>(&mut self, frame: &'f [u8], answer: &mut [u8]) -> Step<'f> {
        let Ok((request, argument)) = Header::parse(frame) else {
            return Step::Ignore(Ignored::Malformed);
        };
        if request.flags.has(Flags::RESPONSE) || !request.address.reaches(self.address) {
            return Step::Ignore(Ignored::NotOurs);
        }
        // Ignore a frame with a multicast source address, because the answer would go to several hosts.
        if is_multicast(request.source) {
            return Step::Ignore(Ignored::Malformed);
        }
        if self.denied.binary_search(&request.source).is_ok() {
            return Step::Ignore(Ignored::Denied);
        }
        // The probe of another target for this address is answered even if that target is not on the mask list.
        if !self.serves(request.source) && !query::is_claim(&request, argument) {
            return Step::Ignore(Ignored::Masked);
        }

        let header = request.answer(self.mac, self.address);
        if request.version != VERSION {
            return refuse(header, Code::UnsupportedVersion, answer);
        }
        // The error flag is invalid in a request. The reserved bits 0 and 1 are ignored, because aoeping sets them.
        if request.flags.has(Flags::ERROR) {
            return refuse(header, Code::BadArgument, answer);
        }
        match request.command {
            Command::Ata => self.ata(&request, header, argument, answer),
            Command::Config => self.config_query(header, argument, answer),
            Command::Mask => self.mask_list(header, argument, answer),
            Command::Reserve => self.reserve(&request, header, argument, answer),
            Command::Other(_) => refuse(header, Code::UnrecognizedCommand, answer),
        }
    }

    fn ata<'f>(&self, request: &Header, header: Header, argument: &'f [u8], answer: &mut [u8]) -> Step<'f> {
        let Ok((registers, data)) = Registers::parse(argument) else {
            return refuse(header, Code::BadArgument, answer);
        };
        let mut pending = Pending { header, registers, data: 0 };
        let is_harmless = [op::IDENTIFY, op::CHECK_POWER_MODE, op::SMART].contains(&registers.command_status);
        let is_reserved_by_others = !self.reserved.is_empty() && !self.reserved.contains(&request.source);
        if is_reserved_by_others && registers.command_status != op::IDENTIFY {
            return refuse(header, Code::Reserved, answer);
        }

        // A request with a wildcard address reaches every disk of the network segment. A request to a multicast
        // Ethernet address reaches every target at this shelf and slot. So all data commands are refused with a
        // wildcard, and commands that change data are also refused with a multicast address.
        let reads = [op::READ, op::READ_DMA, op::READ_EXT, op::READ_DMA_EXT, op::FLUSH, op::FLUSH_EXT];
        let is_multicast_change = is_multicast(request.destination) && !reads.contains(&registers.command_status);
        if !is_harmless && (request.address.is_wild() || is_multicast_change) {
            return Step::Answer(pending.finish(Err(Failure::ABORTED), answer));
        }

        if registers.command_status == op::SMART {
            // aoeping accepts a SMART answer only if it has a sector of data, even for subcommands that return no data.
            pending.data = SECTOR;
            pending.data(answer).fill(0);
        }
        match self.disk.operation(&registers, data, sectors_per_frame(self.mtu)) {
            Err(failure) => Step::Answer(pending.finish(Err(failure), answer)),
            Ok(Operation::Identify) => {
                pending.data = self.disk.identify.len();
                pending.data(answer).copy_from_slice(&*self.disk.identify);
                Step::Answer(pending.finish(Ok(()), answer))
            }
            Ok(Operation::PowerMode) => {
                // In the answer to CHECK POWER MODE, the count 0xff means that the disk is active.
                let active = Registers { feature_error: 0, count: 0xff, command_status: status::READY, ..registers };
                written(encode_ata(&header, &active, answer));
                Step::Answer(pad(answer, ata::DATA))
            }
            Ok(Operation::Read(extent)) => {
                pending.data = extent.length();
                Step::Read(extent, pending)
            }
            Ok(Operation::Write(extent)) => Step::Write(extent, &data[..extent.length()], pending),
            Ok(Operation::Flush) => Step::Flush(pending),
            Ok(Operation::Trim(ranges)) => Step::Trim(ranges, pending),
            Ok(Operation::Health) => {
                let verdict = if self.failing { smart::FAILING } else { smart::KEY };
                pending.registers.lba[1..3].copy_from_slice(&verdict);
                Step::Answer(pending.finish(Ok(()), answer))
            }
            Ok(Operation::Nothing) => Step::Answer(pending.finish(Ok(()), answer)),
        }
    }
}

fn is_multicast(mac: Mac) -> bool {
    mac.0[0] & 1 != 0
}

fn refuse<'f>(header: Header, code: Code, answer: &mut [u8]) -> Step<'f> {
    written(header.refused(code).encode(answer));
    Step::Answer(pad(answer, Header::LENGTH))
}

fn encode_ata<'a>(header: &Header, registers: &Registers, answer: &'a mut [u8]) -> Result<&'a mut [u8], Malformed> {
    registers.encode(header.encode(answer)?)
}

/// Unwraps the result of encoding an answer. It always fits into [`ANSWER`] bytes: lists and strings have size limits.
fn written<T>(result: Result<T, Malformed>) -> T {
    result.expect("an answer buffer of ANSWER bytes")
}

#[cfg(test)]
mod tests;
