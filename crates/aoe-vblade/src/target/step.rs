//! The decision of a target about a frame, and the answer that waits for the disk.

use nines_proto::aoe::ata::{self, Registers, op, status};
use nines_proto::aoe::trim::Ranges;
use nines_proto::aoe::{Header, pad};
use nines_proto::mac::Mac;

use super::{encode_ata, written};
use crate::ata::{Extent, Failure};

/// Why a frame gets no answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Ignored {
    /// The frame is not a complete AoE frame, or has a multicast source address.
    Malformed,
    /// The frame is an answer, or is addressed to another target.
    NotOurs,
    /// The sender is not on the mask list.
    Masked,
    /// The sender is a denied host.
    Denied,
    /// The string of a config test does not match. The protocol forbids an answer then.
    TestFailed,
    /// The answer is too long for the interface, whose MTU has been lowered.
    TooLong,
}

/// What the caller must do for a frame.
#[derive(Debug)]
pub enum Step<'f> {
    /// Nothing to send.
    Ignore(Ignored),
    /// Send the answer that is in the buffer; this is its length.
    Answer(usize),
    /// Read the extent into [`Pending::data`], then [`Pending::finish`].
    Read(Extent, Pending),
    /// Write these bytes durably, then [`Pending::finish`].
    Write(Extent, &'f [u8], Pending),
    /// Flush the disk, then call [`Pending::finish`].
    Flush(Pending),
    /// Discard these sectors durably, then [`Pending::finish`]. The ranges are on the disk, and may overlap and be in
    /// any order.
    Trim(Ranges<'f>, Pending),
}

/// An answer that waits for the disk.
#[derive(Debug, Clone, Copy)]
pub struct Pending {
    pub(super) header: Header,
    pub(super) registers: Registers,
    /// How many bytes of data follow the registers in a successful answer.
    pub(super) data: usize,
}

impl Pending {
    /// The place in the answer buffer for the data of a read.
    #[must_use]
    pub fn data<'a>(&self, answer: &'a mut [u8]) -> &'a mut [u8] {
        &mut answer[ata::DATA..ata::DATA + self.data]
    }

    /// The host that has sent the request.
    #[must_use]
    pub fn client(&self) -> Mac {
        self.header.destination
    }

    /// The request's count register.
    #[must_use]
    pub fn count(&self) -> u8 {
        self.registers.count
    }

    /// Completes the answer with the disk's result, and returns its length.
    ///
    /// # Panics
    /// `answer` is shorter than [`ANSWER`](super::ANSWER) bytes.
    #[must_use]
    pub fn finish(self, result: Result<(), Failure>, answer: &mut [u8]) -> usize {
        // aoeping expects a sector of data even in an answer that refuses a SMART command.
        let smart = self.registers.command_status == op::SMART;
        let data = if result.is_ok() || smart { self.data } else { 0 };
        let registers = match result {
            Ok(()) => Registers { feature_error: 0, count: 0, command_status: status::READY, ..self.registers },
            Err(Failure { status, error }) => {
                Registers { feature_error: error, command_status: status, ..self.registers }
            }
        };
        written(encode_ata(&self.header, &registers, answer));
        pad(answer, ata::DATA + data)
    }
}
