//! The seal's filter as a program of extended BPF that passes every frame until a deadline (Linux,
//! `Documentation/bpf/standardization/instruction-set.rst`). Classic BPF can read neither a clock nor a variable.

use anyhow::{Context, bail};
use nines_sys::bpf::{Classifier, Instruction, Variable};
use nines_sys::tc::Direction;

use super::bpf::{self, AND, IF_AT_LEAST, IF_EQUAL, JUMP, LOAD_BYTE, LOAD_HALF, LOAD_LENGTH, LOAD_WORD, RETURN};
use super::{Host, NEXT_FILTER};

const MOVE_REGISTER: u8 = 0xbf;
const MOVE_32: u8 = 0xb4;
const READ_32: u8 = 0x61;
const READ_64: u8 = 0x79;
const CALL: u8 = 0x85;
const EXIT: u8 = 0x95;
const IF_AT_LEAST_REGISTER: u8 = 0x3d;
const IF_EQUAL_32: u8 = 0x16;
const IF_AT_LEAST_32: u8 = 0x36;
const IF_UNEQUAL_32: u8 = 0x56;
/// `BPF_FUNC_ktime_get_boot_ns`.
const READ_BOOT_TIME: i32 = 125;

/// The register for results, the first argument, and the register in which loads from a frame expect that frame.
const RESULT: u8 = 0;
const ARGUMENT: u8 = 1;
const FRAME: u8 = 6;

impl Host {
    /// Loads the filter. `deadline` is in nanoseconds of `CLOCK_BOOTTIME`.
    pub fn closing_filter(&self, direction: Direction, deadline: &Variable) -> anyhow::Result<Classifier> {
        let mut program = vec![
            Instruction::new(MOVE_REGISTER, FRAME, ARGUMENT, 0, 0),
            Instruction::new(CALL, 0, 0, 0, READ_BOOT_TIME),
        ];
        program.extend(deadline.load_address(ARGUMENT));
        program.push(Instruction::new(READ_64, ARGUMENT, ARGUMENT, 0, 0));
        program.push(Instruction::new(IF_AT_LEAST_REGISTER, RESULT, ARGUMENT, 2, 0));
        program.extend(finish(NEXT_FILTER));
        program.extend(translate(&self.filter(direction).instructions)?);
        Classifier::load(&program).context("the kernel does not load the filter")
    }
}

fn finish(verdict: u32) -> [Instruction; 2] {
    [Instruction::new(MOVE_32, RESULT, 0, 0, verdict.cast_signed()), Instruction::new(EXIT, 0, 0, 0, 0)]
}

/// Each classic instruction becomes one extended instruction, but a return becomes two.
fn translate(classic: &[bpf::Instruction]) -> anyhow::Result<Vec<Instruction>> {
    let mut program = Vec::new();
    for (at, instruction) in classic.iter().enumerate() {
        let bpf::Instruction { code, skip_if_true, skip_if_false, value } = *instruction;
        let distance = |count: usize| -> anyhow::Result<i16> {
            let skipped = classic.get(at + 1..at + 1 + count).context("a jump leads out of the filter")?;
            let returns = skipped.iter().filter(|instruction| instruction.code == RETURN).count();
            i16::try_from(count + returns).context("this host has too many addresses for a filter")
        };
        let with_value = |code: u8, offset: i16| Instruction::new(code, RESULT, 0, offset, value.cast_signed());
        match (code, skip_if_true, skip_if_false) {
            (LOAD_WORD | LOAD_HALF | LOAD_BYTE | AND, ..) => program.push(with_value(u8::try_from(code)?, 0)),
            // The length is the first field of `struct __sk_buff`.
            (LOAD_LENGTH, ..) => program.push(Instruction::new(READ_32, RESULT, FRAME, 0, 0)),
            (JUMP, ..) => program.push(Instruction::new(u8::try_from(code)?, 0, 0, distance(value as usize)?, 0)),
            (IF_EQUAL, skip, 0) => program.push(with_value(IF_EQUAL_32, distance(skip.into())?)),
            (IF_EQUAL, 0, skip) => program.push(with_value(IF_UNEQUAL_32, distance(skip.into())?)),
            (IF_AT_LEAST, skip, 0) => program.push(with_value(IF_AT_LEAST_32, distance(skip.into())?)),
            (RETURN, ..) => program.extend(finish(value)),
            _ => bail!("the filter has the unknown instruction {code:#x}"),
        }
    }
    Ok(program)
}
