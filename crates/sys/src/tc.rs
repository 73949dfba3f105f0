//! Attaches BPF filters to network interfaces, as `tc filter replace ... bpf direct-action` does. tc(8) itself takes such
//! a program only from an ELF file or a mounted bpffs (kernel `uapi/linux/rtnetlink.h`, `pkt_cls.h` and `pkt_sched.h`).

use std::fs::File;
use std::io::{self, Read, Write};
use std::ops::ControlFlow;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};

use socket2::{Domain, Socket, Type};

use crate::bpf::Classifier;

const NEW_QDISC: u16 = 36;
const NEW_FILTER: u16 = 44;
const DELETE_FILTER: u16 = 45;
const GET_FILTER: u16 = 46;
/// `NLM_F_REQUEST | NLM_F_ACK`, and `NLM_F_CREATE | NLM_F_REPLACE`.
const REQUEST: u16 = 0x5;
const CREATE_OR_REPLACE: u16 = 0x500;
/// `NLM_F_DUMP`.
const DUMP: u16 = 0x300;
const HEADER_LENGTH: usize = 16;
/// The kernel makes no part of a dump longer.
const MAX_DUMP_PART: usize = 32 << 10;

const CLSACT_HANDLE: u32 = 0xffff_0000;
const CLSACT_PARENT: u32 = 0xffff_fff1;
const ALL_PROTOCOLS: u16 = 3;

const KIND: u16 = 1;
const OPTIONS: u16 = 2;
const BPF_FD: u16 = 6;
const BPF_FLAGS: u16 = 8;
const BPF_GENERAL_FLAGS: u16 = 9;
const DIRECT_ACTION: u32 = 1;
const SKIP_HARDWARE: u32 = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    Out,
    In,
}

/// Where a filter is. The words are those of tc(8).
#[derive(Debug, Clone, Copy)]
pub struct Place {
    /// The index of the interface.
    pub interface: u32,
    pub direction: Direction,
    pub preference: u16,
    pub handle: u32,
}

impl Place {
    fn parent(self) -> u32 {
        match self.direction {
            Direction::In => 0xffff_fff2,
            Direction::Out => 0xffff_fff3,
        }
    }

    fn message(self) -> Vec<u8> {
        let info = (u32::from(self.preference) << 16) | u32::from(ALL_PROTOCOLS.to_be());
        [tcmsg(self.interface, self.handle, self.parent(), info), attribute(KIND, b"bpf\0")].concat()
    }
}

fn tcmsg(interface: u32, handle: u32, parent: u32, info: u32) -> Vec<u8> {
    [0, interface, handle, parent, info].map(u32::to_ne_bytes).concat()
}

fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let length = u16::try_from(4 + value.len()).expect("our attributes are short");
    let mut bytes = [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), value].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}

/// Adds the handles in one part of a dump to `handles`. Breaks at the end of the dump.
fn read_handles(mut part: &[u8], handles: &mut Vec<u32>) -> ControlFlow<()> {
    while let Some(&[a, b, c, d, kind_0, kind_1]) = part.first_chunk::<6>() {
        if u16::from_ne_bytes([kind_0, kind_1]) != NEW_FILTER {
            return ControlFlow::Break(());
        }
        // The handle is the third word of `struct tcmsg`.
        let handle = part.get(HEADER_LENGTH + 8..).and_then(<[u8]>::first_chunk::<4>);
        handles.extend(handle.copied().map(u32::from_ne_bytes));
        let length = (u32::from_ne_bytes([a, b, c, d]) as usize).max(HEADER_LENGTH);
        part = part.get(length.next_multiple_of(4)..).unwrap_or_default();
    }
    ControlFlow::Continue(())
}

/// A connection to the kernel's traffic control. Each call may wait for the kernel's lock of all interfaces.
#[derive(Debug)]
pub struct TrafficControl(File);

impl TrafficControl {
    /// # Errors
    /// As socket(2).
    pub fn open() -> io::Result<Self> {
        // The protocol 0 is `NETLINK_ROUTE`.
        let socket = Socket::new(Domain::from(libc::AF_NETLINK), Type::DGRAM, None)?;
        Ok(Self(File::from(OwnedFd::from(socket))))
    }

