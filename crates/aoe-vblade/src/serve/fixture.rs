//! Test fixtures for the server: a server on an interface in its own network namespace, exports, and frames.

use std::fs;
use std::path::Path;
use std::process::Command as Process;

use nines_proto::aoe::ata::op;
use nines_proto::aoe::{Address, Command, Header, Shelf, Slot};
use nines_proto::mac::Mac;
use nines_testkit::conform::subject::Subject;
use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::SigSet;
use nix::unistd::geteuid;
use tempfile::TempDir;

use super::*;
use crate::args::{self, ExportOptions, Invocation, Source};

pub const ONE: Mac = Mac([2, 0, 0, 0, 0, 1]);
pub const TWO: Mac = Mac([2, 0, 0, 0, 0, 2]);

pub fn run(command: &str) {
    let mut words = command.split(' ');
    let status = Process::new(words.next().unwrap()).args(words).status().unwrap();
    assert!(status.success(), "{command}");
}

/// Returns a server with a table, whose threads have not been started, and a folder for its disks. `None`: the test does
/// not run as root.
pub fn server() -> Option<(Server, TempDir)> {
    if !geteuid().is_root() {
        eprintln!("skipped: needs root");
        return None;
    }
    unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS).unwrap();
    run("mount --make-rprivate /");
    run("ip link add name target0 type veth peer name client0");
    run("ip link set target0 up");
    run("ip link set client0 up");
    let signals = SignalFd::new(&SigSet::empty()).unwrap();
    let setup = Setup { engine: Some(Kind::Threads), table: Some("/nonexistent".into()), ..Setup::default() };
    Some((Server::new(setup, &signals).unwrap(), tempfile::tempdir().unwrap()))
}

/// A line of the table: an export of 64 sectors in a folder.
pub fn line(slot: u8, folder: &Path) -> ExportOptions {
    let path = folder.join(format!("disk{slot}"));
    fs::write(&path, [0; 64 * 512]).unwrap();
    let words = ["7", &slot.to_string(), "target0", path.to_str().unwrap()].map(Into::into);
    let Ok(Invocation::Serve(options)) = args::parse(words) else { panic!("a command line") };
    let Source::One(options) = options.exports else { panic!("one export") };
    options
}

/// A message for this slot. 0xff stands for all slots.
pub fn message(slot: u8, source: Mac, command: Command, argument: &[u8]) -> Vec<u8> {
    let address = Address { shelf: Shelf(7), slot: Slot(slot) };
    Header::request(Mac([2, 0, 0, 0, 0, 9]), source, address, command, 1).with_argument(argument)
}

/// The argument of an ATA message without data.
pub fn registers(code: u8, sector: u64, count: u8) -> Vec<u8> {
    Subject::registers(code, sector, count).with_data(&[])
}

pub fn read(source: Mac, sector: u64, count: u8) -> Vec<u8> {
    message(3, source, Command::Ata, &registers(op::READ_EXT, sector, count))
}

pub fn write(source: Mac, sector: u64, count: u8) -> Vec<u8> {
    let mut argument = registers(op::WRITE_EXT, sector, count);
    argument.resize(argument.len() + 512 * usize::from(count), 0xaa);
    message(3, source, Command::Ata, &argument)
}

/// Serves these lines of the table, as at the start of a process.
pub fn serve(server: &mut Server, lines: &[ExportOptions]) {
    lines.iter().for_each(|line| server.open(line).unwrap());
    server.claim().unwrap();
    server.serve().unwrap();
    assert!(lines.iter().all(|line| server.exports.at(line.address).is_some()));
}

/// Lets the server receive a frame, and returns where it is in the server's memory.
pub fn receive(server: &mut Server, bytes: &[u8]) -> FrameId {
    let frame = server.requests.frames.take().unwrap();
    server.requests.frames.bytes_mut(frame)[..bytes.len()].copy_from_slice(bytes);
    server.dispatch(0.into(), frame, bytes.len());
    frame
}

/// Runs the event loop until all addresses have been probed and all exports are served.
pub fn settle(server: &mut Server) {
    while !server.arrivals.is_empty() {
        assert!(server.wait().is_ok(), "it wakes up by itself");
        server.sweep();
    }
}
