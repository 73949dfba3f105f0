//! aoe-discover: makes the kernel's driver look for targets, or looks for them itself.

use std::ffi::{OsStr, OsString};
use std::io::Write;
use std::time::Duration;

use anyhow::Context;
use aoe_driver::{control, paths};
use nines_cli::getopt::{self, Grammar};
use nines_cli::{Exit, clean, clean_json};
use serde_json::json;

use crate::{exchange, survey};

pub const HELP: &str = "usage: aoe-discover
       aoe-discover --interface IF... [--timeout SECS] [--json]

Tell the aoe driver to discover AoE devices on its network interfaces. With
--interface, look for targets on that interface without the driver, and print
them.

  --interface IF  use this interface; can be given several times
  --timeout SECS  how long to wait after the last answer [default: 1]
  --json          print one JSON object a line
  --help          print this
  --version       print the version
";

/// The default of `--timeout`: the search ends when no new target has answered for this long.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(1);

/// The options of a search for targets that does not use the kernel's driver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Search {
    /// The interfaces to use.
    pub interfaces: Vec<String>,
    /// The search ends when no new target has answered for this long.
    pub quiet: Duration,
    /// Print one JSON object a line.
    pub json: bool,
    /// The other arguments.
    pub operands: Vec<OsString>,
}

/// Parses the arguments if one of them is `--interface`. Otherwise returns `None`.
///
/// # Errors
/// An argument is wrong.
pub fn parse_search(arguments: &[OsString]) -> anyhow::Result<Option<Search>> {
    let named = |argument: &OsString| argument == "--interface" || starts_with(argument, "--interface=");
    if !arguments.iter().any(named) {
        return Ok(None);
    }
    let line = (Grammar { letters: "", names: &["interface:", "timeout:", "json"] }).parse(arguments)?;
    let mut search = Search { interfaces: Vec::new(), quiet: DEFAULT_TIMEOUT, json: false, operands: line.operands };
    for option in line.options {
        match option.name.as_str() {
            "interface" => search.interfaces.push(option.value.to_string_lossy().into_owned()),
            "timeout" => search.quiet = getopt::seconds(&option.value).context("--timeout")?,
            _ => search.json = true,
        }
    }
    Ok(Some(search))
}

fn starts_with(argument: &OsStr, beginning: &str) -> bool {
    argument.as_encoded_bytes().starts_with(beginning.as_bytes())
}

/// Runs the program. Without --interface it ignores its arguments, as aoetools does, but refuses a mistyped option.
///
/// # Errors
/// The driver refuses the command, or an interface fails.
pub fn run(arguments: &[OsString]) -> anyhow::Result<Exit> {
    crate::refuse_mistyped(arguments, HELP)?;
    let Some(search) = parse_search(arguments)? else {
        return control::command(&paths::etherd().join("discover"), b"\n");
    };
    let ports = exchange::open_all(&search.interfaces)?;
    let survey = survey::find_all(&ports, search.quiet)?;
    survey.warn_of_send_errors(&ports);
    let mut out = nines_cli::stdout();
    for (path, seen) in &survey.paths {
        let device = path.address;
        let netif = &ports[path.port].name;
        let mac = path.mac;
        let buffers = seen.buffers;
        let payload = seen.payload(ports[path.port].link.mtu);
        let label = String::from_utf8_lossy(&seen.string);
        if search.json {
            let netif = json!(netif);
            let label = clean_json(&json!(label));
            writeln!(
                out,
                "{{\"device\":\"{device}\",\"netif\":{netif},\"mac\":\"{mac}\",\"payload\":{payload},\"buffers\":{buffers},\"config\":{label}}}"
            )?;
        } else {
            // A tab or a newline in the config string must not look like another column or line.
            let label = clean(&label).replace('\t', "\\t").replace('\n', "\\n");
            writeln!(out, "{device}\t{netif}\t{mac}\t{payload}\t{buffers}\t{label}")?;
        }
    }
    Ok(if survey.paths.is_empty() { Exit::No } else { Exit::Ok })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_arguments_are_ignored_without_an_interface() {
        let words = |words: &[&str]| words.iter().map(OsString::from).collect::<Vec<_>>();
        assert_eq!(parse_search(&words(&[])).unwrap(), None);
        assert_eq!(parse_search(&words(&["-x", "--json", "eth1"])).unwrap(), None);
        let asked =
            parse_search(&words(&["--interface=eth1", "e0", "--interface", "eth2", "--json"])).unwrap().unwrap();
        assert_eq!((asked.interfaces, asked.json), (vec!["eth1".to_owned(), "eth2".to_owned()], true));
        assert_eq!(asked.operands, ["e0"]);
        assert!(parse_search(&words(&["--interface"])).is_err());
        assert!(parse_search(&words(&["--interface", "a", "--timeout", "x"])).is_err());
    }
}
