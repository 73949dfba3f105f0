//! aoe-flush --dead: makes the driver fail devices whose targets are dead, although the devices are in use.
//!
//! The driver fails a device when a frame to it has not been answered for `aoe_deadsecs`. It checks this parameter,
//! which applies to all devices, whenever it sends a frame again. So the program lowers the parameter to one second for
//! a moment. Then the driver fails the dead target's device, but also any other device whose target does not answer at
//! that moment. So the program checks before and during this time that all other targets answer.

use std::ffi::OsStr;
use std::fs::OpenOptions;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use aoe_driver::paths;
use aoe_driver::sysfs::{self, Device, Load};
use nines_cli::{Exit, log};
use nines_proto::aoe::config::{self, Action};
use nines_proto::aoe::{Address, Command as Ask, Flags, SECTOR};
use nines_proto::mac::Mac;
use nines_sys::blk::{Aligned, PAGE};
use nix::fcntl::OFlag;
use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;
use nix::sys::signal::{SigmaskHow, Signal, pthread_sigmask};

use crate::deadsecs;
use crate::exchange::{self, Port, Question, USER_TAG};
use crate::signals::{Signals, end_by};

/// A target that has not answered for this long is dead.
const DEAD_TIMEOUT: Duration = Duration::from_millis(700);
/// If a target that was not named is silent for this long, the program aborts. With the lowered `aoe_deadsecs`, the
/// driver would fail that device after two seconds.
const ABORT_TIMEOUT: Duration = Duration::from_millis(1000);
/// `aoe_deadsecs` is lowered only if every other busy device has completed a request within this time.
const STALL_THRESHOLD: Duration = Duration::from_millis(300);
/// The interval between two queries to all targets.
const QUERY_INTERVAL: Duration = Duration::from_millis(100);
/// The interval between two reads of the devices' state in sysfs.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A device that was not named, and so must not fail while `aoe_deadsecs` is lowered.
#[derive(Debug)]
struct OtherDevice {
    name: String,
    address: Address,
    /// When its target last answered a query.
    answered: Option<Instant>,
    /// The device's request counters, and the time since which no request has completed. `None`: the device is idle.
    stuck: Option<(Load, Instant)>,
}

impl OtherDevice {
    fn new(name: String, address: Address) -> Self {
        Self { name, address, answered: None, stuck: None }
    }

    fn update_load(&mut self, load: Load, now: Instant) {
        self.stuck = match self.stuck {
            _ if load.under_way == 0 => None,
            Some((before, since)) if before.ended == load.ended => Some((before, since)),
            _ => Some((load, now)),
        };
    }

    /// Whether the target has answered a query, and its device has not been stalled for `STALL_THRESHOLD`.
    fn is_healthy(&self, now: Instant) -> bool {
        let late = |since: Instant| now.saturating_duration_since(since) >= STALL_THRESHOLD;
        self.answered.is_some() && !self.stuck.is_some_and(|(_, since)| late(since))
    }

    /// Describes why the driver might fail this device too, if it might. `start` is the time of the first query.
    fn trouble(&self, start: Instant, now: Instant) -> Option<String> {
        let name = &self.name;
        let silent = now.saturating_duration_since(self.answered.unwrap_or(start));
        let stuck = self.stuck.map(|(_, since)| now.saturating_duration_since(since)).unwrap_or_default();
        if silent >= ABORT_TIMEOUT {
            Some(format!("{name}: does not answer either: name it as well if it is dead, or wait until it answers"))
        } else if stuck >= ABORT_TIMEOUT {
            Some(format!("{name}: has requests that hang, so the aoe driver would fail this device too"))
        } else {
            None
        }
    }
}

/// How a run has ended.
enum End {
    Done,
    /// The devices were not failed. Contains the reason.
    No(String),
    Interrupted(Signal),
}

/// One attempt to fail some devices.
struct Run {
    ports: Vec<Port>,
    /// The name and the address of each device that is to be failed.
    dead: Vec<(String, Address)>,
    others: Vec<OtherDevice>,
    signals: Signals,
    /// The argument of the config query that checks whether a target answers.
    query: Vec<u8>,
    /// When the targets were last queried.
    asked: Option<Instant>,
    start: Instant,
}

