//! Holds back the packets that a guest sends until its twin has the next checkpoint. So no client sees a state that a
//! failover would undo. The time between two checkpoints is an **epoch**.
//!
//! A filter on each of the guest's NICs sends them through an `ifb` device, whose queue is a `plug` (Linux,
//! `net/sched/sch_plug.c`). All that is in the kernel, so the packets stay held if this program is killed.

use std::os::fd::{AsRawFd, OwnedFd};
use std::time::Duration;
use std::{fs, io};

use anyhow::Context;
use nix::net::if_::if_nametoindex;
use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket};
use xen_host::blkfront::frontend::BACK_ENDS;
use xen_host::program::Program;

const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);

/// A classic BPF program that chooses the frames to hold: all but the questions and answers of ARP and of IPv6's neighbour
/// discovery. Linux waits only 3 seconds for those, and then fails new connections with "No route to host". An announcement is
/// held, because it would draw clients from another machine to a guest that cannot answer them.
const HOLD_FILTER: [&str; 16] = [
    "40 0 0 12",        // Load the Ethernet type.
    "21 0 4 2054",      // If it is ARP,
    "32 0 0 28",        // load the sender's address,
    "7 0 0 0",          // keep it,
    "32 0 0 38",        // and load the target's.
    "29 8 9 0",         // If they are equal, hold. Otherwise pass.
    "21 0 7 34525",     // What is not IPv6 is held.
    "48 0 0 20",        // Load its next header.
    "21 0 5 58",        // What is not ICMPv6 is held.
    "48 0 0 54",        // Load its type.
    "21 4 0 135",       // A neighbour solicitation passes.
    "21 0 2 136",       // Of an advertisement,
    "48 0 0 0",         // load the Ethernet destination.
    "69 0 1 1",         // If that is a group, hold. Otherwise pass.
    "6 0 0 4294967295", // Hold.
    "6 0 0 0",          // Pass.
];

/// `TCQ_PLUG_*` in Linux's `pkt_sched.h`.
#[derive(Clone, Copy)]
enum PlugCommand {
    EndEpoch = 0,
    ReleaseEpoch = 1,
    ReleaseAll = 2,
}

/// The queue of one guest.
#[derive(Debug)]
pub struct Plug {
    /// The domain's id.
    id: u32,
    /// The interface index of the `ifb` device.
    index: u32,
    netlink: OwnedFd,
}

impl Plug {
    /// Makes the queue for the domain with this id. No packet enters it yet.
    pub fn make(id: u32) -> anyhow::Result<Self> {
        run("ip", &format!("link add {} up type ifb", device(id)))?;
        run("tc", &format!("qdisc add dev {} root plug limit 16m", device(id)))?;
        for nic in nics(id)? {
            run("tc", &format!("qdisc replace dev {nic} ingress"))?;
        }
        Self::open(id).context(device(id))
    }

    fn open(id: u32) -> io::Result<Self> {
        let netlink =
            socket(AddressFamily::Netlink, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::NetlinkRoute)?;
        Ok(Self { id, index: if_nametoindex(&*device(id))?, netlink })
    }

    /// Begins to send the guest's packets through the queue.
    pub fn hold(&self) -> anyhow::Result<()> {
        let program = format!("{},{}", HOLD_FILTER.len(), HOLD_FILTER.join(","));
        let queue = device(self.id);
        for nic in nics(self.id)? {
            let filter = ["filter", "add", "dev", &nic, "ingress", "pref", "1", "bpf", "bytecode", &program];
            let action = ["action", "mirred", "egress", "redirect", "dev", &queue];
            Program::named("tc").run(&[&filter[..], &action].concat(), COMMAND_TIMEOUT, None)?;
        }
        Ok(())
    }

    /// Later packets belong to the next epoch. The epoch before this one must have been released.
    pub fn end_epoch(&self) -> io::Result<()> {
        self.send_command(PlugCommand::EndEpoch)
    }

    /// Lets the packets of the ended epoch leave.
    pub fn release_epoch(&self) -> io::Result<()> {
        self.send_command(PlugCommand::ReleaseEpoch)
    }

    /// Sends the netlink message of `tc qdisc change`, because starting tc for each epoch takes too long.
    fn send_command(&self, command: PlugCommand) -> io::Result<()> {
        const NEW_QDISC: u32 = 36;
        const REQUEST_AND_ACKNOWLEDGE: u32 = 5;
        const ROOT: u32 = u32::MAX;
        // `struct nlmsghdr`: length, type and flags, sequence number, port.
        let header = [60, NEW_QDISC | REQUEST_AND_ACKNOWLEDGE << 16, 0, 0];
        // `struct tcmsg`: family, interface, handle, parent, info.
        let qdisc = [0, self.index, 0, ROOT, 0];
        // Each attribute begins with its length and its type: TCA_KIND, then TCA_OPTIONS.
        let attributes = [9 | 1 << 16, u32::from_le_bytes(*b"plug"), 0, 12 | 2 << 16, command as u32, 0];
        let message: Vec<u8> = header.into_iter().chain(qdisc).chain(attributes).flat_map(u32::to_le_bytes).collect();
        send(self.netlink.as_raw_fd(), &message, MsgFlags::empty())?;

        // The answer is a header of four words, and then the negative error number.
        let mut answer = [[0; 4]; 5];
        recv(self.netlink.as_raw_fd(), answer.as_flattened_mut(), MsgFlags::empty())?;
        match i32::from_le_bytes(answer[4]) {
            0 => Ok(()),
            error => Err(io::Error::from_raw_os_error(error.saturating_neg())),
        }
    }
}

/// Releases all packets of the domain with this id, and holds no more. Works however far `make` and `hold` came.
pub fn release_all(id: u32) -> anyhow::Result<()> {
    if if_nametoindex(&*device(id)).is_err() {
        return Ok(());
    }
    // This fails if the queue was never made.
    let _ = Plug::open(id)?.send_command(PlugCommand::ReleaseAll);
    for nic in nics(id)? {
        let filters = Program::named("tc").ask(&["filter", "show", "dev", &nic, "ingress"], COMMAND_TIMEOUT)?;
        if filters.contains(&device(id)) {
            run("tc", &format!("filter del dev {nic} ingress pref 1"))?;
        }
    }
    run("ip", &format!("link del {}", device(id)))
}

/// The name of the `ifb` device for the domain with this id.
fn device(id: u32) -> String {
    format!("standby{id}")
}

/// This host's names for the guest's NICs.
pub fn nics(id: u32) -> io::Result<Vec<String>> {
    let is_own = |entry: &fs::DirEntry| entry.file_name().to_string_lossy().starts_with(&format!("vif-{id}-"));
    let folders = fs::read_dir(BACK_ENDS)?.flatten().filter(is_own).flat_map(|it| fs::read_dir(it.path().join("net")));
    Ok(folders.flatten().flatten().map(|nic| nic.file_name().to_string_lossy().into_owned()).collect())
}

/// The kernel allows no blank in the name of a NIC, so `words` can be split at blanks.
fn run(program: &'static str, words: &str) -> anyhow::Result<()> {
    Program::named(program).run(&words.split(' ').collect::<Vec<_>>(), COMMAND_TIMEOUT, None).map(drop)
}
