//! Deletes old history and changed-block maps when the cluster's key store fills up, see [`nines_proto::records::room`].
//! This has a thread of its own, because it may write a key for each guest.

use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use nines_cli::log;
use nines_proto::ctl::{Client, ClientError};
use nines_proto::records::room;

const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// When nothing is left to delete, the keys are read again when they have grown by this many bytes.
const GROWTH: usize = 16 << 10;

pub fn keep(socket: Option<PathBuf>) {
    thread::spawn(move || {
        let mut baseline = 0;
        loop {
            // The main loop logs it if cluster-join does not answer. A lost race is tried again.
            baseline = make_room(socket.as_deref(), baseline).unwrap_or(0);
            thread::sleep(POLL_INTERVAL);
        }
    });
}

/// Deletes what it can, if the store has grown by [`GROWTH`] beyond `baseline` bytes. Returns the next baseline: the store's
/// smallest size since nothing was left to delete, or 0 after a deletion.
fn make_room(socket: Option<&Path>, baseline: usize) -> Result<usize, ClientError> {
    let mut client = Client::connect(socket)?;
    let status = client.status()?;
    let Some(fill) = status.fill else { return Ok(0) };
    if !status.quorate || fill.bytes < baseline + GROWTH {
        return Ok(baseline.min(fill.bytes));
    }
    let (history, maps) = room::make(&mut client, fill.bytes)?;
    if history + maps == 0 {
        return Ok(fill.bytes);
    }
    log(format_args!(
        "the cluster's key store was {} % full, so {} KiB of old history and {maps} changed-block maps were deleted",
        fill.percent(),
        history.div_ceil(1 << 10)
    ));
    Ok(0)
}