/// Makes the driver fail the devices `names`. `known` has all devices of the driver.
///
/// # Errors
/// The process has no CAP_NET_RAW, there is no driver, or the parameter cannot be written.
pub fn fail(names: &[String], known: &[Device], timeout: Duration) -> anyhow::Result<Exit> {
    let names: Vec<&String> = names.iter().filter(|name| sysfs::is_up(name)).collect();
    if names.is_empty() {
        // All of these devices are down already.
        return Ok(Exit::Ok);
    }
    let signals = Signals::hold()?;
    // Block Ctrl-Z, because `aoe_deadsecs` would stay low while the process is stopped.
    let _ = pthread_sigmask(SigmaskHow::SIG_BLOCK, Some(&[Signal::SIGTSTP].into_iter().collect()), None);

    let mut dead = Vec::new();
    for name in &names {
        let address = address_of(name)?;
        dead.push(((*name).clone(), address));
    }
    let mut others = Vec::new();
    for device in known.iter().filter(|device| !names.contains(&&device.name) && sysfs::is_up(&device.name)) {
        others.push(OtherDevice::new(device.name.clone(), address_of(&device.name)?));
    }
    let ports = ports(known)?;
    let query = config::query(Action::Read, b"")?;
    let mut run = Run { ports, dead, others, signals, query, asked: None, start: Instant::now() };

    // The driver fails a device only if a request is unanswered, so start a read on each idle device.
    for (name, _) in &run.dead {
        if sysfs::load(name).under_way == 0 {
            start_read(name)?;
        }
    }
    let deadline = run.start + timeout;
    let end = run.fail(deadline)?;
    match end {
        End::Done => Ok(Exit::Ok),
        End::No(why) => {
            log(format_args!("{why}"));
            Ok(Exit::No)
        }
        End::Interrupted(signal) => {
            end_by(signal);
            Ok(Exit::Code(u8::try_from(128 + signal as i32).unwrap_or(1)))
        }
    }
}

fn address_of(name: &str) -> anyhow::Result<Address> {
    sysfs::address(name).ok_or_else(|| anyhow::anyhow!("{name}: not an AoE device name such as e0.1"))
}

/// Opens the interfaces that the driver uses for its devices, or all interfaces if it names none.
fn ports(known: &[Device]) -> anyhow::Result<Vec<Port>> {
    let mut names: Vec<String> = Vec::new();
    for netif in known.iter().filter_map(|device| device.netif.as_deref()).flat_map(|list| list.split(',')) {
        if netif != "none" && !names.iter().any(|name| name == netif) {
            names.push(netif.to_owned());
        }
    }
    if names.is_empty() {
        for found in getifaddrs().map_err(|error| anyhow::anyhow!("interfaces: {}", error.desc()))? {
            let usable = found.flags.contains(InterfaceFlags::IFF_UP | InterfaceFlags::IFF_BROADCAST);
            if usable && !names.contains(&found.interface_name) {
                names.push(found.interface_name);
            }
        }
    }
    let mut ports = Vec::new();
    for name in &names {
        match Port::open(name) {
            Ok(port) => ports.push(port),
            // Continue without this interface. Targets that are reachable only through it will appear silent.
            Err(error) => log(format_args!("{error:#}")),
        }
    }
    anyhow::ensure!(!ports.is_empty(), "{}: cannot open any of these NICs to look for the target", names.join(" "));
    Ok(ports)
}

/// The argument with which the program calls itself to read one device, see [`start_read`].
pub const READ: &str = "--read-one";

/// Starts a read of the device in a child process, because the read blocks until the driver fails the device. The child
/// runs this program and not dd(1), because some versions of dd cannot bypass the page cache.
fn start_read(name: &str) -> anyhow::Result<()> {
    let mut read = Command::new("/proc/self/exe");
    read.arg(READ).arg(paths::etherd().join(name));
    read.process_group(0).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    nines_sys::proc::unblock_signals(&mut read)
        .spawn()
        .map_err(|error| anyhow::anyhow!("{name}: cannot start /proc/self/exe to read this device: {error}"))?;
    Ok(())
}

/// Reads one sector of a device, so that the driver has a request in flight. The data is not used.
#[must_use]
pub fn read_one(node: &OsStr) -> Exit {
    let device = OpenOptions::new().read(true).custom_flags(OFlag::O_DIRECT.bits()).open(node);
    let mut buffer = Aligned::new(0, PAGE);
    match device.and_then(|device| device.read_at(&mut buffer[..SECTOR], 0)) {
        Ok(_) => Exit::Ok,
        Err(_) => Exit::No,
    }
}

