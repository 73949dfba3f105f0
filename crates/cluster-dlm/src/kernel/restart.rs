//! Finishes joining or leaving a lockspace, if the previous run of the daemon ended in the middle of that.
//!
//! The kernel sends its event only once, and sysfs does not show that a program waits for the answer. So this module
//! looks for that program in the list of processes. The kernel lets only one program join or leave at a time.

use std::fs;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::Duration;

use dlm_host::lockspaces;
use nines_cli::log;
use nines_sys::poll::Polling;
use nix::errno::Errno;

use super::{answer, mark_gone, names, numbers, spaces};
use crate::decide::Phase;

/// How long the kernel may take for a step that waits for no other host.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The kernel's function that waits for our answer.
const WAITS_FOR_ANSWER: &str = "do_uevent";
/// The kernel function that waits, after this host has left its last lockspace, until the others have dropped the host.
const WAITS_FOR_PEERS: &str = "midcomms_shutdown";

pub(super) fn finish_interrupted() -> anyhow::Result<()> {
    for space in in_phase(Phase::Gone) {
        // The kernel may have removed the lockspace by now.
        let _ = answer(&space, Some(Errno::ETIMEDOUT));
    }
    if in_phase(Phase::Joined).is_empty() {
        return Ok(());
    }
    if in_phase(Phase::New).is_empty() && in_phase(Phase::Gone).is_empty() && sleeps_in(WAITS_FOR_ANSWER) {
        answer_waiter()?;
    }
    // A lockspace that is being removed looks joined, but has no recovery thread. It must not be started, so wait.
    let is_one_being_removed = || threads() < in_phase(Phase::Joined).len();
    wait_while(|| is_one_being_removed() && !sleeps_in(WAITS_FOR_PEERS));
    match &lockspaces()[..] {
        [space] if sleeps_in(WAITS_FOR_PEERS) => mark_gone(space),
        _ => Ok(()),
    }
}

/// Answers the program that waits to join or leave, but only if exactly one lockspace is possible. If the answer went
/// to a wrong lockspace, the kernel would keep it for that lockspace's next event.
fn answer_waiter() -> anyhow::Result<()> {
    let unused: Vec<_> = in_phase(Phase::Joined).into_iter().filter(|space| !is_in_use(space)).collect();
    if let [space] = &unused[..] {
        answer(space, None)?;
        wait_while(|| sleeps_in(WAITS_FOR_ANSWER));
        // If the program is leaving, the lockspace's thread ends next. Give it time for that.
        sleep(POLL_INTERVAL);
    } else {
        log(format_args!(
            "a program waits to join or leave one of the lockspaces {}; see cluster-dlm(8)",
            unused.join(", ")
        ));
    }
    Ok(())
}

fn in_phase(phase: Phase) -> Vec<String> {
    spaces().into_iter().filter(|(_, space)| space.phase == phase).map(|(name, _)| name).collect()
}

fn wait_while(condition: impl Fn() -> bool) {
    Polling::new(STEP_TIMEOUT, POLL_INTERVAL).until(|| !condition());
}

/// The entries of a directory whose names are numbers, such as the processes in /proc.
fn numbered(directory: &Path) -> Vec<PathBuf> {
    numbers(directory).iter().map(|number| directory.join(number.to_string())).collect()
}

fn contains(file: &Path, text: &str) -> bool {
    fs::read_to_string(file).is_ok_and(|content| content.contains(text))
}

/// Whether any thread of this host sleeps in this function of the kernel.
fn sleeps_in(function: &str) -> bool {
    let mut tasks = numbered(Path::new("/proc")).into_iter().flat_map(|process| numbered(&process.join("task")));
    tasks.any(|task| contains(&task.join("wchan"), function))
}

/// The number of the kernel's threads for recovery. Each lockspace has one.
fn threads() -> usize {
    numbered(Path::new("/proc")).iter().filter(|process| contains(&process.join("comm"), "dlm_recoverd")).count()
}

/// Whether a program has the lockspace's device open, or its file system is mounted and has not withdrawn.
fn is_in_use(space: &str) -> bool {
    let gfs2 = Path::new("/sys/fs/gfs2");
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let is_mounted = |table: &String| {
        let device = fs::read_to_string(gfs2.join(table).join("id")).unwrap_or_default();
        mounts.lines().any(|line| line.split(' ').nth(2) == Some(device.trim()))
            && contains(&gfs2.join(table).join("withdraw"), "0")
    };
    let is_its_table = |table: &&String| table.split_once(':').is_some_and(|(_, name)| name == space);
    Path::new(&format!("/sys/class/misc/dlm_{space}")).exists()
        || names(gfs2).iter().filter(is_its_table).any(is_mounted)
}
