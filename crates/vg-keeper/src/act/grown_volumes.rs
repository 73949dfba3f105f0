//! Reloads the tables of volumes that are active here, when vg-tool has extended them on another host. vg-tool asks for
//! that with a cluster key, which is deleted here once the volume has its new size.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nines_cli::clean;
use nines_proto::ctl::{Client, ClientError, LockState};
use nines_proto::records::keys;

use crate::act::vg_tool::{Parked, refresh};
use crate::cluster::keep_following;
use crate::log_once::LastError;

/// Time between two tries while cluster-join does not answer, there is no majority, or vg-tool fails.
const RETRY_DELAY: Duration = Duration::from_secs(3);

/// Starts the thread. It ends with the process.
///
/// # Errors
/// The system allows no more threads.
pub fn start(socket: Option<PathBuf>) -> io::Result<()> {
    let mut last_error = LastError::default();
    keep_following("grown-volumes", RETRY_DELAY, move || follow(socket.as_deref(), &mut last_error))
}

/// Reloads each volume that a cluster key reports as extended, until an error occurs. `last_error` is the last one logged.
fn follow(socket: Option<&Path>, last_error: &mut LastError) -> Result<(), ClientError> {
    let mut client = Client::connect(socket)?;
    let node = client.status()?.node;
    let prefix = keys::grown(&node);
    loop {
        let (revision, entries) = client.current_keys(&prefix)?;
        let mut failures = Vec::new();
        for entry in entries {
            let is_its_lock = |lock: &LockState| entry.key.strip_prefix(&prefix) == Some(&lock.resource);
            let mut holders = client.locks()?.into_iter().filter(is_its_lock).flat_map(|lock| lock.granted);
            // Only a volume that is active here needs a reload. Any other gets the new size when it is activated.
            if holders.any(|holder| holder.node == node) {
                let refreshed = refresh(&[format!("/dev/{}", entry.value)], Parked::Stays);
                if let Some(why) = refreshed.error {
                    failures
                        .push(format!("{}: has grown, but its device cannot be resized: {why}", clean(&entry.value)));
                    continue;
                }
            }
            client.replace(&entry.key, None, entry.revision)?;
        }
        last_error.report("", &failures.join("; "));
        if !failures.is_empty() {
            return Ok(());
        }
        client.watch(&prefix, revision, None)?;
    }
}
