//! aoe-cfg, also called aoecfg: reads, tests and sets the config strings of targets.

use std::collections::HashSet;
use std::ffi::{OsStr, OsString};
use std::io::{self, IsTerminal, Write};
use std::os::unix::ffi::OsStrExt;
use std::time::{Duration, Instant};

use anyhow::Context;
use nines_cli::getopt::{self, Grammar};
use nines_cli::{Exit, clean, clean_json, log};
use nines_proto::aoe::config::{self, Action, Config};
use nines_proto::aoe::{Address, Command, MAX_CONFIG, Shelf, Slot};
use nines_proto::mac::Mac;
use serde_json::json;

use crate::exchange::{self, Answer, Port, Question, USER_TAG};

pub const HELP: &str = "usage: aoe-cfg [-c cmd] [-s cfgstr] [-t timeout] [shelf slot] [net]
       aoe-cfg --json ...

Read, test or set the config string of the AoE target with this shelf and slot.
Without them, or with 65535 and 255, do it for all targets. The default for net
is eth0.

  -c cmd     read (default), test, prefix, set or fset
  -s cfgstr  the string to test for or to set
  -t secs    how long to wait, 2 by default; 0 means without a limit
  --json     print one JSON object a line
  --help     print this
  --version  print the version
";

const USAGE: &str = "usage: aoe-cfg [-c cmd] [-s cfgstr] [-t timeout] [shelf slot] [net]\n";
/// The program's name in aoetools. When called by this name, it behaves exactly like the aoetools version.
pub const ORIGINAL: &str = "aoecfg";
/// The default timeout of aoe-cfg, without -t. `aoecfg` of aoetools waits without a limit.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(2);
/// The limit on the number of targets that are remembered. No real network has this many.
const MAX_TARGETS: usize = 1 << 16;

#[derive(Debug)]
struct Options {
    action: Action,
    string: Vec<u8>,
    /// How long to wait for answers. `None`: without a limit.
    timeout: Option<Duration>,
    json: bool,
    address: Address,
    netif: String,
}

/// Runs the program. `program` is the name that it was called by.
///
/// # Errors
/// A number is wrong, the interface does not exist, or the string is too long.
pub fn run(program: &str, arguments: &[OsString]) -> anyhow::Result<Exit> {
    let grammar = Grammar { letters: "s:c:t:", names: &["json"] };
    let options = match grammar.parse(arguments) {
        Ok(line) => parse_options(program, &line)?,
        Err(wrong) => {
            log(format_args!("{wrong}"));
            None
        }
    };
    let Some(options) = options else {
        io::stderr().write_all(USAGE.replacen("aoe-cfg", program, 1).as_bytes())?;
        return Ok(Exit::No);
    };

    let port = Port::open(&options.netif)?;
    let argument = config::query(options.action, &options.string)?;
    let question = Question {
        to: Mac::BROADCAST,
        address: options.address,
        command: Command::Config,
        tag: USER_TAG | std::process::id(),
        argument: &argument,
    };
    let has_succeeded = query(&port, &question, &options)?;
    // `aoecfg` of aoetools always exits with 0, and scripts may depend on that.
    Ok(if program == ORIGINAL || has_succeeded { Exit::Ok } else { Exit::No })
}

