//! An AoE request that a host or another target sends to targets, and the frame that carries it.

use super::{Address, Command, Header, MIN_FRAME};
use crate::mac::Mac;

/// A message that a target answers.
#[derive(Debug, Clone, Copy)]
pub struct Question<'a> {
    /// The Ethernet address of the receiver.
    pub to: Mac,
    /// The shelf and slot of the target.
    pub address: Address,
    /// The AoE command.
    pub command: Command,
    /// The tag, which the answer repeats.
    pub tag: u32,
    /// The bytes after the header.
    pub argument: &'a [u8],
}

impl Question<'_> {
    /// Builds the request's frame, with `source` as the sender. A short frame is padded to Ethernet's minimum.
    #[must_use]
    pub fn frame(&self, source: Mac) -> Vec<u8> {
        let header = Header::request(self.to, source, self.address, self.command, self.tag);
        let mut frame = header.with_argument(self.argument);
        frame.resize(frame.len().max(MIN_FRAME), 0);
        frame
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::aoe::{Flags, Shelf, Slot};

    #[test]
    fn a_short_question_is_padded_and_a_long_one_is_whole() {
        let source = Mac([2, 0, 0, 0, 0, 1]);
        let address = Address { shelf: Shelf(7), slot: Slot(3) };
        for length in [0, 35, 36, 37, 1024] {
            let argument = vec![0xee; length];
            let question = Question { to: Mac::BROADCAST, address, command: Command::Ata, tag: 5, argument: &argument };
            let frame = question.frame(source);
            let (header, rest) = Header::parse(&frame).unwrap();
            assert_eq!((header.destination, header.source, header.flags), (Mac::BROADCAST, source, Flags::default()));
            assert_eq!((header.address, header.command, header.tag), (address, Command::Ata, 5));
            assert_eq!(frame.len(), (Header::LENGTH + length).max(MIN_FRAME));
            assert_eq!(rest[..length], argument);
            assert!(rest[length..].iter().all(|byte| *byte == 0));
        }
    }
}
