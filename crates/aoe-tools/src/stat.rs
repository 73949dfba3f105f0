//! aoe-stat: prints a line for each AoE device that the kernel knows, or that answers on the network.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::process::{Command, Stdio};

use anyhow::Context;
use aoe_driver::paths;
use aoe_driver::sysfs::{self, Device};
use nines_cli::Exit;
use nix::sys::stat::minor;
use serde_json::json;
use transport::nvme::Note;

use crate::discover::{self, Search};
use crate::{exchange, survey, target};

pub const HELP: &str = "usage: aoe-stat [regex]
       aoe-stat --json
       aoe-stat --interface IF... [--timeout SECS] [--json | regex]
       aoe-stat --target [--json | --prometheus] [PATH...]

Print the status of the AoE devices. With a basic regular expression, print only
matching lines. With --interface, look for devices on that interface without the
driver. With --target, print the counters of this host's own targets for each
export and client; PATH is a control socket [default: all in /run/aoe-vblade].

  --json          print one JSON object a line
  --interface IF  use this interface; can be given several times
  --timeout SECS  how long to wait after the last answer [default: 1]
  --target        print the counters of this host's targets
  --prometheus    print them in Prometheus' text format
  --help          print this
  --version       print the version
";

const MISSING: &str = "(NA)";

/// Runs the program. The exit status is 1 if no line is printed.
///
/// # Errors
/// sysfs or grep(1) fails.
pub fn run(arguments: &[OsString]) -> anyhow::Result<Exit> {
    crate::refuse_mistyped(arguments, HELP)?;
    if target::is_requested(arguments) {
        return target::run(arguments);
    }
    if let Some(search) = discover::parse_search(arguments)? {
        return show(&find_targets(&search)?, search.json, search.operands.first().map(OsString::as_os_str));
    }
    let sysfs = paths::sysfs();
    if !sysfs.join("block").is_dir() {
        writeln!(io::stderr(), "aoe-stat Error: sysfs is not mounted")?;
        return Ok(Exit::No);
    }
    let mut devices = sysfs::devices(&sysfs).with_context(|| sysfs.join("block").display().to_string())?;
    devices.extend(Note::all().into_iter().filter(Note::is_live).map(over_nvme));
    devices.iter().for_each(warn_of_wrong_minor);
    if devices.is_empty() && sysfs.join("module").is_dir() && !sysfs.join("module/aoe").exists() {
        writeln!(io::stderr(), "aoe-stat: the kernel has no AoE driver yet: modprobe aoe")?;
    }
    let json = arguments.first().is_some_and(|argument| argument == "--json");
    let expression = if json { None } else { arguments.first().map(OsString::as_os_str) };
    show(&devices, json, expression)
}

/// Describes a disk that is connected over NVMe/TCP. It is listed because nvme-disks puts it into /dev/etherd too.
fn over_nvme(note: Note) -> Device {
    let size = fs::read_to_string(format!("/sys/dev/block/{}/size", note.numbers)).unwrap_or_default();
    let [netif, state] = ["nvme", "up"].map(|word| Some(word.to_owned()));
    Device { name: note.name.export, minor: None, sectors: size.trim().parse().ok(), netif, payload: None, state }
}

/// The targets that answer on these interfaces, in the form in which the driver shows devices.
fn find_targets(search: &Search) -> anyhow::Result<Vec<Device>> {
    let ports = exchange::open_all(&search.interfaces)?;
    let mut survey = survey::find_all(&ports, search.quiet)?;
    survey.identify(&ports)?;
    survey.warn_of_send_errors(&ports);
    survey.warn_of_doubles();
    let devices = survey.targets().into_iter().map(|(address, paths)| {
        let mut netifs: Vec<&str> = paths.iter().map(|(path, _)| ports[path.port].name.as_str()).collect();
        netifs.dedup();
        // Like the driver, use the largest payload that fits through every path.
        let payload = paths.iter().map(|(path, seen)| seen.payload(ports[path.port].link.mtu)).min();
        let disk = paths.iter().find_map(|(_, seen)| seen.disk.as_ref());
        Device {
            name: address.to_string(),
            minor: None,
            sectors: disk.map(|disk| disk.sectors),
            netif: Some(netifs.join(",")),
            payload: payload.map(|bytes| bytes.to_string()),
            state: Some(if disk.is_some() { "up" } else { "down" }.to_owned()),
        }
    });
    Ok(devices.collect())
}