/// Reads the options and operands. `None`: they are wrong in a way for which only the usage line is printed.
fn parse_options(program: &str, line: &getopt::Line) -> anyhow::Result<Option<Options>> {
    let mut options = Options {
        action: Action::Read,
        string: Vec::new(),
        timeout: (program != ORIGINAL).then_some(DEFAULT_TIMEOUT),
        json: false,
        address: Address::ALL,
        netif: "eth0".to_owned(),
    };
    for option in &line.options {
        match option.name.as_str() {
            "c" => match action(&option.value) {
                Some(action) => options.action = action,
                None => return Ok(None),
            },
            "s" => options.string = option.value.as_bytes().to_vec(),
            "t" => {
                let seconds: u32 = getopt::number(&option.value, 0, u32::MAX).context("-t")?;
                options.timeout = (seconds > 0).then(|| Duration::from_secs(seconds.into()));
            }
            _ => options.json = true,
        }
    }
    let (address, netif) = match line.operands.as_slice() {
        [] => (None, None),
        [netif] => (None, Some(netif)),
        [shelf, slot] => (Some((shelf, slot)), None),
        [shelf, slot, netif] => (Some((shelf, slot)), Some(netif)),
        _ => return Ok(None),
    };
    if let Some((shelf, slot)) = address {
        options.address.shelf = Shelf(getopt::c_number(shelf, u16::MAX).context("shelf")?);
        let slot = getopt::c_number(slot, u8::MAX.into()).context("slot")?;
        options.address.slot = Slot(u8::try_from(slot).unwrap_or(u8::MAX));
    }
    if let Some(netif) = netif {
        options.netif = netif.to_string_lossy().into_owned();
    }
    if options.string.len() > MAX_CONFIG {
        anyhow::bail!("-s: config string of {} bytes, more than {MAX_CONFIG}", options.string.len());
    }
    Ok(Some(options))
}

fn action(name: &OsStr) -> Option<Action> {
    Some(match name.as_bytes() {
        b"read" => Action::Read,
        b"test" => Action::Test,
        b"prefix" => Action::TestPrefix,
        b"set" => Action::Set,
        b"fset" => Action::ForceSet,
        _ => return None,
    })
}

/// Sends the query until it is answered or the time is over, and prints the answers. Returns whether a target
/// answered and none refused.
fn query(port: &Port, question: &Question<'_>, options: &Options) -> anyhow::Result<bool> {
    let deadline = options.timeout.and_then(|timeout| Instant::now().checked_add(timeout));
    let mut heard = HashSet::new();
    let mut refused = false;
    exchange::ask(port, question, true, deadline, "send config query", |answer| {
        let from = (answer.header.address, answer.header.source);
        // A target answers every copy of the query, but its answer is printed only once.
        if heard.contains(&from) {
            return Ok(None);
        }
        let Some(text) = describe(answer, options) else { return Ok(None) };
        if heard.len() < MAX_TARGETS {
            heard.insert(from);
        }
        refused |= answer.refusal().is_some();
        let mut out = nines_cli::stdout();
        out.write_all(&text)?;
        out.flush()?;
        // With a wildcard, more targets may answer until the time is over.
        Ok(if options.address.is_wild() { None } else { Some(()) })
    })?;
    Ok(!heard.is_empty() && !refused)
}

/// Formats an answer as a line. Returns `None` if it does not answer a config query.
fn describe(answer: &Answer, options: &Options) -> Option<Vec<u8>> {
    let address = answer.header.address;
    let error = answer.refusal();
    let string = match error {
        Some(_) => &[],
        None => Config::parse(answer.argument()).ok()?.string,
    };
    if options.json {
        let text = error.is_none().then(|| String::from_utf8_lossy(string));
        let text = clean_json(&json!(text));
        let why = json!(error.map(exchange::refusal_words));
        let shelf = address.shelf.0;
        let slot = address.slot.0;
        let mac = answer.header.source;
        let line =
            format!("{{\"shelf\":{shelf},\"slot\":{slot},\"mac\":\"{mac}\",\"string\":{text},\"error\":{why}}}\n");
        return Some(line.into_bytes());
    }
    let mut line = Vec::new();
    if options.address.is_wild() {
        line.extend_from_slice(format!("{}.{}\t", address.shelf.0, address.slot.0).as_bytes());
    }
    match error {
        Some(error) => line.extend_from_slice(aoetools_error_word(error).as_bytes()),
        // The target chooses these bytes, so control characters must not reach the terminal.
        None if io::stdout().is_terminal() => {
            line.extend_from_slice(clean(&String::from_utf8_lossy(string)).as_bytes());
        }
        None => line.extend_from_slice(string),
    }
    line.push(b'\n');
    Some(line)
}

/// The text that `aoecfg` of aoetools prints for an error code.
fn aoetools_error_word(error: u8) -> &'static str {
    match error {
        1 => "*badcmd*",
        2 => "*badarg*",
        3 => "*baddev*",
        4 => "*badcfg*",
        5 => "*badvers*",
        _ => "*GOK*",
    }
}
