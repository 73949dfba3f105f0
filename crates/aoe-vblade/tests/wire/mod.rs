//! Starts the program on a veth pair in a network namespace.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command as Process, Stdio};

use nix::sched::{CloneFlags, unshare};
use nix::unistd::geteuid;

pub fn ip(arguments: &str) {
    let status = Process::new("ip").args(arguments.split(' ')).status().expect("ip(8)");
    assert!(status.success(), "ip {arguments}");
}

/// Moves this thread and the processes it starts to a network namespace with the veth pair `target0` and `client0`.
/// Returns false if the test does not run as root.
pub fn cable(mtu: usize) -> bool {
    if !geteuid().is_root() {
        eprintln!("skipped: needs root");
        return false;
    }
    unshare(CloneFlags::CLONE_NEWNET).expect("a network namespace");
    ip("link add name target0 address 02:00:00:00:00:01 type veth peer name client0 address 02:00:00:00:00:02");
    for interface in ["target0", "client0"] {
        ip(&format!("link set {interface} mtu {mtu} up"));
    }
    true
}

/// Exports `disk` as e7.3 on `target0`. Returns the process and its first line.
pub fn spawn(arguments: &str, disk: &Path, stderr: Stdio) -> (Child, String) {
    let mut child = Process::new(env!("CARGO_BIN_EXE_aoe-vblade"))
        .args(arguments.split_whitespace())
        .args(["7", "3", "target0"])
        .arg(disk)
        .stdout(Stdio::piped())
        .stderr(stderr)
        .spawn()
        .unwrap();
    let mut line = String::new();
    // The target prints its first line when it is ready to receive frames.
    BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
    (child, line)
}
