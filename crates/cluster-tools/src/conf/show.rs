//! Shows the stored configurations, and the difference between two of them.

use std::io::{self, IsTerminal, Write};
use std::path::Path;

use anyhow::{Context, bail};
use nines_cli::{Exit, clean, record};
use nines_proto::ctl::{Client, ConfEntry, utc};
use serde_json::json;

use super::{read, with_text};

pub fn show(client: &mut Client, version: Option<u32>, json: bool) -> anyhow::Result<Exit> {
    let (entry, text) = with_text(client.conf(version)?)?;
    let mut out = nines_cli::stdout();
    if json {
        writeln!(out, "{}", serde_json::to_string(&entry)?)?;
    } else {
        print(&mut out, &text)?;
    }
    out.flush()?;
    Ok(Exit::Ok)
}

/// Prints a text as it is. On a terminal, control characters are escaped.
fn print(out: &mut impl Write, text: &str) -> io::Result<()> {
    if !io::stdout().is_terminal() {
        return out.write_all(text.as_bytes());
    }
    for line in text.lines() {
        let parts: Vec<_> = line.split('\t').map(clean).collect();
        writeln!(out, "{}", parts.join("\t"))?;
    }
    Ok(())
}

pub fn history(client: &mut Client, json: bool) -> anyhow::Result<Exit> {
    let entries = client.conf_history()?;
    let mut out = nines_cli::stdout();
    for entry in &entries {
        if json {
            writeln!(out, "{}", serde_json::to_string(entry)?)?;
        } else {
            writeln!(out, "{}", line(entry))?;
        }
    }
    out.flush()?;
    Ok(Exit::Ok)
}

/// A line about a version: its number, its time, who made it the configuration, and its hash, separated by tabs.
#[must_use]
pub fn line(entry: &ConfEntry) -> String {
    let ConfEntry { version, hash, time, who, .. } = entry;
    record([&version.to_string(), &utc(*time), who, hash])
}

/// One of the two texts that are compared.
struct Side {
    name: String,
    text: String,
}

pub fn diff(client: &mut Client, what: Option<&Path>, version: Option<u32>, json: bool) -> anyhow::Result<Exit> {
    let number = |path: &Path| path.to_str().and_then(|text| text.parse::<u32>().ok());
    // `None` is the version in force.
    let mut stored = |version: Option<u32>| -> anyhow::Result<Side> {
        let (entry, text) = with_text(client.conf(version)?)?;
        Ok(Side { name: format!("version {}", entry.version), text })
    };
    let file =
        |path: &Path| -> anyhow::Result<Side> { Ok(Side { name: path.display().to_string(), text: read(path)? }) };
    let old;
    let new;
    match (what, version) {
        (Some(what), Some(version)) => {
            let what = number(what).with_context(|| format!("{}: not the number of a version", what.display()))?;
            old = stored(Some(what))?;
            new = stored(Some(version))?;
        }
        (Some(what), None) => {
            if let Some(version) = number(what) {
                old = stored(Some(version))?;
                new = stored(None)?;
            } else {
                old = stored(None)?;
                new = file(what)?;
            }
        }
        (None, None) => {
            old = stored(None)?;
            new = file(&cluster_conf::file::path())?;
        }
        (None, Some(_)) => bail!("name two versions to compare"),
    }

    let shown = cluster_conf::diff::unified(&old.name, &old.text, &new.name, &new.text);
    let mut out = nines_cli::stdout();
    if json {
        let object = json!({"old": old.name, "new": new.name, "equal": shown.is_empty(), "diff": shown});
        writeln!(out, "{object}")?;
    } else {
        print(&mut out, &shown)?;
    }
    out.flush()?;
    Ok(if shown.is_empty() { Exit::Ok } else { Exit::No })
}
