//! Makes this host's targets ignore a fenced host until it rejoins. The fenced host's last writes may still be
//! queued in a target or in the network, and a host that was wrongly confirmed as off would keep writing. A cluster key
//! (see [`nines_proto::records::denials`]) tells the other hosts when the denial is in force.
//!
//! Only exports with volumes of domains are denied, because the fenced host may need other exports to boot.

mod targets;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use nines_proto::ctl::{Client, ClientError};
use nines_proto::records::copies;
use nines_proto::records::denials::{self, Denials};
use nines_proto::records::keys;
use transport::target::Target;

use crate::cluster::keep_following;
use crate::decide::cluster_view::Known;
use crate::log_once::LastError;
use targets::{Targets, Wanted};

/// Time between two checks of the targets if no member changes. A target that restarts may have lost its denials.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);
/// Time between two tries while a target or cluster-join does not answer, or there is no majority.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Starts the thread. It ends with the process.
///
/// # Errors
/// The system allows no more threads.
pub fn start(socket: Option<PathBuf>) -> io::Result<()> {
    let mut denier = Denier { socket, targets: Targets::read(), last_error: LastError::default() };
    keep_following("deny", RETRY_DELAY, move || denier.follow())
}

/// The state of the thread.
struct Denier {
    socket: Option<PathBuf>,
    targets: Targets,
    last_error: LastError,
}

impl Denier {
    /// Follows the cluster's audit log, and updates the targets after a fencing or join. Returns only with an error.
    fn follow(&mut self) -> Result<(), ClientError> {
        let mut client = Client::connect(self.socket.as_deref())?;
        let mut last_record = 0;
        // The hosts that the targets are known to deny. `None`: the targets must be checked again.
        let mut denied = None;
        let mut next_check = Instant::now();
        loop {
            let status = client.status()?;
            // Without a majority, a host that looks fenced may have joined again.
            if !status.quorate {
                denied = None;
            } else if denied != Some(denials::due(&status)) || Instant::now() >= next_check {
                denied = self.check()?;
                next_check = Instant::now() + CHECK_INTERVAL;
            }

            let wait =
                if denied.is_some() { next_check.saturating_duration_since(Instant::now()) } else { RETRY_DELAY };
            match client.log(last_record, true, Some(wait)) {
                Ok(records) => last_record = records.last().map_or(last_record, |last| last.number),
                Err(ClientError::Slow { .. }) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Updates the targets and the key. Returns the denied hosts, or `None` if a target has not answered.
    fn check(&mut self) -> Result<Option<BTreeMap<String, u64>>, ClientError> {
        let mut client = Client::connect(self.socket.as_deref())?;
        // This is a quorum read, so the status that is read next is up to date too.
        let (_, entries) = client.current_keys(keys::DENIALS)?;
        let status = client.status()?;
        let key = keys::denials(&status.node);
        let fenced_hosts = denials::due(&status);
        let entry = entries.iter().find(|entry| entry.key == key);
        let all = Target::all().unwrap_or_default();
        if all.is_empty() && entry.is_none() {
            return Ok(Some(fenced_hosts));
        }

        let former: Option<Denials> = entry.and_then(|entry| serde_json::from_str(&entry.value).ok());
        let mut next = former.clone().unwrap_or_default();
        let mut wanted = Wanted { is_new: next.hosts != fenced_hosts || next.only.is_some(), ..Wanted::default() };
        if !fenced_hosts.is_empty() {
            let (_, entries) = client.last_seen_keys(keys::XEN)?;
            let (known, _broken) = Known::read(&status, &entries, &[]);
            wanted.hosts = known.owners;
            wanted.hosts.retain(|_, host| fenced_hosts.contains_key(host));
            let (domains, _broken) = copies::with_legs(&entries);
            let places = domains.iter().flat_map(|domain| domain.record.places());
            wanted.exports = places.flat_map(|(_, _, exports)| exports).cloned().collect();
        }

        let (done, errors) = self.targets.adjust(&all, &wanted);
        let errors = errors.join("; ");
        if wanted.is_new {
            // If a disk hangs, publish the exports that are done, so that domains can start on this host's other disks.
            next.hosts = fenced_hosts.clone();
            next.only = if errors.is_empty() { None } else { Some(done) };
        }
        self.last_error.report("", &errors);
        if former.as_ref() != Some(&next) {
            client.replace(&key, serde_json::to_string(&next).ok(), entry.map_or(0, |entry| entry.revision))?;
        }
        Ok(errors.is_empty().then_some(fenced_hosts))
    }
}
