//! Finds out from /proc what another daemon does whose main loop shows no progress. `hang.rs` needs that, because a
//! daemon that only waits for a disk or a CPU must not be killed.

use std::fs;
use std::path::{Path, PathBuf};

use nines_cli::pulse::Beat;

/// A thread that gets less of a CPU between two samples, although it wants to run, is starved. In nanoseconds.
const STARVED_BELOW: u64 = 500_000_000;
/// How deep the search for a waiting child process goes. xl starts scripts, which start programs.
const GENERATIONS: usize = 4;

/// What a daemon's main loop is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Activity {
    /// Another thread of the daemon, or a program that the loop has started, or the loop itself, is in state D.
    WaitsForDisk,
    /// The loop wants to run but hardly gets a CPU, or may be waiting for another thread that wants to run.
    WaitsForCpu,
    /// It has run since the last sample, or has started a program that has not ended.
    Busy,
    /// It is stopped, or waits for something that has not come since the last sample.
    Asleep,
}

/// Takes the samples of one daemon.
#[derive(Debug, Default)]
pub struct Observer {
    /// The nanoseconds that the loop's thread had run at the last sample.
    run_time: Option<u64>,
}

impl Observer {
    /// Takes a sample. `beat` names the daemon's process, and the thread of its main loop.
    pub fn observe(&mut self, beat: Beat) -> Activity {
        let main = PathBuf::from(format!("/proc/{}/task/{}", beat.process, beat.thread));
        let run_time = run_time(&main);
        let before = std::mem::replace(&mut self.run_time, run_time);
        // The CPU time since the last sample, if both samples have one.
        let has_run_for = match (run_time, before) {
            (Some(now), Some(before)) => now.checked_sub(before),
            _ => None,
        };
        let own_state = state(&main);
        let children = descendants(&main, GENERATIONS);
        let others: Vec<_> = threads(beat.process).iter().chain(&children).filter_map(|task| state(task)).collect();
        match own_state {
            Some(State::Stopped) => Activity::Asleep,
            _ if others.contains(&State::Uninterruptible) => Activity::WaitsForDisk,
            Some(State::Runnable) if has_run_for.is_some_and(|time| time >= STARVED_BELOW) => Activity::Busy,
            Some(State::Runnable) => Activity::WaitsForCpu,
            _ if has_run_for != Some(0) || !children.is_empty() => Activity::Busy,
            // That thread may have a lock that the loop waits for.
            _ if others.contains(&State::Runnable) => Activity::WaitsForCpu,
            _ => Activity::Asleep,
        }
    }
}

/// The states of proc_pid_stat(5) that matter here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Runnable,
    Uninterruptible,
    Stopped,
    Sleeping,
}

/// `None`: the thread has ended.
fn state(task: &Path) -> Option<State> {
    let stat = fs::read(task.join("stat")).ok()?;
    let name_end = stat.iter().rposition(|byte| *byte == b')')?;
    match stat.get(name_end + 2)? {
        b'R' => Some(State::Runnable),
        b'D' => Some(State::Uninterruptible),
        b'T' => Some(State::Stopped),
        b'Z' | b'X' => None,
        _ => Some(State::Sleeping),
    }
}

fn run_time(task: &Path) -> Option<u64> {
    fs::read_to_string(task.join("schedstat")).ok()?.split(' ').next()?.parse().ok()
}

fn threads(process: u32) -> Vec<PathBuf> {
    fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

/// The living threads of the programs that `task` has started, and of those that they have started.
fn descendants(task: &Path, generations: usize) -> Vec<PathBuf> {
    let Some(further) = generations.checked_sub(1) else { return Vec::new() };
    let children = fs::read_to_string(task.join("children")).unwrap_or_default();
    let mut found = Vec::new();
    for thread in children.split_whitespace().filter_map(|child| child.parse().ok()).flat_map(threads) {
        if state(&thread).is_some() {
            found.extend(descendants(&thread, further));
            found.push(thread);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::{Command, Stdio};
    use std::time::{Duration, Instant};

    /// Whether the shell that runs `script` comes to be seen as `wanted`. It ends when its input does.
    fn comes_to_be(script: &str, wanted: Activity) -> bool {
        let mut shell = Command::new("sh").args(["-c", script]).stdin(Stdio::piped()).spawn().unwrap();
        let beat = Beat { process: shell.id(), thread: shell.id(), descriptor: 0, count: 1 };
        let mut observer = Observer::default();
        let deadline = Instant::now() + Duration::from_secs(20);
        let mut samples_in_a_row = 0;
        while samples_in_a_row < 5 && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(20));
            samples_in_a_row = if observer.observe(beat) == wanted { samples_in_a_row + 1 } else { 0 };
        }
        shell.kill().unwrap();
        shell.wait().unwrap();
        samples_in_a_row == 5
    }

    #[test]
    fn a_process_that_sleeps_or_is_stopped_is_told_from_one_that_waits_for_a_child_or_a_cpu() {
        assert!(comes_to_be("read line", Activity::Asleep));
        assert!(comes_to_be("kill -STOP $$", Activity::Asleep));
        assert!(comes_to_be("cat; :", Activity::Busy));
        // Between these samples it cannot get enough of a CPU.
        assert!(comes_to_be("while :; do :; done", Activity::WaitsForCpu));
    }
}
