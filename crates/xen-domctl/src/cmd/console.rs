//! `xen-domctl console` attaches the terminal to a guest's console, and `consoles` lists the consoles of this host's
//! guests.

use std::io::Write;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, bail};
use nines_cli::{Exit, aligned};
use nines_sys::child;
use serde::Serialize;
use xen_host::identity::Identity;
use xen_host::notes::RunDir;

use crate::context::Context;

/// How long xenstored may take to answer.
const XENSTORE_TIMEOUT: Duration = Duration::from_secs(60);
/// The kinds of consoles and their folders in xenstore, in the order in which `xl console` tries them.
const KINDS: [(&str, &str); 2] = [("serial", "serial/0"), ("pv", "console")];

/// Replaces this process by `xl console`.
pub fn attach(context: &Context, run: &RunDir, name: &str) -> anyhow::Result<Exit> {
    // `find` waits for a rebooting domain, so the id is the one after the reboot.
    let rows = context.xl.find(&Identity::of(run, name)?)?;
    let id = rows.first().map_or_else(|| name.to_owned(), |row| row.id.to_string());
    Err(context.xl.exec(&["console", &id]))
}

#[derive(Debug, Serialize)]
struct Console {
    name: String,
    id: u32,
    kind: &'static str,
    /// The terminal on this host that leads to the guest.
    tty: String,
}

/// Lists the consoles of this host's domains.
pub fn list(context: &Context, json: bool) -> anyhow::Result<Exit> {
    let mut consoles = Vec::new();
    for row in context.xl.list()?.into_iter().filter(|row| row.id != 0) {
        for (kind, folder) in KINDS {
            if let Some(tty) = read(&format!("/local/domain/{}/{folder}/tty", row.id))? {
                consoles.push(Console { name: row.name.clone(), id: row.id, kind, tty });
            }
        }
    }

    let mut out = nines_cli::stdout();
    if json {
        for console in &consoles {
            writeln!(out, "{}", serde_json::to_string(console)?)?;
        }
    } else {
        let mut rows = vec![["Name", "ID", "Kind", "Terminal"].map(str::to_owned).to_vec()];
        rows.extend(
            consoles.into_iter().map(|Console { name, id, kind, tty }| vec![name, id.to_string(), kind.into(), tty]),
        );
        write!(out, "{}", aligned(&rows, &[0, 2, 3]))?;
    }
    Ok(Exit::Ok)
}

/// A value in xenstore. `None`: it is not there, or empty.
fn read(key: &str) -> anyhow::Result<Option<String>> {
    let mut command = Command::new("xenstore-read");
    let ended = child::output(command.arg(key).stderr(Stdio::null()), 4096, XENSTORE_TIMEOUT)
        .context("cannot run xenstore-read")?;
    let Some((status, output)) = ended else {
        bail!("cannot read {key} with xenstore-read: not done after {} s", XENSTORE_TIMEOUT.as_secs())
    };
    let value = String::from_utf8_lossy(&output).trim().to_owned();
    Ok(if status.success() && !value.is_empty() { Some(value) } else { None })
}
