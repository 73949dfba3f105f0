//! An assembler for classic BPF (Linux, `Documentation/networking/filter.rst`), with the text that `tc ... bytecode` reads.

use std::collections::BTreeMap;
use std::fmt;

// From linux/bpf_common.h.
pub const LOAD_WORD: u16 = 0x20;
pub const LOAD_HALF: u16 = 0x28;
pub const LOAD_BYTE: u16 = 0x30;
pub const LOAD_LENGTH: u16 = 0x80;
pub const AND: u16 = 0x54;
pub const JUMP: u16 = 0x05;
pub const IF_EQUAL: u16 = 0x15;
pub const IF_AT_LEAST: u16 = 0x35;
pub const RETURN: u16 = 0x06;

#[derive(Debug, Clone, Copy)]
pub struct Instruction {
    pub code: u16,
    /// How many instructions a comparison skips if it is true, and if it is false.
    pub skip_if_true: u8,
    pub skip_if_false: u8,
    pub value: u32,
}

/// A program in the making. A comparison can skip only 255 instructions, so each is followed by a jump, which has no limit.
pub struct Program<Label> {
    pub instructions: Vec<Instruction>,
    /// The jumps whose label is not placed yet. All jumps lead forwards.
    open: BTreeMap<Label, Vec<usize>>,
}

impl<Label: Copy + Ord> Program<Label> {
    pub fn new() -> Self {
        Self { instructions: Vec::new(), open: BTreeMap::new() }
    }

    pub fn add(&mut self, code: u16, value: u32) -> &mut Self {
        self.instructions.push(Instruction { code, skip_if_true: 0, skip_if_false: 0, value });
        self
    }

    pub fn jump(&mut self, to: Label) -> &mut Self {
        self.open.entry(to).or_default().push(self.instructions.len());
        self.add(JUMP, 0)
    }

    /// Jumps if the loaded value is `value`.
    pub fn when(&mut self, value: u32, to: Label) -> &mut Self {
        self.instructions.push(Instruction { code: IF_EQUAL, skip_if_true: 0, skip_if_false: 1, value });
        self.jump(to)
    }

    /// Jumps if the loaded value is not `value`.
    pub fn unless(&mut self, value: u32, to: Label) -> &mut Self {
        self.instructions.push(Instruction { code: IF_EQUAL, skip_if_true: 1, skip_if_false: 0, value });
        self.jump(to)
    }

    /// Jumps if the frame has fewer bytes.
    pub fn when_shorter(&mut self, bytes: u32, to: Label) -> &mut Self {
        self.add(LOAD_LENGTH, 0);
        self.instructions.push(Instruction { code: IF_AT_LEAST, skip_if_true: 1, skip_if_false: 0, value: bytes });
        self.jump(to)
    }

    /// Makes the earlier jumps to `label` lead here. Later ones lead to its next place.
    pub fn place(&mut self, label: Label) -> &mut Self {
        for jump in self.open.remove(&label).unwrap_or_default() {
            // The kernel refuses a jump past the end.
            self.instructions[jump].value = u32::try_from(self.instructions.len() - jump - 1).unwrap_or(u32::MAX);
        }
        self
    }
}

impl<Label> fmt::Display for Program<Label> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        assert!(self.open.is_empty(), "a jump has no label");
        write!(f, "{}", self.instructions.len())?;
        for Instruction { code, skip_if_true, skip_if_false, value } in &self.instructions {
            write!(f, ",{code} {skip_if_true} {skip_if_false} {value}")?;
        }
        Ok(())
    }
}
