//! The daemon's control socket, through which local programs list the exports, deny or admit a host, and wait for late
//! writes ("settle"). The requests are the same as on aoe-vblade's socket, but a host is named by its node name instead
//! of a MAC address.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use nines_proto::aoe::control::{self, Answer, MAX_REQUEST, Request};
use nines_proto::mac::Mac;
use nines_sys::poll::Polling;
use transport::nvme::Note;
use transport::target::SETTLE_TIMEOUT;

use crate::daemon::{Daemon, ROUND_INTERVAL};
use crate::state::State;
use crate::target::Export;
use crate::wire::{Call, Link};
use crate::{locked, nvmet};

/// Answers the requests of one client, a line of JSON each, until the client closes the connection.
pub fn serve(daemon: &Daemon, mut stream: &UnixStream) -> anyhow::Result<()> {
    let mut lines = BufReader::new(stream);
    loop {
        let mut line = Vec::new();
        lines.by_ref().take(MAX_REQUEST as u64).read_until(b'\n', &mut line)?;
        if !line.ends_with(b"\n") {
            return Ok(());
        }
        let result = match serde_json::from_slice(&line) {
            Ok(request) => answer(daemon, request),
            Err(error) => Err(error.into()),
        };
        let answer = result.unwrap_or_else(|error| Answer::Error { error: format!("{error:#}") });
        writeln!(stream, "{}", serde_json::to_string(&answer)?)?;
    }
}

fn answer(daemon: &Daemon, request: Request) -> anyhow::Result<Answer> {
    match request {
        Request::Exports => return Ok(describe(daemon)),
        Request::Deny { export, mac: node } => {
            let exports = selected_exports(daemon, export)?;
            ensure!(
                exports.is_empty() || node.parse::<Mac>().is_err(),
                "with NVMe/TCP, name a host by its node name, not by a MAC address"
            );
            daemon.change(|state| state.denied.extend(exports.iter().map(|it| (it.address.clone(), node.clone()))));
            exports.iter().try_for_each(|export| export.close(|name| name.initiator == node))?;
        }
        Request::Admit { export, mac: node } => {
            let is_selected = |of: &String| export.as_ref().is_none_or(|export| export == of);
            daemon.change(|state| state.denied.retain(|(of, who)| !is_selected(of) || *who != node));
        }
        Request::Settle { export } => {
            let remote =
                Note::all().into_iter().find(|note| Some(&note.name.export) == export.as_ref() && note.is_live());
            match remote {
                Some(note) => {
                    settle_remote(daemon, &note).with_context(|| format!("nvme-disks on {}", note.name.target))?;
                }
                None => {
                    for export in selected_exports(daemon, export)? {
                        export.settle(daemon)?;
                    }
                }
            }
        }
        Request::Statistics { .. } | Request::Mask { .. } => bail!("statistics and mask lists exist only for AoE"),
    }
    Ok(Answer::Done)
}

/// The export with this address, or all.
fn selected_exports(daemon: &Daemon, address: Option<String>) -> anyhow::Result<Vec<Arc<Export>>> {
    match address {
        None => Ok(daemon.exports()),
        Some(address) => Ok(vec![daemon.export(&address)?]),
    }
}

/// Asks another host to settle its disk. Its daemon may be restarting.
fn settle_remote(daemon: &Daemon, note: &Note) -> anyhow::Result<()> {
    let retries = Polling::new(SETTLE_TIMEOUT / 2, ROUND_INTERVAL);
    let call = Call::Settle(note.name.export.clone());
    loop {
        let reply = Link::to(&daemon.hosts(), &note.name.target).and_then(|mut link| link.call(&call, SETTLE_TIMEOUT));
        if reply.is_ok() || !note.is_live() || !retries.again() {
            return reply.map(drop);
        }
    }
}

fn describe(daemon: &Daemon) -> Answer {
    let all = daemon.exports();
    let state = daemon.state();
    let refused = all.iter().filter_map(|export| locked(&export.medium).clone()?.err()).collect();
    let exports = all.iter().filter_map(|export| describe_export(export, &state)).collect();
    Answer::Exports { exports, refused }
}

/// `None`: the export has no open disk, and nothing is left to deny or settle.
fn describe_export(export: &Export, state: &State) -> Option<control::Export> {
    let medium = export.served();
    let path = match &medium {
        Some(medium) => medium.path.clone(),
        None => unsettled_disk(export, state)?,
    };
    Some(control::Export {
        export: export.address.clone(),
        path: path.display().to_string(),
        sectors: medium.as_ref().map_or(0, |it| it.disk.size() / 512),
        write_back: medium.is_some_and(|it| it.has_write_cache()),
        denied: state.denied.iter().filter(|(of, _)| *of == export.address).map(|(_, node)| node.clone()).collect(),
        ..control::Export::default()
    })
}

/// The path of a disk that is not open yet, or not any more, if it may still need a denial or a settling.
fn unsettled_disk(export: &Export, state: &State) -> Option<PathBuf> {
    if let Some(connection) = nvmet::connections(&export.address).first() {
        return Some(nvmet::disk(connection));
    }
    if !state.writers.iter().any(|writer| writer.export == export.address) {
        return None;
    }
    locked(&export.line).as_ref().map(|line| line.path.clone())
}