fn show(devices: &[Device], json: bool, expression: Option<&OsStr>) -> anyhow::Result<Exit> {
    let with_payload = devices.iter().any(|device| device.payload.is_some());
    let mut lines: Vec<String> =
        devices.iter().map(|device| if json { object(device) } else { line(device, with_payload) }).collect();
    lines.sort_unstable();
    let text = lines.concat();
    match expression {
        Some(expression) => grep(expression, &text),
        None => {
            nines_cli::stdout().write_all(text.as_bytes())?;
            Ok(if lines.is_empty() { Exit::No } else { Exit::Ok })
        }
    }
}

/// Prints the matching lines. Runs grep(1), as aoetools does, to get the same messages and exit status.
fn grep(expression: &OsStr, text: &str) -> anyhow::Result<Exit> {
    let mut grep = Command::new("grep");
    grep.arg("-e").arg(expression).stdin(Stdio::piped());
    let mut child = grep.spawn().context("grep")?;
    if let Some(mut stdin) = child.stdin.take() {
        // The write fails if grep has exited early. Its exit status then reports the problem.
        let _ = stdin.write_all(text.as_bytes());
    }
    let status = child.wait().context("grep")?;
    Ok(Exit::Code(status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(2)))
}

/// Prints a warning if the device's node belongs to another device, because using it would be dangerous.
fn warn_of_wrong_minor(device: &Device) {
    let node = paths::etherd().join(&device.name);
    let (Some(minor_in_sysfs), Ok(metadata)) = (&device.minor, fs::metadata(&node)) else { return };
    if metadata.file_type().is_block_device() && minor(metadata.rdev()).to_string() != *minor_in_sysfs {
        let node = node.display();
        // If standard error is closed, the devices are printed nevertheless.
        let _ = writeln!(io::stderr(), "aoe-stat Warning: device node {node} has wrong minor device number");
    }
}

/// Formats a size in units of 10^9 bytes, such as `0.104GB`.
fn size(sectors: u64) -> String {
    let thousandths = u128::from(sectors) * 512_000 / 1_000_000_000;
    format!("{}.{:03}GB", thousandths / 1000, thousandths % 1000)
}

/// Formats a device as a line. The payload column is left out for older drivers, which do not report a payload.
fn line(device: &Device, with_payload: bool) -> String {
    let text = |field: &Option<String>| field.clone().unwrap_or_else(|| MISSING.to_owned());
    let name = &device.name;
    let netif = text(&device.netif);
    let state = text(&device.state);
    let size = device.sectors.map_or_else(|| MISSING.to_owned(), size);
    match (with_payload, &device.payload) {
        (false, _) => format!("{name:>10} {size:>15} {netif:>6} {state:<14}\n"),
        (true, Some(payload)) => format!("{name:>10} {size:>15} {netif:>10} {payload:<5} {state:<14}\n"),
        (true, None) => format!("{name:>10} {size:>15} {netif:>10} {state:<5} {:<14}\n", ""),
    }
}

fn object(device: &Device) -> String {
    let text = |field: &Option<String>| json!(field);
    let number = |number: Option<u128>| number.map_or_else(|| "null".to_owned(), |number| number.to_string());
    let bytes = device.sectors.map(|sectors| u128::from(sectors) * 512);
    let payload = device.payload.as_ref().and_then(|payload| payload.parse().ok());
    format!(
        "{{\"device\":{},\"bytes\":{},\"netif\":{},\"payload\":{},\"state\":{}}}\n",
        json!(device.name),
        number(bytes),
        text(&device.netif),
        number(payload),
        text(&device.state),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_three_decimals() {
        let table = [(0, "0.000GB"), (1, "0.000GB"), (2048, "0.001GB"), (1_953_525_168, "1000.204GB")];
        for (sectors, wanted) in table.into_iter().chain([(u64::MAX, "9444732965739.290GB")]) {
            assert_eq!(size(sectors), wanted);
        }
    }
}
