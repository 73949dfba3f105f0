//! Receives frames through memory that the kernel shares with this process: a TPACKET_V2 receive ring (packet_mmap in
//! the kernel's documentation, `linux/if_packet.h`).
//!
//! Receiving a frame needs no system call. A frame is copied at once and its slot freed, because the kernel fills the
//! slots in order: a slot that stays in use would stop all frames after it.

use std::io;
use std::num::NonZeroUsize;
use std::os::fd::AsFd;
use std::ptr::NonNull;
use std::sync::atomic::{AtomicU32, Ordering};

use nix::sys::mman::{MapFlags, ProtFlags, mmap, munmap};

use super::{ETHERNET_HEADER, PacketSocket, set_option};

/// The kernel allocates the ring in blocks of this size. The blocks are larger if a frame does not fit.
const BLOCK: usize = 64 << 10;
/// The bytes before a frame in its slot: the kernel's header, a sockaddr_ll and padding.
const BEFORE: usize = 96;
/// Every slot begins at a multiple of this.
const ALIGNMENT: usize = 16;

/// The ring of slots, which the kernel fills in order.
#[derive(Debug)]
pub struct ReceiveRing {
    memory: NonNull<u8>,
    /// The size of the whole mapping, in bytes.
    mapped: NonZeroUsize,
    /// The size of a block, in bytes. A slot never crosses the end of a block.
    block: usize,
    /// The size of a slot, in bytes.
    slot: usize,
    /// The number of slots in a block.
    per_block: usize,
    /// The number of all slots.
    count: usize,
    /// The slot of the next frame.
    next: usize,
    has_overflowed: bool,
}

impl PacketSocket {
    /// Creates a ring with at least `slots` slots for frames of an interface with this MTU. From now on the kernel puts
    /// received frames there. Frames in the socket's queue are lost.
    ///
    /// # Errors
    /// There is not enough memory, or the socket already has a ring.
    pub fn share(&self, slots: usize, mtu: usize) -> io::Result<ReceiveRing> {
        let slot = (BEFORE + ETHERNET_HEADER + mtu).next_multiple_of(ALIGNMENT);
        let block = slot.next_power_of_two().max(BLOCK);
        let per_block = block / slot;
        let blocks = slots.max(1).div_ceil(per_block);
        let mapped = blocks.checked_mul(block).and_then(NonZeroUsize::new).ok_or(io::ErrorKind::OutOfMemory)?;
        let number = |value: usize| libc::c_uint::try_from(value).map_err(io::Error::other);
        let request = libc::tpacket_req {
            tp_block_size: number(block)?,
            tp_block_nr: number(blocks)?,
            tp_frame_size: number(slot)?,
            tp_frame_nr: number(blocks * per_block)?,
        };
        set_option(&self.socket, libc::SOL_PACKET, libc::PACKET_VERSION, libc::tpacket_versions::TPACKET_V2)?;
        set_option(&self.socket, libc::SOL_PACKET, libc::PACKET_RX_RING, request)?;
        let access = ProtFlags::PROT_READ | ProtFlags::PROT_WRITE;
        // SAFETY: a new mapping at an address of the kernel's choice touches no memory in use.
        let memory = match unsafe { mmap(None, mapped, access, MapFlags::MAP_SHARED, self.socket.as_fd(), 0) } {
            Ok(memory) => memory.cast(),
            Err(errno) => {
                self.unshare()?;
                return Err(errno.into());
            }
        };
        Ok(ReceiveRing {
            memory,
            mapped,
            block,
            slot,
            per_block,
            count: blocks * per_block,
            next: 0,
            has_overflowed: false,
        })
    }

    /// Removes the ring from the socket, so that frames go to the socket's queue again. Drop the `ReceiveRing` first.
    ///
    /// # Errors
    /// The ring is still mapped.
    pub fn unshare(&self) -> io::Result<()> {
        let none = libc::tpacket_req { tp_block_size: 0, tp_block_nr: 0, tp_frame_size: 0, tp_frame_nr: 0 };
        set_option(&self.socket, libc::SOL_PACKET, libc::PACKET_RX_RING, none)
    }
}

impl ReceiveRing {
    /// Whether the slots are large enough for an interface with this MTU.
    #[must_use]
    pub fn fits(&self, mtu: usize) -> bool {
        self.slot >= BEFORE + ETHERNET_HEADER + mtu
    }

    /// Whether the kernel has dropped a frame because no slot was free. The kernel reports this in the status of later
    /// frames, until [`PacketSocket::statistics`] is called.
    #[must_use]
    pub fn has_overflowed(&self) -> bool {
        self.has_overflowed
    }

    /// Copies the next frame to `into`, and frees its slot. Returns the frame's length on the wire. If that is more
    /// than the length of `into`, the frame was cut. Returns `None` if there is no frame.
    pub fn take(&mut self, into: &mut [u8]) -> Option<usize> {
        let block_index = self.next / self.per_block;
        let index_in_block = self.next % self.per_block;
        let offset = block_index * self.block + index_in_block * self.slot;
        // SAFETY: `next` is below `count`, so that the slot lies in the mapping.
        let slot = unsafe { self.memory.add(offset) };
        // SAFETY: a slot begins with the 32-bit status, aligned as slots are, which the kernel and
        // we only access as a whole; the mapping lives as long as `self`.
        let status = unsafe { AtomicU32::from_ptr(slot.as_ptr().cast()) };
        if status.load(Ordering::Acquire) & libc::TP_STATUS_USER == 0 {
            return None;
        }
        // SAFETY: the status says that the slot is ours, with the header the kernel has written
        // there; slots are larger than it and aligned for it.
        let header = unsafe { slot.cast::<libc::tpacket2_hdr>().read() };
        self.has_overflowed |= header.tp_status & libc::TP_STATUS_LOSING != 0;
        let length = (header.tp_snaplen as usize).min(into.len()).min(self.slot.saturating_sub(header.tp_mac.into()));
        // SAFETY: the kernel has put the frame at `tp_mac`, inside the slot.
        let frame = unsafe { slot.add(header.tp_mac.into()) };
        // SAFETY: this many bytes from there are within the slot, which is ours; `into` is at least as
        // long and memory of another owner.
        unsafe { std::ptr::copy_nonoverlapping(frame.as_ptr(), into.as_mut_ptr(), length) };
        status.store(libc::TP_STATUS_KERNEL, Ordering::Release);
        self.next = (self.next + 1) % self.count;
        // If the frame was cut to fit its slot, the returned length must show that, even if `into` has room.
        let whole = header.tp_len == header.tp_snaplen;
        Some(if whole { header.tp_len as usize } else { (header.tp_len as usize).max(into.len() + 1) })
    }
}

impl Drop for ReceiveRing {
    fn drop(&mut self) {
        // SAFETY: this is the mapping `share` made, and nothing borrows from it.
        let unmapped = unsafe { munmap(self.memory.cast(), self.mapped.get()) };
        debug_assert!(unmapped.is_ok(), "{unmapped:?}");
    }
}
