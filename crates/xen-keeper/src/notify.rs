//! Runs `cluster-stat --notify` after each pass of the main loop, if the administrator has installed notification
//! programs. It runs in a thread, because mail may be slow and must not delay a failover.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, SyncSender};
use std::thread;
use std::time::Duration;

use nines_cli::log;
use nines_sys::proc::{die_with_parent, unblock_signals};
use nix::sys::signal::Signal;

/// Minimum time between two runs of `cluster-stat`, because the main loop often runs in bursts.
const MIN_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct Notifier(SyncSender<()>);

impl Notifier {
    pub fn start(socket: Option<PathBuf>) -> Self {
        // The channel queues at most one request while `cluster-stat` is running.
        let (sender, requests) = mpsc::sync_channel(1);
        thread::spawn(move || {
            let mut trouble = String::new();
            for () in requests {
                if !has_programs() {
                    continue;
                }
                let said = send_alerts(socket.as_deref());
                if said != trouble {
                    for line in said.lines() {
                        log(format_args!("{line}"));
                    }
                    trouble = said;
                }
                thread::sleep(MIN_INTERVAL);
            }
        });
        Self(sender)
    }

    /// Has `cluster-stat` run soon.
    pub fn wake(&self) {
        // If the channel is full, a run of `cluster-stat` is queued already.
        let _ = self.0.try_send(());
    }
}

fn has_programs() -> bool {
    fs::read_dir(cluster_conf::file::notify_folder()).is_ok_and(|mut all| all.next().is_some())
}

/// Runs `cluster-stat --notify`, and returns its complaints.
fn send_alerts(socket: Option<&Path>) -> String {
    let mut command = Command::new("cluster-stat");
    command.arg("--notify").env_remove(nines_cli::LOG).stdin(Stdio::null());
    if let Some(socket) = socket {
        command.env("CLUSTER_SOCKET", socket);
    }
    // If it outlived the keeper, it would report an orderly stop of cluster-join as a failure.
    die_with_parent(&mut command, Signal::SIGTERM);
    match unblock_signals(&mut command).output() {
        Ok(output) => String::from_utf8_lossy(&output.stderr).into_owned(),
        Err(error) => format!("cannot run cluster-stat to send alerts: {error}"),
    }
}
