//! Deletes old history and changed-block maps when the keys fill up, see [`nines_proto::records::room`]. This has a thread
//! of its own, because it may write a key for each guest.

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
        let mut least = 0;
        loop {
            // The main loop logs it if cluster-join does not answer. A lost race is tried again.
            least = make_room(socket.as_deref(), least).unwrap_or(0);
            thread::sleep(POLL_INTERVAL);
        }
    });
}

/// Takes and returns the bytes that the keys had when room was last made.
fn make_room(socket: Option<&Path>, least: usize) -> Result<usize, ClientError> {
    let mut client = Client::connect(socket)?;
    let status = client.status()?;
    let Some(fill) = status.fill.filter(|fill| status.quorate && fill.bytes >= least + GROWTH) else {
        return Ok(status.fill.map_or(0, |fill| least.min(fill.bytes)));
    };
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
