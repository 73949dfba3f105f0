//! A dead host's last writes may still wait in an AoE target. They must land before its journal is replayed.
//!
//! A target runs overlapping requests in order, which is enough for the hosts that reach a disk over AoE. But the host
//! of the target uses the disk directly. So each member asks its own targets before it agrees to a start.

use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use nines_proto::aoe::client::{Client, sockets};
use nines_proto::aoe::control::{FOLDER, Request};

/// How long a target may take to answer. After that the request is repeated.
const LIMIT: Duration = Duration::from_secs(10);

/// Waits until this host's targets have finished all requests that have arrived.
pub fn settle() -> anyhow::Result<()> {
    for socket in sockets(Path::new(FOLDER))? {
        // A target that has exited may have left its socket behind.
        let Ok(mut target) = Client::connect(&socket, LIMIT) else { continue };
        target.ask(&Request::Settle { export: None }).with_context(|| {
            format!(
                "{}: this AoE target may still write for another host; if it hangs, start it again",
                socket.display()
            )
        })?;
    }
    Ok(())
}
