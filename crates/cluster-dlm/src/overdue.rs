//! Triggers the fencing of a host that was shut down with a mounted file system.
//!
//! That file system stands still on all hosts until the host is fenced. But cluster-join gives a host that was shut
//! down ten minutes to boot, unless a client waits for one of its locks. So each member of a lockspace holds a cluster
//! lock, and the others request that lock when the member has been lost for too long.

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
pub struct Overdue {
    request_at: BTreeMap<String, Instant>,
}

impl Overdue {
    /// Requests the lock of each lost member of this host's lockspaces, whenever [`SHUTDOWN_TIMEOUT`] has passed.
    pub fn request_fencings(&mut self, cluster: &Cluster, socket: Option<&Path>) {
        let now = Instant::now();
        let mut request_at = BTreeMap::new();
        for (name, space) in &cluster.spaces {
            let is_used_here = space.0.contains_key(&cluster.node);
            if !is_used_here {
                continue;
            }
            for member in space.members() {
                if !cluster.has(member.node, &member.boot, Standing::Lost) {
                    continue;
                }
                let lock = keys::dlm_space(name, member.node);
                let next = match self.request_at.get(&lock).copied() {
                    Some(at) if at > now => at,
                    Some(_) => {
                        log(format_args!(
                            "{name}: node {} is still lost, and has to be fenced before this lockspace goes on",
                            member.node
                        ));
                        request_lock(lock.clone(), socket);
                        now + SHUTDOWN_TIMEOUT
                    }
                    None => now + SHUTDOWN_TIMEOUT,
                };
                request_at.insert(lock, next);
            }
        }
        self.request_at = request_at;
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
