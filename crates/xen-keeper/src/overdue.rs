//! Triggers the fencing of a lost host that has enrolled domains. cluster-join gives a host ten minutes to boot if it
//! has not heard from the host since its own start, as after a power failure. It fences sooner when a client waits for
//! one of the host's locks. So the keeper briefly requests the lock of one of the host's domains.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use nines_cli::log;
use nines_proto::ctl::{Client, MemberState, Mode};
use nines_proto::records::domain_lock;
use xen_plan::{COLD_START, Situation};

/// How long the lock request waits, in milliseconds. A fencing that has begun continues after the request ends.
const LOCK_TIMEOUT_MS: u64 = 10_000;

/// For each lost host with enrolled domains, the time of the keeper's next lock request.
#[derive(Debug, Default)]
pub struct Overdue(BTreeMap<String, Duration>);

impl Overdue {
    /// Whether a timer runs, so that the main loop must wake up without an event.
    pub fn has_running_timer(&self) -> bool {
        !self.0.is_empty()
    }

    /// Returns one domain of each lost host that should have been fenced by now. The caller requests its lock.
    pub fn take_due(&mut self, now: Duration, situation: &Situation) -> Vec<String> {
        let is_lost = |host: &str| situation.nodes.get(host).is_some_and(|node| node.state == MemberState::Lost);
        let wanted = situation.held.iter().filter(|(domain, _)| situation.wanted(domain).is_some());
        // Skip a domain that needs the lost host's disks: fencing the booting host would not help it.
        let wanted = wanted.filter(|(domain, holder)| !situation.needs_disks_of(domain, &holder.node));
        let mut lost: BTreeMap<_, _> = wanted.map(|(domain, holder)| (&holder.node, domain)).collect();
        lost.retain(|host, _| **host != situation.node && is_lost(host));
        self.0.retain(|host, _| lost.contains_key(host));

        let next = now + Duration::from_secs(COLD_START);
        let mut overdue = Vec::new();
        for (host, domain) in lost {
            let due = self.0.entry(host.clone()).or_insert(next);
            if now >= *due {
                *due = next;
                overdue.push(domain.clone());
            }
        }
        overdue
    }
}

/// Requests the domain's lock in a thread, which triggers the fencing of its holder. Releases the lock at once.
pub fn ask_for(socket: Option<PathBuf>, domain: &str) {
    log(format_args!("{domain}: its host is still lost, and has to be fenced"));
    let resource = domain_lock::resource(domain);
    thread::spawn(move || {
        // Only the request matters, not its result. The lock ends with the connection.
        let _ = Client::connect(socket.as_deref()).and_then(|mut client| {
            client.lock(&resource, Mode::Cr, Some(LOCK_TIMEOUT_MS), "xen-keeper waits for a fencing")
        });
    });
}
