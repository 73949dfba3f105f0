//! Tells the cluster what stands still on this host, so that `cluster-stat --check` shows it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use nines_proto::records::keys::STALLS;
use nines_proto::records::stalls::Stall;

use crate::cluster::keep_following;
use crate::cluster::publish;

const LOOK: Duration = Duration::from_secs(1);
/// At most this many stalls are published, because the size of a key is limited. They are taken in the order of the finders' names.
const MOST: usize = 16;

/// What each part of vg-keeper has found, by a name of its choice.
#[derive(Debug, Clone, Default)]
pub struct Stalls(Arc<Mutex<BTreeMap<String, BTreeSet<Stall>>>>);

impl Stalls {
    /// Starts the thread that writes the key. It ends with the process.
    ///
    /// # Errors
    /// The system allows no more threads.
    pub fn start(socket: Option<PathBuf>) -> io::Result<Self> {
        let (stalls, mut written) = (Self::default(), None);
        let own = stalls.clone();
        keep_following("stalls", LOOK, move || {
            let all: Vec<_> = own.all().values().flatten().take(MOST).cloned().collect();
            if written.as_ref() != Some(&all) {
                written = None;
                publish(socket.as_deref(), STALLS, serde_json::to_string(&all).ok().filter(|_| !all.is_empty()))?;
                written = Some(all);
            }
            Ok(())
        })?;
        Ok(stalls)
    }

    /// Replaces what `finder` has told before.
    pub fn tell(&self, finder: &str, stalls: impl IntoIterator<Item = Stall>) {
        let stalls = stalls.into_iter().collect();
        self.all().insert(finder.to_owned(), stalls);
    }

    fn all(&self) -> MutexGuard<'_, BTreeMap<String, BTreeSet<Stall>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