    /// Puts `program` at `place`. If a filter is there already, no frame passes between the two.
    ///
    /// # Errors
    /// The interface is gone, has the qdisc `ingress`, or has another kind of filter with this preference.
    pub fn replace(&mut self, place: Place, program: &Classifier) -> io::Result<()> {
        let qdisc = [tcmsg(place.interface, CLSACT_HANDLE, CLSACT_PARENT, 0), attribute(KIND, b"clsact\0")];
        self.request(NEW_QDISC, CREATE_OR_REPLACE, &qdisc.concat())?;
        let options = [
            attribute(BPF_FD, &program.as_fd().as_raw_fd().to_ne_bytes()),
            attribute(BPF_FLAGS, &DIRECT_ACTION.to_ne_bytes()),
            attribute(BPF_GENERAL_FLAGS, &SKIP_HARDWARE.to_ne_bytes()),
        ];
        self.request(NEW_FILTER, CREATE_OR_REPLACE, &[place.message(), attribute(OPTIONS, &options.concat())].concat())
    }

    /// Removes the BPF filter at `place`, if there is one.
    ///
    /// # Errors
    /// The caller lacks the privilege.
    pub fn remove(&mut self, place: Place) -> io::Result<()> {
        match self.request(DELETE_FILTER, 0, &place.message()) {
            // There is no such filter, no such interface, or no such qdisc.
            Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ENODEV | libc::EINVAL)) => Ok(()),
            result => result,
        }
    }

    /// Whether a filter with another handle has the preference of `place`. A missing interface or qdisc has none.
    ///
    /// # Errors
    /// The kernel lacks the memory to answer.
    pub fn has_other_filter(&mut self, place: Place) -> io::Result<bool> {
        let any_protocol = u32::from(place.preference) << 16;
        self.send(GET_FILTER, DUMP, &tcmsg(place.interface, 0, place.parent(), any_protocol))?;
        let mut handles = Vec::new();
        let mut part = vec![0; MAX_DUMP_PART];
        loop {
            let length = self.0.read(&mut part)?;
            if read_handles(&part[..length], &mut handles).is_break() {
                // The handle 0 stands for the preference itself.
                return Ok(handles.iter().any(|handle| ![0, place.handle].contains(handle)));
            }
        }
    }

    fn send(&mut self, kind: u16, flags: u16, body: &[u8]) -> io::Result<()> {
        let length = u32::try_from(HEADER_LENGTH + body.len()).map_err(io::Error::other)?;
        let flags = REQUEST | flags;
        let message = [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), &flags.to_ne_bytes(), &[0; 8], body].concat();
        self.0.write_all(&message)
    }

    fn request(&mut self, kind: u16, flags: u16, body: &[u8]) -> io::Result<()> {
        self.send(kind, flags, body)?;

        // The only answer is `NLMSG_ERROR`: a header, and 0 or a negative errno. The kernel drops the rest.
        let mut answer = [0; HEADER_LENGTH + 4];
        self.0.read_exact(&mut answer)?;
        let [.., a, b, c, d] = answer;
        match i32::from_ne_bytes([a, b, c, d]) {
            0 => Ok(()),
            negative => Err(io::Error::from_raw_os_error(negative.saturating_neg())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(kind: u16, body: &[u8]) -> Vec<u8> {
        let length = u32::try_from(HEADER_LENGTH + body.len()).unwrap();
        [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), &[0; 10], body].concat()
    }

    #[test]
    fn a_dump_gives_its_handles_and_ends_only_with_its_last_message() {
        const DONE: u16 = 3;
        let filter = |handle| message(NEW_FILTER, &[tcmsg(3, handle, 0, 0), attribute(KIND, b"bpf\0")].concat());
        let part = [filter(0), filter(7), filter(0x5ea1)].concat();
        let mut handles = Vec::new();
        assert!(read_handles(&part, &mut handles).is_continue());
        assert!(read_handles(&message(DONE, &[0; 4]), &mut handles).is_break());
        assert_eq!(handles, [0, 7, 0x5ea1]);
        for length in 0..part.len() {
            assert!(read_handles(&part[..length], &mut Vec::new()).is_continue());
        }
    }
}
