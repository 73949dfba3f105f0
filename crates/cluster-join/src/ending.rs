//! Finds out whether the whole host shuts down when this daemon is told to end. The other nodes need to know: after a
//! mere restart of the daemon they wait for seconds before they fence the host, and after a shutdown for minutes.

use std::mem::size_of;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;
use std::{fs, thread};

use nines_sys::child;
use nix::libc::{RUN_LVL, utmpx};

use crate::net::Waker;

/// sysvinit writes the new runlevel into this file of /run before it ends the processes of the old one.
const UTMP: &str = "utmp";
/// This directory exists in /run if systemd is running.
const SYSTEMD: &str = "systemd/system";
/// During a shutdown, the daemon's systemd unit creates this file in /run before it stops the daemon. systemd is busy
/// then, and may not answer within [`SYSTEMCTL_TIMEOUT`].
const ANNOUNCED: &str = "cluster/going-down";
/// `node-drain --poweroff-cluster` creates this file in /run on each node.
const ALL_ANNOUNCED: &str = "cluster/all-going-down";
/// How long leaving the cluster, or handing the vote over, may take. sysvinit kills the remaining processes after three
/// seconds, while systemd waits for them.
const SYSVINIT_LEAVE_TIMEOUT: Duration = Duration::from_secs(2);
const SYSTEMD_LEAVE_TIMEOUT: Duration = Duration::from_secs(15);
/// How long `systemctl` may take to say whether the host shuts down. It is short, because the daemon must exit soon.
const SYSTEMCTL_TIMEOUT: Duration = Duration::from_millis(700);

/// The shutdown of this host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shutdown {
    /// How long the daemon may take to leave the cluster, or to hand its vote over.
    pub timeout: Duration,
    /// The other nodes shut down too.
    pub is_of_cluster: bool,
}

/// Whether the last runlevel in a utmp file means halt or reboot. The records of the file are this machine's `struct
/// utmpx`.
fn halts(utmp: &[u8]) -> bool {
    let level = |record: &[u8]| {
        // `ut_type` is a short at byte 0, and `ut_pid` an int at byte 4. `ut_pid` is the runlevel plus 256 times the
        // previous one.
        let kind = i16::from_ne_bytes(*record.first_chunk()?);
        if kind == RUN_LVL { record.get(4).copied() } else { None }
    };
    let last = utmp.chunks_exact(size_of::<utmpx>()).filter_map(level).next_back();
    matches!(last, Some(b'0' | b'6'))
}

fn systemd_stops() -> bool {
    let mut systemctl = Command::new("systemctl");
    systemctl.arg("is-system-running").stderr(Stdio::null());
    match child::output(&mut systemctl, 80, SYSTEMCTL_TIMEOUT) {
        Ok(Some((_, state))) => state.trim_ascii() == b"stopping",
        Ok(None) | Err(_) => false,
    }
}

/// Starts a thread that sends one answer: `None` if the host does not shut down. It takes a thread, because systemctl
/// comes from a disk that may stall. Without systemd, a shutdown is detected by the new runlevel in the utmp file.
pub fn find_out(waker: Arc<Waker>) -> Receiver<Option<Shutdown>> {
    let (sender, answer) = mpsc::channel();
    let ask = move || {
        let run = Path::new("/run");
        let is_of_cluster = run.join(ALL_ANNOUNCED).exists();
        let shutdown = goes_down(run, systemd_stops).map(|timeout| Shutdown { timeout, is_of_cluster });
        // The daemon may have ended meanwhile.
        let _ = sender.send(shutdown);
        waker.wake();
    };
    if thread::Builder::new().name("ending".into()).spawn(ask.clone()).is_err() {
        ask();
    }
    answer
}

fn goes_down(run: &Path, systemd_stops: fn() -> bool) -> Option<Duration> {
    if run.join(SYSTEMD).is_dir() {
        if run.join(ANNOUNCED).exists() || systemd_stops() {
            return Some(SYSTEMD_LEAVE_TIMEOUT);
        }
    } else if fs::read(run.join(UTMP)).is_ok_and(|utmp| halts(&utmp)) {
        return Some(SYSVINIT_LEAVE_TIMEOUT);
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(kind: i16, level: u8) -> Vec<u8> {
        let mut record = vec![0; size_of::<utmpx>()];
        record[..2].copy_from_slice(&kind.to_ne_bytes());
        record[4..6].copy_from_slice(&[level, b'2']);
        record
    }

    #[test]
    fn systemd_leaves_more_time_than_sysvinit_and_need_not_answer() {
        let run = tempfile::tempdir().unwrap();
        let run = run.path();
        fs::write(run.join(UTMP), record(RUN_LVL, b'6')).unwrap();
        assert_eq!(goes_down(run, || false), Some(SYSVINIT_LEAVE_TIMEOUT));
        fs::create_dir_all(run.join(SYSTEMD)).unwrap();
        assert_eq!((goes_down(run, || false), goes_down(run, || true)), (None, Some(SYSTEMD_LEAVE_TIMEOUT)));
        fs::create_dir(run.join("cluster")).unwrap();
        fs::write(run.join(ANNOUNCED), "").unwrap();
        assert_eq!(goes_down(run, || false), Some(SYSTEMD_LEAVE_TIMEOUT));
        let unit = include_str!("../../../scripts/dist/cluster-join.service");
        assert!(unit.contains(&format!(">/run/{ANNOUNCED};")));
    }

    #[test]
    fn runlevels_0_and_6_are_the_end_of_the_host_and_others_are_not() {
        for (level, ends) in [(b'0', true), (b'6', true), (b'1', false), (b'2', false), (b'S', false)] {
            let utmp = [record(2, b'~'), record(RUN_LVL, level), record(7, b'6')].concat();
            assert_eq!(halts(&utmp), ends, "{}", char::from(level));
            assert!(!halts(&utmp[..100]));
        }
    }
}
