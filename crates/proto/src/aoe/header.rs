//! The header common to all AoE messages (AoEr11 §2).

use std::fmt;

use zerocopy::IntoBytes;

use super::{ETHERTYPE, Malformed, VERSION, put, raw, split};
use crate::mac::Mac;

/// The major address: a shelf of disks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Shelf(pub u16);

impl Shelf {
    /// Addresses every shelf.
    pub const ALL: Self = Self(0xffff);
}

/// The minor address: a slot in a shelf.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Slot(pub u8);

impl Slot {
    /// Addresses every slot.
    pub const ALL: Self = Self(0xff);
}

/// The AoE address of a target: `e7.3` is shelf 7, slot 3.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Address {
    /// AoE's major address.
    pub shelf: Shelf,
    /// AoE's minor address.
    pub slot: Slot,
}

impl Address {
    /// Every target on the network.
    pub const ALL: Self = Self { shelf: Shelf::ALL, slot: Slot::ALL };

    /// Whether a frame with this address is for `target`. Shelf and slot can each be the wildcard.
    #[must_use]
    pub fn reaches(self, target: Self) -> bool {
        (self.shelf == target.shelf || self.shelf == Shelf::ALL) && (self.slot == target.slot || self.slot == Slot::ALL)
    }

    /// Whether the address can reach more than one target.
    #[must_use]
    pub fn is_wild(self) -> bool {
        self.shelf == Shelf::ALL || self.slot == Slot::ALL
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "e{}.{}", self.shelf.0, self.slot.0)
    }
}

/// The flags of a message, in the low four bits of byte 14.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub struct Flags(pub u8);

impl Flags {
    /// The R flag: the message is an answer.
    pub const RESPONSE: Self = Self(0x08);
    /// The E flag: the request was refused, and the error byte has the reason.
    pub const ERROR: Self = Self(0x04);

    /// Whether all of these bits are set.
    #[must_use]
    pub const fn has(self, bits: Self) -> bool {
        self.0 & bits.0 == bits.0
    }

    /// `self` with these bits set too.
    #[must_use]
    pub const fn with(self, bits: Self) -> Self {
        Self(self.0 | bits.0)
    }
}

impl fmt::Debug for Flags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:#x}", self.0)
    }
}

/// What a message asks for (byte 19).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Command {
    /// 0: carry out an ATA command.
    Ata,
    /// 1: read, test or set the config string.
    Config,
    /// 2: read or edit the list of addresses that are served.
    Mask,
    /// 3: read or set the list of addresses that may use the disk.
    Reserve,
    /// An unassigned command, or a vendor-specific one (F0h and above).
    Other(u8),
}

impl From<u8> for Command {
    fn from(byte: u8) -> Self {
        match byte {
            0 => Self::Ata,
            1 => Self::Config,
            2 => Self::Mask,
            3 => Self::Reserve,
            other => Self::Other(other),
        }
    }
}

impl From<Command> for u8 {
    fn from(command: Command) -> Self {
        match command {
            Command::Ata => 0,
            Command::Config => 1,
            Command::Mask => 2,
            Command::Reserve => 3,
            Command::Other(other) => other,
        }
    }
}

/// Why a message was refused (byte 15, with the E flag).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Code {
    /// No such command.
    UnrecognizedCommand = 1,
    /// The argument is malformed or out of range.
    BadArgument = 2,
    /// The disk accepts no ATA commands any more.
    Unavailable = 3,
    /// A config string is set already.
    ConfigPresent = 4,
    /// The target does not support the request's protocol version.
    UnsupportedVersion = 5,
    /// Another host has reserved the target.
    Reserved = 6,
}

/// The Ethernet and AoE header: the part of a message before the command's argument.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    /// Offset 0: the receiver's Ethernet address.
    pub destination: Mac,
    /// Offset 6: the sender's Ethernet address. Mask and reserve lists are checked against it.
    pub source: Mac,
    /// Offset 14, high four bits: the protocol version.
    pub version: u8,
    /// Offset 14, low four bits: the response and error flags.
    pub flags: Flags,
    /// Offset 15: a [`Code`] when the E flag is set.
    pub error: u8,
    /// Offsets 16 and 18: the target's shelf and slot.
    pub address: Address,
    /// Offset 19: the AoE command.
    pub command: Command,
    /// Offset 20: a number that the answer repeats. Linux's driver keeps bit 31 clear, its user tools set it.
    pub tag: u32,
}

impl Header {
    /// The length of a header in bytes. The command's argument follows the header.
    pub const LENGTH: usize = size_of::<raw::Header>();

    /// Builds the header of a request from `source` to `destination`.
    #[must_use]
    pub fn request(destination: Mac, source: Mac, address: Address, command: Command, tag: u32) -> Self {
        Self { destination, source, version: VERSION, flags: Flags::default(), error: 0, address, command, tag }
    }

    /// Splits a frame into header and argument. The caller must check version and flags.
    ///
    /// # Errors
    /// The frame is short or of another EtherType.
    pub fn parse(frame: &[u8]) -> Result<(Self, &[u8]), Malformed> {
        let (raw, argument) = split::<raw::Header>(frame, "header")?;
        if raw.ethertype.get() != ETHERTYPE {
            return Err(Malformed::EtherType(raw.ethertype.get()));
        }
        let header = Self {
            destination: Mac(raw.destination),
            source: Mac(raw.source),
            version: raw.version_flags >> 4,
            flags: Flags(raw.version_flags & 0x0f),
            error: raw.error,
            address: Address { shelf: Shelf(raw.shelf.get()), slot: Slot(raw.slot) },
            command: raw.command.into(),
            tag: raw.tag.get(),
        };
        Ok((header, argument))
    }

    /// Writes the header to the front of `out`. Returns the rest of `out`, for the argument.
    ///
    /// # Errors
    /// `out` is too short.
    pub fn encode<'a>(&self, out: &'a mut [u8]) -> Result<&'a mut [u8], Malformed> {
        put(&self.raw(), out, "header")
    }

    /// Encodes a frame without padding: the header and the argument after it.
    #[must_use]
    pub fn with_argument(&self, argument: &[u8]) -> Vec<u8> {
        [self.raw().as_bytes(), argument].concat()
    }

    fn raw(&self) -> raw::Header {
        raw::Header {
            destination: self.destination.0,
            source: self.source.0,
            ethertype: ETHERTYPE.into(),
            version_flags: self.version << 4 | self.flags.0 & 0x0f,
            error: self.error,
            shelf: self.address.shelf.0.into(),
            slot: self.address.slot.0,
            command: self.command.into(),
            tag: self.tag.into(),
        }
    }

    /// Builds the header of the answer to this request. `source` and `address` are the target's Ethernet and AoE
    /// addresses. Only the sender, the command and the tag are taken from the request.
    #[must_use]
    pub fn answer(&self, source: Mac, address: Address) -> Self {
        Self {
            destination: self.source,
            source,
            version: VERSION,
            flags: Flags::RESPONSE,
            error: 0,
            address,
            command: self.command,
            tag: self.tag,
        }
    }

    /// Turns the answer into a refusal.
    #[must_use]
    pub fn refused(self, code: Code) -> Self {
        Self { flags: self.flags.with(Flags::ERROR), error: code as u8, ..self }
    }
}
