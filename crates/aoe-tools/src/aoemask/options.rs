//! Reads fence_aoemask's options from the command line, or from `name=value` lines on standard input, which is how
//! cluster software calls a fence agent.

use std::io::Read;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::Parser;
use nines_proto::aoe::{Address, Shelf, Slot};
use nines_proto::mac::Mac;

/// The longest accepted input, in bytes.
const MAX_INPUT: u64 = 64 << 10;
/// The limit on the number of targets, of interfaces, and of addresses in the options.
const MAX_ITEMS: usize = 256;
const DEFAULT_TIMEOUT_SECONDS: u64 = 10;
const MAX_SECONDS: u64 = 3600;

/// The options as text, not checked.
#[derive(Debug, Default, Parser)]
#[command(
    name = "fence_aoemask",
    version,
    about = "Take away a host's access to AoE targets",
    after_help = "Without arguments, options are read from standard input: one name=value per line."
)]
struct Raw {
    /// off, on, status, monitor, list, metadata or validate-all [default: off]
    #[arg(short = 'o', long, value_name = "ACTION")]
    action: Option<String>,
    /// Network interfaces to the targets
    #[arg(short, long, value_name = "IF,...")]
    interface: Option<String>,
    /// AoE targets, such as 7.3; write 7.3@eth1 for one that only eth1 reaches
    #[arg(short = 'n', long, value_name = "SHELF.SLOT[@IF],...")]
    plug: Option<String>,
    /// The host's MAC addresses
    #[arg(short, long, value_name = "MAC,...")]
    mac: Option<String>,
    /// Fail after this many seconds [default: 10]
    #[arg(short, long, value_name = "SECS")]
    timeout: Option<String>,
    /// Seconds to wait before off
    #[arg(long, value_name = "SECS")]
    delay: Option<String>,
    /// Print the mask list of each target
    #[arg(short, long)]
    verbose: bool,
}

/// The actions of the fence agents' interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Off,
    On,
    Status,
    Monitor,
    List,
    Metadata,
    Validate,
}

/// A target named in the option `plug`. If no interface is given, the target must answer on all interfaces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plug {
    pub address: Address,
    pub interface: Option<String>,
}

/// The options after all checks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Options {
    pub action: Action,
    pub interfaces: Vec<String>,
    /// The AoE targets. "Plug" is the fence agents' name for the thing that is switched.
    pub plugs: Vec<Plug>,
    /// The Ethernet addresses of the host that is denied or admitted.
    pub victims: Vec<Mac>,
    /// The agent fails if it has not finished after this time.
    pub timeout: Duration,
    pub delay: Duration,
    pub verbose: bool,
}

/// Reads the options from the command line or, if it is empty, from standard input.
///
/// # Errors
/// An option is missing or invalid. A `clap::Error` can also contain the text of `--help` or `--version`.
pub fn read(arguments: &[std::ffi::OsString], input: impl Read) -> anyhow::Result<Options> {
    let raw = if arguments.len() > 1 {
        Raw::try_parse_from(arguments)?
    } else {
        let mut text = Vec::new();
        input.take(MAX_INPUT).read_to_end(&mut text).context("stdin")?;
        ensure!((text.len() as u64) < MAX_INPUT, "stdin: more than {MAX_INPUT} bytes");
        Raw::from_lines(&String::from_utf8_lossy(&text))
    };
    raw.checked()
}

impl Raw {
    /// Parses `name=value` lines. If a name occurs several times, the last line counts. Unknown names are ignored,
    /// because cluster software also passes options that are not meant for the agent.
    fn from_lines(text: &str) -> Self {
        let mut raw = Self::default();
        for line in text.lines().map(str::trim).filter(|line| !line.starts_with('#')) {
            let Some((name, value)) = line.split_once('=') else { continue };
            let value = Some(value.to_owned());
            match name {
                "action" | "option" => raw.action = value,
                "interface" => raw.interface = value,
                "plug" | "port" => raw.plug = value,
                "mac" => raw.mac = value,
                "timeout" => raw.timeout = value,
                "delay" => raw.delay = value,
                "verbose" => raw.verbose = matches!(value.as_deref(), Some("1" | "on" | "yes" | "true")),
                _ => {}
            }
        }
        raw
    }

    fn checked(self) -> anyhow::Result<Options> {
        let action = match self.action.as_deref().map(str::to_ascii_lowercase).as_deref() {
            None | Some("" | "off" | "disable") => Action::Off,
            Some("on" | "enable") => Action::On,
            Some("status") => Action::Status,
            Some("monitor") => Action::Monitor,
            Some("list") => Action::List,
            Some("metadata") => Action::Metadata,
            Some("validate-all") => Action::Validate,
            Some("reboot") => bail!("action: this agent takes access away and cannot reboot a host: use off"),
            Some(other) => bail!("action: `{other}' is not off, on, status, monitor, list, metadata or validate-all"),
        };
        let timeout = parse_seconds("timeout", self.timeout.as_deref(), DEFAULT_TIMEOUT_SECONDS)?.max(1);
        let options = Options {
            action,
            interfaces: split_list(self.interface.as_deref()).map(str::to_owned).collect(),
            plugs: split_list(self.plug.as_deref()).map(parse_plug).collect::<anyhow::Result<_>>().context("plug")?,
            victims: split_list(self.mac.as_deref()).map(parse_mac).collect::<anyhow::Result<_>>().context("mac")?,
            // The caller may kill the agent after the same timeout. So give up at 90 % of it, to print the reason.
            timeout: Duration::from_millis(timeout * 900),
            delay: Duration::from_secs(parse_seconds("delay", self.delay.as_deref(), 0)?),
            verbose: self.verbose,
        };
        options.require_all()
    }
}