impl Run {
    fn fail(&mut self, deadline: Instant) -> anyhow::Result<End> {
        // Wait until the named targets are certainly dead and all others are healthy. The lock on the driver's
        // parameter is taken only after that, so another run of this program may change the parameter in the meantime.
        loop {
            if let Some(end) = self.check_targets()? {
                return Ok(end);
            }
            let now = Instant::now();
            if self.others.iter().all(|other| other.is_healthy(now)) && self.start.elapsed() >= DEAD_TIMEOUT {
                break;
            }
        }

        let mut signal = None;
        let note = deadsecs::lock_by(deadline, || {
            signal = self.signals.wait(POLL_INTERVAL);
            signal.is_some()
        })?;
        let Some(note) = note else { return Ok(signal.map_or(End::Done, End::Interrupted)) };
        // In the meantime a target may have come back, or another run may have failed the devices.
        if let Some(end) = self.check_targets()? {
            return Ok(end);
        }
        if self.is_done() {
            return Ok(End::Done);
        }

        let lowered = note.lower()?;
        let end = loop {
            if self.is_done() {
                break End::Done;
            }
            if let Some(end) = self.check_targets()? {
                break end;
            }
            if Instant::now() >= deadline {
                let left = self.dead.iter().find(|(name, _)| sysfs::is_up(name)).map(|(name, _)| name.as_str());
                break End::No(format!(
                    "{}: timed out: the aoe driver has not marked this device as down yet",
                    left.unwrap_or_default()
                ));
            }
        };
        lowered.put_back()?;
        Ok(end)
    }

    fn is_done(&self) -> bool {
        self.dead.iter().all(|(name, _)| !sysfs::is_up(name))
    }

    /// Queries all targets when it is time, and receives their answers. Returns a reason to stop, if there is one.
    fn check_targets(&mut self) -> anyhow::Result<Option<End>> {
        let now = Instant::now();
        let tag = USER_TAG | std::process::id();
        if self.asked.is_none_or(|asked| now >= asked + QUERY_INTERVAL) {
            self.asked = Some(now);
            let addresses: Vec<Address> = self.dead.iter().map(|(_, address)| *address).collect();
            for address in addresses.into_iter().chain(self.others.iter().map(|other| other.address)) {
                let question =
                    Question { to: Mac::BROADCAST, address, command: Ask::Config, tag, argument: &self.query };
                for port in &self.ports {
                    // Ignore a send error: the target then appears silent, which is handled below.
                    let _ = port.send(&question);
                }
            }
        }

        while let Some(answer) = exchange::wait(&self.ports, now + POLL_INTERVAL)? {
            let header = &answer.header;
            if header.tag != tag || header.command != Ask::Config || !header.flags.has(Flags::RESPONSE) {
                continue;
            }
            if let Some((name, _)) = self.dead.iter().find(|(_, address)| *address == header.address) {
                let netif = &self.ports[answer.port].name;
                let mac = header.source;
                return Ok(Some(End::No(format!("{name}: {mac} on {netif} answers: it is not dead"))));
            }
            for other in self.others.iter_mut().filter(|other| other.address == header.address) {
                other.answered = Some(Instant::now());
            }
        }

        for other in &mut self.others {
            other.update_load(sysfs::load(&other.name), Instant::now());
        }
        if let Some(signal) = self.signals.take() {
            return Ok(Some(End::Interrupted(signal)));
        }
        let now = Instant::now();
        Ok(self.others.iter().find_map(|other| other.trouble(self.start, now)).map(End::No))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn other(start: Instant) -> OtherDevice {
        let mut other = OtherDevice::new("e1.1".into(), sysfs::address("e1.1").unwrap());
        other.answered = Some(start);
        other
    }

    #[test]
    fn another_target_may_not_be_silent_for_a_second() {
        let start = Instant::now();
        let ms = |ms| start + Duration::from_millis(ms);
        let mut quiet = other(start);
        assert_eq!(quiet.trouble(start, ms(999)), None);
        assert!(quiet.trouble(start, ms(1000)).unwrap().starts_with("e1.1: does not answer either"));
        quiet.answered = Some(ms(900));
        assert_eq!(quiet.trouble(start, ms(1800)), None);
        quiet.answered = None;
        assert!(quiet.trouble(start, ms(1000)).is_some());
    }

    #[test]
    fn another_target_must_finish_requests_although_it_answers() {
        let start = Instant::now();
        let ms = |ms| start + Duration::from_millis(ms);
        let mut busy = other(start);
        busy.update_load(Load { under_way: 3, ended: 10 }, ms(0));
        busy.update_load(Load { under_way: 2, ended: 11 }, ms(800));
        busy.answered = Some(ms(1700));
        assert!(busy.is_healthy(ms(1099)) && !busy.is_healthy(ms(1100)));
        assert_eq!(busy.trouble(start, ms(1700)), None);
        busy.update_load(Load { under_way: 9, ended: 11 }, ms(1750));
        assert!(busy.trouble(start, ms(1800)).unwrap().contains("requests that hang"));
        busy.update_load(Load { under_way: 0, ended: 20 }, ms(1801));
        assert_eq!(busy.trouble(start, ms(1900)), None);
    }
}
