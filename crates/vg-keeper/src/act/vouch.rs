//! Answers other hosts that ask, through a cluster key, whether an NVMe/TCP connection of this host is still unbroken.
//! See [`nines_proto::records::vouch`].
//!
//! A disk's host asks that before a domain starts, to rule out late writes from a broken connection. Normally this
//! host's nvme-disks answers. vg-keeper answers too, so that the start need not wait while nvme-disks hangs.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nines_proto::ctl::{Client, ClientError, KeyEntry};
use nines_proto::records::keys;
use nines_proto::records::vouch::Question;

use crate::cluster::keep_following;

const RETRY_DELAY: Duration = Duration::from_millis(500);
/// The asking host deletes its key. If nothing has changed for this time, its daemon has ended before that.
const ABANDONED_AFTER: Duration = Duration::from_secs(30);

/// Starts the thread. It ends with the process.
///
/// # Errors
/// The system allows no more threads.
pub fn start(socket: Option<PathBuf>) -> io::Result<()> {
    keep_following("vouch", RETRY_DELAY, move || follow(socket.as_deref()))
}

/// Answers the questions to this host as they come, and deletes abandoned ones. Returns only with an error.
fn follow(socket: Option<&Path>) -> Result<(), ClientError> {
    let mut client = Client::connect(socket)?;
    let prefix = keys::vouch(&client.status()?.node);
    loop {
        let (revision, entries) = client.last_seen_keys(&prefix)?;
        for entry in &entries {
            answer(&mut client, entry)?;
        }

        let timeout = if entries.is_empty() { None } else { Some(ABANDONED_AFTER) };
        match client.watch(&prefix, revision, timeout) {
            Ok(_) => {}
            Err(ClientError::Slow { .. }) => {
                for entry in &entries {
                    client.replace(&entry.key, None, entry.revision)?;
                }
            }
            Err(error) => return Err(error),
        }
    }
}

/// Writes the answer into the question's key, unless it has one already.
fn answer(client: &mut Client, entry: &KeyEntry) -> Result<(), ClientError> {
    let Ok(Question { nqn, is_unbroken: None }) = serde_json::from_str(&entry.value) else { return Ok(()) };
    let is_unbroken = Some(transport::is_unbroken(&nqn));
    let value = serde_json::to_string(&Question { nqn, is_unbroken }).ok();
    client.replace(&entry.key, value, entry.revision)?;
    Ok(())
}
