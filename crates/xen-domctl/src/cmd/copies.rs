//! `xen-domctl copies`: shows which mirror copies of each domain are in sync.

use std::io::{IsTerminal, Write, stdout};

use nines_cli::{Exit, clean, log};
use nines_proto::ctl::utc;
use nines_proto::records::copies::{Entry, Wording, entries};
use serde_json::json;

use crate::context::Context;

pub fn show(context: &Context, domain: Option<&str>, json: bool) -> anyhow::Result<Exit> {
    let mut client = context.cluster()?.client;
    // `broken` has a message for each record that cannot be read.
    let (entries, broken) = entries(&mut client)?;
    for why in &broken {
        log(format_args!("{why}"));
    }
    let mut out = nines_cli::stdout();
    if !json {
        writeln!(out, "{:<32} {:<32} {:<7} {:<23} Why", "Domain", "Volume", "Copy", "Since")?;
    }
    for entry in entries.iter().filter(|entry| domain.is_none_or(|domain| domain == entry.domain)) {
        for copy in &entry.record.copies {
            let name = &entry.domain;
            if json {
                let line = json!({
                    "domain": name, "volume": copy.volume, "id": copy.id, "current": copy.is_in_sync(), "since": copy.since,
                    "why": copy.why, "filling": copy.progress().is_some(), "percent": copy.percent(),
                    "seconds_left": copy.fill.and_then(|fill| fill.left()),
                });
                writeln!(out, "{line}")?;
            } else {
                let (wording, state) = if stdout().is_terminal() {
                    (Wording::People, if copy.is_in_sync() { "in sync" } else { "stale" })
                } else {
                    (Wording::Scripts, copy.state.word())
                };
                let progress = copy.progress_for(wording).map(|progress| format!("; {progress}")).unwrap_or_default();
                let why = format!("{}{progress}", clean(&copy.why.describe(wording)));
                writeln!(out, "{name:<32} {:<32} {state:<7} {:<23} {why}", copy.volume, utc(copy.since))?;
            }
        }
    }
    // An unreadable record gives status 2, so that a script does not conclude that there are no stale copies.
    let is_unreadable = !broken.is_empty() && domain.is_none_or(|domain| Entry::get(&mut client, domain).is_err());
    Ok(if is_unreadable { Exit::Code(2) } else { Exit::Ok })
}
