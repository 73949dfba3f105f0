//! bpf(2), as far as a filter of tc with one variable needs it (kernel `uapi/linux/bpf.h`).

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};

use nix::errno::Errno;

const MAP_CREATE: libc::c_long = 0;
const MAP_UPDATE_ELEM: libc::c_long = 2;
const PROG_LOAD: libc::c_long = 5;
const MAP_TYPE_ARRAY: u32 = 2;
const PROG_TYPE_SCHED_CLS: u32 = 3;

/// `struct bpf_insn`.
#[repr(C)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Instruction {
    code: u8,
    registers: u8,
    offset: i16,
    value: i32,
}

impl Instruction {
    #[must_use]
    pub const fn new(code: u8, destination: u8, source: u8, offset: i16, value: i32) -> Self {
        let registers =
            if cfg!(target_endian = "little") { (source << 4) | destination } else { (destination << 4) | source };
        Self { code, registers, offset, value }
    }
}

/// The beginnings of `union bpf_attr` for three commands. The kernel takes the rest as zeros.
#[repr(C)]
struct MapCreate {
    kind: u32,
    key_size: u32,
    value_size: u32,
    entries: u32,
}

#[repr(C)]
struct MapUpdate {
    map: RawFd,
    padding: u32,
    key: u64,
    value: u64,
}

#[repr(C)]
struct ProgramLoad {
    kind: u32,
    count: u32,
    instructions: u64,
    license: u64,
}

/// # Safety
/// `attributes` has the layout that `command` expects, and its addresses are those of what the kernel reads there.
unsafe fn bpf<T>(command: libc::c_long, attributes: &T) -> io::Result<libc::c_long> {
    // SAFETY: the kernel reads only the given size of `attributes`, and the caller vouches for its contents.
    let result = unsafe { libc::syscall(libc::SYS_bpf, command, std::ptr::from_ref(attributes), size_of::<T>()) };
    Ok(Errno::result(result)?)
}

/// # Safety
/// As [`bpf`], and `command` returns a new descriptor.
unsafe fn create<T>(command: libc::c_long, attributes: &T) -> io::Result<OwnedFd> {
    // SAFETY: the caller vouches for `attributes`.
    let number = unsafe { bpf(command, attributes) }?;
    let number = RawFd::try_from(number).map_err(io::Error::other)?;
    // SAFETY: the kernel has just made this descriptor, so nothing else owns it.
    Ok(unsafe { OwnedFd::from_raw_fd(number) })
}

fn address<T>(pointer: *const T) -> u64 {
    pointer.expose_provenance() as u64
}

/// A `u64` that filters read: a map with one entry. It is 0 at first, and lasts as long as any filter uses it.
#[derive(Debug)]
pub struct Variable(OwnedFd);

impl Variable {
    /// # Errors
    /// The kernel has no BPF, or the caller lacks the privilege.
    pub fn new() -> io::Result<Self> {
        let attributes = MapCreate { kind: MAP_TYPE_ARRAY, key_size: 4, value_size: 8, entries: 1 };
        // SAFETY: these attributes have no address, and the command returns a descriptor.
        unsafe { create(MAP_CREATE, &attributes) }.map(Self)
    }

    /// This neither waits nor allocates.
    ///
    /// # Errors
    /// A security module refuses it.
    pub fn set(&self, value: u64) -> io::Result<()> {
        let key = 0_u32;
        let attributes = MapUpdate {
            map: self.0.as_raw_fd(),
            padding: 0,
            key: address(&raw const key),
            value: address(&raw const value),
        };
        // SAFETY: `key` and `value` live here, and have the sizes with which the map was made.
        unsafe { bpf(MAP_UPDATE_ELEM, &attributes) }?;
        Ok(())
    }

    /// The two instructions that put the variable's address into `register`.
    #[must_use]
    pub fn load_address(&self, register: u8) -> [Instruction; 2] {
        const LOAD_WIDE: u8 = 0x18;
        const PSEUDO_MAP_VALUE: u8 = 2;
        [
            Instruction::new(LOAD_WIDE, register, PSEUDO_MAP_VALUE, 0, self.0.as_raw_fd()),
            Instruction::new(0, 0, 0, 0, 0),
        ]
    }
}

/// A program for a filter of tc, which the kernel has verified.
#[derive(Debug)]
pub struct Classifier(OwnedFd);

impl Classifier {
    /// # Errors
    /// The verifier refuses the program, or the caller lacks the privilege.
    pub fn load(instructions: &[Instruction]) -> io::Result<Self> {
        let attributes = ProgramLoad {
            kind: PROG_TYPE_SCHED_CLS,
            count: u32::try_from(instructions.len()).map_err(io::Error::other)?,
            instructions: address(instructions.as_ptr()),
            license: address(c"Apache-2.0".as_ptr()),
        };
        // SAFETY: `instructions` has `count` items, the license ends with a NUL, and the command returns a descriptor.
        unsafe { create(PROG_LOAD, &attributes) }.map(Self)
    }
}

impl AsFd for Classifier {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}
