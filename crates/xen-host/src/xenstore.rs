//! Reads and writes xenstore, the tree of keys in which Xen's tools and drivers describe domains and their devices.

use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, bail};
use nines_sys::child;

/// How long xenstored may take to answer.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Longest output, in bytes. xenstored allows a guest 1,000 keys of 2 KiB, and each byte may be escaped.
const MAX_OUTPUT: usize = 8 << 20;

/// Runs `xenstore-VERB`, and returns its output.
pub fn run(verb: &str, arguments: &[String]) -> anyhow::Result<String> {
    let program = format!("xenstore-{verb}");
    let mut command = Command::new(&program);
    command.args(arguments).stderr(Stdio::inherit());
    match child::output(&mut command, MAX_OUTPUT, TIMEOUT).context(program.clone())? {
        Some((status, output)) if status.success() => Ok(String::from_utf8_lossy(&output).into_owned()),
        Some((status, _)) => bail!("{program}: {status}"),
        None => bail!("{program}: not done after {} s", TIMEOUT.as_secs()),
    }
}

/// The keys below `folder`, for [`entries`].
pub fn list(folder: &str) -> anyhow::Result<String> {
    run("ls", &["-f".into(), folder.into()])
}

/// Each key's whole path and its value. Unprintable bytes of a value stay escaped.
pub fn entries(listing: &str) -> impl Iterator<Item = (&str, &str)> {
    listing.lines().filter_map(|line| {
        let (path, quoted) = line.split_once(" = \"")?;
        Some((path, quoted.strip_suffix('"')?))
    })
}

/// Keys that are written together, in one transaction.
#[derive(Debug, Default)]
pub struct Writes {
    /// Paths and values in turn.
    words: Vec<String>,
}

impl Writes {
    pub fn set(&mut self, folder: &str, key: &str, value: &str) {
        self.words.push(format!("{folder}/{key}"));
        self.words.push(value.into());
    }

    pub fn commit(self) -> anyhow::Result<()> {
        run("write", &self.words).map(drop)
    }
}
