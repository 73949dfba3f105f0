//! Classic BPF filters, with which the kernel selects the frames for the two packet sockets of an interface.
//!
//! A jump such as `IfEqual(value, yes, no)` skips `yes` instructions if the test is true, and `no` otherwise.

use nines_proto::aoe::{Address, ETHERTYPE, Flags, Shelf, Slot};
use nines_sys::packet::{Instruction, OTHER_HOST};

// The offsets of the header's fields in an AoE frame.
const ETHERTYPE_AT: u32 = 12;
const FLAGS_AT: u32 = 14;
const SHELF_AT: u32 = 16;
const SLOT_AT: u32 = 18;
const COMMAND_AT: u32 = 19;
const TAG_AT: u32 = 20;
/// The number of the AoE command for config messages.
const CONFIG_COMMAND: u32 = 1;

/// The filter of the probe socket, which detects address conflicts. It accepts all config messages, and answers whose
/// tag has bit 31 set. Such answers are for user programs, and Linux's driver ignores them.
pub(super) const PROBE_FILTER: [Instruction; 10] = [
    Instruction::LoadPacketType,
    Instruction::IfEqual(OTHER_HOST, 7, 0),
    Instruction::Load8(COMMAND_AT),
    Instruction::IfEqual(CONFIG_COMMAND, 4, 0),
    Instruction::Load8(FLAGS_AT),
    Instruction::IfAnyBit(Flags::RESPONSE.0 as u32, 0, 3),
    Instruction::Load8(TAG_AT),
    Instruction::IfAnyBit(0x80, 0, 1),
    Instruction::Accept,
    Instruction::Refuse,
];

/// Accepts AoE requests. Refuses answers, and the frames for other hosts that arrive in promiscuous mode. If the
/// process has only one target, the filter also checks the AoE address. With a table of exports, [`crate::serve`]
/// checks the address, because a filter would be slower.
pub(super) fn filter(only: Option<Address>) -> Vec<Instruction> {
    use Instruction::{Accept, IfAnyBit, IfEqual, Load8, Load16, LoadPacketType, Refuse};
    let Some(Address { shelf, slot }) = only else {
        return vec![
            LoadPacketType,
            IfEqual(OTHER_HOST, 5, 0),
            Load16(ETHERTYPE_AT),
            IfEqual(u32::from(ETHERTYPE), 0, 3),
            Load8(FLAGS_AT),
            IfAnyBit(u32::from(Flags::RESPONSE.0), 1, 0),
            Accept,
            Refuse,
        ];
    };
    vec![
        LoadPacketType,
        IfEqual(OTHER_HOST, 11, 0),
        Load16(ETHERTYPE_AT),
        IfEqual(u32::from(ETHERTYPE), 0, 9),
        Load8(FLAGS_AT),
        IfAnyBit(u32::from(Flags::RESPONSE.0), 7, 0),
        Load16(SHELF_AT),
        IfEqual(u32::from(shelf.0), 1, 0),
        IfEqual(u32::from(Shelf::ALL.0), 0, 4),
        Load8(SLOT_AT),
        IfEqual(u32::from(slot.0), 1, 0),
        IfEqual(u32::from(Slot::ALL.0), 0, 1),
        Accept,
        Refuse,
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a program as the kernel's BPF machine does. It ends because all jumps go forward.
    fn accepts(program: &[Instruction], frame: &[u8], packet_type: u32) -> bool {
        let mut at = 0;
        let mut value = 0;
        loop {
            let instruction = program[at];
            at += 1;
            let jump = |truth: bool, yes: u8, no: u8| usize::from(if truth { yes } else { no });
            match instruction {
                Instruction::Load8(offset) => value = u32::from(frame[offset as usize]),
                Instruction::Load16(offset) => {
                    let offset = offset as usize;
                    value = u32::from(u16::from_be_bytes([frame[offset], frame[offset + 1]]));
                }
                Instruction::LoadPacketType => value = packet_type,
                Instruction::IfEqual(wanted, yes, no) => at += jump(value == wanted, yes, no),
                Instruction::IfAnyBit(bits, yes, no) => at += jump(value & bits != 0, yes, no),
                Instruction::Accept => return true,
                Instruction::Refuse => return false,
            }
        }
    }

    #[test]
    fn only_messages_about_addresses_are_accepted_from_other_targets() {
        let frame = |flags: u8, command: u8, tag: u8| {
            let mut frame = vec![0; 60];
            frame[14] = flags;
            frame[19] = command;
            frame[20] = tag;
            frame
        };
        for (flags, command, tag, wanted) in [
            (0x18, 1, 0, true),
            (0x10, 1, 0x80, true),
            (0x18, 0, 0x80, true),
            (0x18, 0, 0x7f, false),
            (0x10, 0, 0x80, false),
            (0x10, 0, 0, false),
        ] {
            assert_eq!(accepts(&PROBE_FILTER, &frame(flags, command, tag), 0), wanted, "{flags:x} {command} {tag:x}");
            assert!(!accepts(&PROBE_FILTER, &frame(flags, command, tag), OTHER_HOST));
        }
    }

    #[test]
    fn the_filter_accepts_requests_for_this_target_and_for_wildcards() {
        let ours = Address { shelf: Shelf(0x0102), slot: Slot(3) };
        let frame = |ethertype: u16, flags: u8, shelf: u16, slot: u8| {
            let mut frame = vec![0; 60];
            frame[12..14].copy_from_slice(&ethertype.to_be_bytes());
            frame[14] = flags;
            frame[16..18].copy_from_slice(&shelf.to_be_bytes());
            frame[18] = slot;
            frame
        };
        let program = filter(Some(ours));
        let many = filter(None);
        for (shelf, slot) in [(0x0102, 3), (0xffff, 3), (0x0102, 0xff), (0xffff, 0xff)] {
            assert!(accepts(&program, &frame(0x88a2, 0x10, shelf, slot), 0));
            assert!(accepts(&program, &frame(0x88a2, 0x10, shelf, slot), 1), "by broadcast");
            for program in [&program, &many] {
                assert!(!accepts(program, &frame(0x88a2, 0x10, shelf, slot), OTHER_HOST));
                assert!(!accepts(program, &frame(0x88a2, 0x18, shelf, slot), 0), "an answer");
                assert!(!accepts(program, &frame(0x0800, 0x10, shelf, slot), 0));
            }
        }
        for (shelf, slot) in [(0x0103, 3), (0x0102, 4), (0xffff, 4), (0x0103, 0xff), (0x0201, 3)] {
            assert!(!accepts(&program, &frame(0x88a2, 0x10, shelf, slot), 0));
            assert!(accepts(&many, &frame(0x88a2, 0x10, shelf, slot), 0), "checked later");
        }
    }
}
