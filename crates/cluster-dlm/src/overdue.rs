//! Triggers the fencing of a member that was shut down with a mounted file system. cluster-join gives that host ten
//! minutes to boot, unless a client waits for one of its locks. So each member holds a lock for the others to request.

use std::collections::BTreeMap;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use nines_cli::log;
use nines_proto::ctl::{Client, Mode};
use nines_proto::records::keys;

use crate::decide::{Cluster, Standing};

/// How long a lost member may take to finish its shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the lock request stays queued, in milliseconds. Once fencing has begun, it no longer needs the request.
const REQUEST_TIMEOUT_MS: u64 = 10_000;

/// The locks of lost members, each with the time of its next request.
#[derive(Debug, Default)]
pub struct Overdue(BTreeMap<String, Instant>);

impl Overdue {
    pub fn request_fencings(&mut self, cluster: &Cluster, socket: Option<&Path>) {
        let now = Instant::now();
        let mut due = BTreeMap::new();
        for (name, space) in cluster.spaces.iter().filter(|(_, space)| space.0.contains_key(&cluster.node)) {
            for member in space.members().iter().filter(|of| cluster.has(of.node, &of.boot, Standing::Lost)) {
                let lock = keys::dlm_space(name, member.node);
                let next = self.0.get(&lock).copied();
                if next.is_some_and(|next| next <= now) {
                    log(format_args!(
                        "{name}: node {} is still lost, and has to be fenced before this lockspace goes on",
                        member.node
                    ));
                    request_lock(lock.clone(), socket);
                }
                due.insert(lock, next.filter(|next| *next > now).unwrap_or(now + SHUTDOWN_TIMEOUT));
            }
        }
        self.0 = due;
    }
}

fn request_lock(lock: String, socket: Option<&Path>) {
    // The request triggers the fencing; its result does not matter. Closing the connection releases the lock.
    if let Ok(mut client) = Client::connect(socket) {
        thread::spawn(move || {
            client.lock(&lock, Mode::Cr, Some(REQUEST_TIMEOUT_MS), "cluster-dlm waits for a fencing").is_ok()
        });
    }
}
