//! Reads the counters of a target over its control socket.

use std::path::Path;
use std::time::Duration;

use anyhow::bail;
use nines_proto::aoe::client::Client;
use nines_proto::aoe::control::{Answer, Request};

use super::Report;

/// Time limit for an answer. A healthy target answers at once, between two batches of frames.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// Reads all counters, one export at a time, so that no answer gets very long.
pub(super) fn statistics(socket: &Path) -> anyhow::Result<Report> {
    let mut client = Client::connect(socket, REPLY_TIMEOUT)?;
    let Answer::Exports { exports: known, .. } = client.ask(&Request::Exports)? else {
        bail!("unexpected answer on the target's control socket");
    };
    let mut exports = Vec::new();
    let mut interfaces = Vec::new();
    for export in known {
        match client.ask(&Request::Statistics { export: Some(export.export) })? {
            Answer::Statistics { exports: these, interfaces: all } => {
                exports.extend(these);
                interfaces = all;
            }
            // The export has been removed in the meantime.
            Answer::Error { .. } => {}
            _ => bail!("unexpected answer on the target's control socket"),
        }
    }
    Ok(Report { socket: socket.to_owned(), exports, interfaces })
}
