//! Waits for a dead host's last writes in the AoE targets. They must reach the disk before its journal is replayed.
//!
//! A target runs overlapping requests in order, which protects hosts that use the disk over AoE. But the target's own
//! host uses the disk directly. So each member waits for its local targets before it agrees to start a lockspace.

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