impl Options {
    /// Checks that the options which the action needs are present.
    fn require_all(self) -> anyhow::Result<Self> {
        let Self { action, interfaces, plugs, victims, .. } = &self;
        if *action == Action::Metadata {
            return Ok(self);
        }
        let most = interfaces.len().max(plugs.len()).max(victims.len());
        ensure!(most <= MAX_ITEMS, "more than {MAX_ITEMS} interfaces, targets or addresses");
        let named = plugs.iter().all(|plug| plug.interface.is_some()) && !plugs.is_empty();
        ensure!(!interfaces.is_empty() || named, "interface: missing: name the network interfaces to the targets");
        if *action != Action::List {
            ensure!(!plugs.is_empty(), "plug: missing: name the targets, such as 7.3");
        }
        if matches!(action, Action::Off | Action::On | Action::Status) {
            ensure!(!victims.is_empty(), "mac: missing: name the MAC addresses of the host");
        }
        Ok(self)
    }

    /// Returns all interfaces in the options, without duplicates.
    #[must_use]
    pub fn used_interfaces(&self) -> Vec<&str> {
        let named = self.plugs.iter().filter_map(|plug| plug.interface.as_deref());
        let mut all: Vec<&str> = self.interfaces.iter().map(String::as_str).chain(named).collect();
        all.sort_unstable();
        all.dedup();
        all
    }
}

/// The value of the option `name`, or `default` if it is missing or empty.
fn parse_seconds(name: &str, text: Option<&str>, default: u64) -> anyhow::Result<u64> {
    let Some(text) = text.filter(|text| !text.is_empty()) else { return Ok(default) };
    let number: Option<u64> = text.strip_suffix('s').unwrap_or(text).parse().ok();
    let fits = number.filter(|seconds| *seconds <= MAX_SECONDS);
    fits.with_context(|| format!("{name}: `{text}' is not a number of seconds from 0 to {MAX_SECONDS}"))
}

fn split_list(text: Option<&str>) -> impl Iterator<Item = &str> {
    let is_separator = |c: char| c == ',' || c == ';' || c.is_whitespace();
    text.unwrap_or_default().split(is_separator).filter(|item| !item.is_empty())
}

fn parse_plug(text: &str) -> anyhow::Result<Plug> {
    let (address, interface) = text.split_once('@').map_or((text, None), |(address, at)| (address, Some(at)));
    let bare = address.strip_prefix('e').unwrap_or(address);
    let parsed = bare.split_once('.').and_then(|(shelf, slot)| {
        let address = Address { shelf: Shelf(shelf.parse().ok()?), slot: Slot(slot.parse().ok()?) };
        (!address.is_wild()).then_some(address)
    });
    let address = parsed.with_context(|| format!("`{text}' is not a target such as 7.3 or 7.3@eth1"))?;
    Ok(Plug { address, interface: interface.filter(|name| !name.is_empty()).map(Into::into) })
}

fn parse_mac(text: &str) -> anyhow::Result<Mac> {
    let mac: Mac = text.parse()?;
    ensure!(mac.0[0] & 1 == 0 && mac.0 != [0; 6], "{mac} is not the MAC address of a single host");
    Ok(mac)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(text: &str) -> Result<Options, String> {
        read(&["fence_aoemask".into()], text.as_bytes()).map_err(|error| format!("{error:#}"))
    }

    const COMPLETE: &str = "# a comment\nnodename=xen2\nagent=fence_aoemask\ninterface=eth1, eth2\nport=e7.3 8.0@eth2\n\
                         mac=00163e00000B\ntimeout=5\n";

    #[test]
    fn standard_input_and_the_command_line_have_the_same_options() {
        let line = ["fence_aoemask", "-i", "eth1,eth2", "--plug=7.3,8.0@eth2", "-m", "00:16:3e:00:00:0b", "-t", "5s"];
        let line: Vec<std::ffi::OsString> = line.iter().map(Into::into).collect();
        let options = lines(COMPLETE).unwrap();
        assert_eq!(read(&line, std::io::empty()).unwrap(), options);
        assert_eq!((options.action, options.timeout.as_millis()), (Action::Off, 4500));
        assert_eq!(options.plugs[1].interface.as_deref(), Some("eth2"));
        assert_eq!(options.used_interfaces(), ["eth1", "eth2"]);
    }

    #[test]
    fn the_last_line_of_a_name_counts_and_unknown_names_are_ignored() {
        let options = lines(&format!("{COMPLETE}action=off\noption=STATUS\nlogin=me\n\nnonsense\n")).unwrap();
        assert_eq!(options.action, Action::Status);
    }

    #[test]
    fn missing_and_invalid_options_are_refused() {
        for (change, wanted) in [
            ("action=reboot", "action: this agent takes access away and cannot reboot a host: use off"),
            ("interface=\nplug=7.3", "interface: missing: name the network interfaces to the targets"),
            ("plug=", "plug: missing: name the targets, such as 7.3"),
            ("plug=7", "plug: `7' is not a target such as 7.3 or 7.3@eth1"),
            ("plug=65535.255", "plug: `65535.255' is not a target such as 7.3 or 7.3@eth1"),
            ("mac=", "mac: missing: name the MAC addresses of the host"),
            ("mac=ff:ff:ff:ff:ff:ff", "mac: ff:ff:ff:ff:ff:ff is not the MAC address of a single host"),
            ("mac=x", "mac: `x' is not a MAC address such as 00:16:3e:00:00:0a"),
            ("timeout=soon", "timeout: `soon' is not a number of seconds from 0 to 3600"),
        ] {
            assert_eq!(lines(&format!("{COMPLETE}{change}\n")), Err(wanted.to_owned()));
        }
        assert!(lines(&"x".repeat(70_000)).is_err());
        assert!(lines("action=metadata").is_ok());
    }
}
