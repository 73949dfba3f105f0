//! Publishes this host's stalls in a cluster key, so that `cluster-stat --check` shows them. A stall is something that
//! makes no progress or needs an admin, such as a guest that waits for its disk, or a resync that has stopped.
//!
//! Most stalls are reported only when they have lasted for a while. So a new vg-keeper inherits those of the former one,
//! and keeps each until it has found it again, or has seen its end.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use nines_proto::ctl::{Client, ClientError, KeyEntry};
use nines_proto::records::keys::STALLS;
use nines_proto::records::stalls::{Stall, Stalled};

use crate::cluster::{keep_following, publish};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// At most this many stalls are published, because the size of a key is limited. They are taken in the order of their finders.
const MAX_STALLS: usize = 16;

/// A part of vg-keeper that finds stalls.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Finder {
    Flushes,
    Gates,
    Groups,
    SlowDisks,
}

impl Finder {
    const ALL: [Self; 4] = [Self::Flushes, Self::Gates, Self::Groups, Self::SlowDisks];

    fn of(kind: Stalled) -> Option<Self> {
        match kind {
            Stalled::Flush => Some(Self::Flushes),
            Stalled::Gate | Stalled::Driver | Stalled::Resync | Stalled::Change => Some(Self::Gates),
            Stalled::Work => Some(Self::Groups),
            Stalled::Slow => Some(Self::SlowDisks),
            Stalled::Other => None,
        }
    }
}

/// The stalls that each part of vg-keeper has last reported.
#[derive(Debug, Default)]
struct Findings {
    found: BTreeMap<Finder, BTreeSet<Stall>>,
    /// What may stand still, but was not watched for long enough to be sure.
    suspected: BTreeMap<Finder, Vec<Stall>>,
    /// What is left of the former vg-keeper's stalls. `None`: they are not read yet.
    inherited: Option<Vec<Stall>>,
}

impl Findings {
    /// Drops the inherited stalls that are found again or have ended, and returns what is to be published.
    fn update(&mut self) -> Vec<Stall> {
        let inherited = self.inherited.get_or_insert_default();
        inherited.retain(|stall| {
            let Some(finder) = Finder::of(stall.kind) else { return false };
            let Some(found) = self.found.get(&finder) else { return true };
            let is_same = |other: &Stall| other.kind == stall.kind && other.volume == stall.volume;
            let is_found_again = found.iter().any(is_same);
            let is_suspected = self.suspected.get(&finder).is_some_and(|all| all.iter().any(is_same));
            is_suspected && !is_found_again
        });

        let mut all = Vec::new();
        for finder in Finder::ALL {
            all.extend(self.found.get(&finder).into_iter().flatten().cloned());
            all.extend(inherited.iter().filter(|stall| Finder::of(stall.kind) == Some(finder)).cloned());
        }
        all.truncate(MAX_STALLS);
        all
    }
}

/// A shared handle through which the parts of vg-keeper report their stalls.
#[derive(Debug, Clone, Default)]
pub struct Stalls(Arc<Mutex<Findings>>);

impl Stalls {
    /// Starts the thread that writes the key. It ends with the process.
    ///
    /// # Errors
    /// The system allows no more threads.
    pub fn start(socket: Option<PathBuf>) -> io::Result<Self> {
        let stalls = Self::default();
        let own = stalls.clone();
        let mut written = None;
        keep_following("stalls", POLL_INTERVAL, move || {
            if own.findings().inherited.is_none() {
                let inherited = published(&mut Client::connect(socket.as_deref())?)?;
                own.findings().inherited = Some(inherited);
            }
            let all = own.findings().update();
            if written.as_ref() != Some(&all) {
                written = None;
                let value = if all.is_empty() { None } else { serde_json::to_string(&all).ok() };
                publish(socket.as_deref(), STALLS, value)?;
                written = Some(all);
            }
            Ok(())
        })?;
        Ok(stalls)
    }

    /// Replaces what `finder` has told before.
    pub fn tell(&self, finder: Finder, found: impl IntoIterator<Item = Stall>) {
        self.tell_with_suspects(finder, found, Vec::new);
    }

    /// As [`Self::tell`]. `suspects` lists what may be a stall, but has not lasted long enough yet. An inherited stall
    /// stays published while it is in that list. `suspects` is called only while there may be inherited stalls.
    pub fn tell_with_suspects(
        &self,
        finder: Finder,
        found: impl IntoIterator<Item = Stall>,
        suspects: impl FnOnce() -> Vec<Stall>,
    ) {
        let found = found.into_iter().collect();
        let has_inherited = self.findings().inherited.as_ref().is_none_or(|stalls| !stalls.is_empty());
        let suspected = if has_inherited { suspects() } else { Vec::new() };

        let mut findings = self.findings();
        findings.found.insert(finder, found);
        findings.suspected.insert(finder, suspected);
    }

    fn findings(&self) -> MutexGuard<'_, Findings> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The stalls in this host's key. This needs quorum.
fn published(client: &mut Client) -> Result<Vec<Stall>, ClientError> {
    let key = own_key(client)?;
    let (_, entry) = client.current_key(&key)?;
    Ok(stalls_in(entry))
}

/// The stalls in this host's copy of its key. This needs no quorum.
pub fn last_seen_stalls(client: &mut Client) -> Result<Vec<Stall>, ClientError> {
    let key = own_key(client)?;
    let (_, entry) = client.last_seen_key(&key)?;
    Ok(stalls_in(entry))
}

fn own_key(client: &mut Client) -> Result<String, ClientError> {
    Ok(format!("{STALLS}{}", client.status()?.node))
}

fn stalls_in(entry: Option<KeyEntry>) -> Vec<Stall> {
    entry.and_then(|entry| serde_json::from_str(&entry.value).ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stall(kind: Stalled, volume: &str) -> Stall {
        Stall { kind, volume: volume.into(), detail: String::new() }
    }

    #[test]
    fn an_inherited_stall_stays_until_it_is_found_again_or_has_ended() {
        let db = || stall(Stalled::Gate, "vg/db");
        let web = || stall(Stalled::Gate, "vg/web");
        let slow = || stall(Stalled::Slow, "vg/db");
        let stalls = Stalls::default();
        let published = || stalls.findings().update();
        stalls.findings().inherited = Some(vec![db(), web(), slow()]);
        assert_eq!(published(), [db(), web(), slow()], "nobody has looked yet");

        stalls.tell_with_suspects(Finder::Gates, [], || vec![db(), stall(Stalled::Driver, "vg/web")]);
        assert_eq!(published(), [db(), slow()]);

        stalls.tell_with_suspects(Finder::Gates, [db()], || vec![db(), web()]);
        stalls.tell(Finder::SlowDisks, []);
        assert_eq!(published(), [db()]);

        stalls.tell_with_suspects(Finder::Gates, [], || vec![db()]);
        assert_eq!(published(), [], "a new failure has to last again");
    }
}
