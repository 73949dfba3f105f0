//! aoe-sancheck: finds problems that slow AoE devices down, such as a network path that carries only smaller frames
//! than the interface can send.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::io::{self, Write};
use std::time::Duration;

use anyhow::Context;
use aoe_driver::paths;
use nines_cli::getopt::{self, Grammar};
use nines_cli::{Exit, log};
use nines_proto::aoe::ata::{Registers, flag, op, status};
use nines_proto::aoe::{SECTOR, sectors_per_frame};
use nines_proto::mac::Mac;
use nines_sys::packet::link::Link;
use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;
use serde_json::json;

use crate::exchange::{self, Path, Port, USER_TAG};
use crate::survey::{self, Survey};

pub const HELP: &str = "usage: aoe-sancheck [-v] [--interface IF]... [--timeout SECS]
       aoe-sancheck --json [--interface IF]... [--timeout SECS]

Print the network interfaces, the AoE devices that they reach, and problems that
slow the devices down.

  -v              also print how many sectors each path carries in a frame
  --interface IF  use only this interface; can be given several times
  --timeout SECS  how long to wait after the last answer [default: 2]
  --json          print one JSON object a line
  --help          print this
  --version       print the version
";

const LINE: &str = "==========================================";
/// If this many probes of one size are lost, the path does not carry frames of that size.
const TRIES: u32 = 3;
/// How many paths are probed at the same time. Each path gets a frame of every size.
const BATCH: usize = 16;
/// The default of `--timeout`: the search ends when no new target has answered for this long.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(2);

/// A network interface of this host.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Local {
    name: String,
    up: bool,
    mtu: usize,
    /// The NIC's PCI id as `vendor:device`. Empty if it has none.
    pci: String,
}

/// Runs the program.
///
/// # Errors
/// An interface does not exist, or the process has no CAP_NET_RAW.
pub fn run(arguments: &[OsString]) -> anyhow::Result<Exit> {
    let grammar = Grammar { letters: "v", names: &["interface:", "timeout:", "json"] };
    let line = match grammar.parse(arguments) {
        Ok(line) => line,
        Err(wrong) => {
            log(format_args!("{wrong}"));
            io::stderr().write_all(HELP.as_bytes())?;
            return Ok(Exit::No);
        }
    };
    let mut verbose = false;
    let mut json = false;
    let mut quiet = DEFAULT_TIMEOUT;
    let mut only = Vec::new();
    for option in &line.options {
        match option.name.as_str() {
            "v" => verbose = true,
            "json" => json = true,
            "timeout" => quiet = getopt::seconds(&option.value).context("--timeout")?,
            _ => only.push(option.value.to_string_lossy().into_owned()),
        }
    }

    let locals = locals(&only)?;
    let mut out = nines_cli::stdout();
    if !json {
        write!(out, "Probing...")?;
        out.flush()?;
    }
    let mut ports = Vec::new();
    let mut skipped = Vec::new();
    for local in &locals {
        match Port::open(&local.name) {
            Ok(port) if local.up => ports.push(port),
            Ok(_) => skipped.push((local.name.clone(), "Network is down".to_owned())),
            Err(error) => anyhow::bail!("{error:#}"),
        }
    }
    let survey = survey::find_all(&ports, quiet)?;
    skipped.extend(survey.send_errors.iter().map(|(at, why)| (ports[*at].name.clone(), why.clone())));
    let carried = carried(&ports, &survey)?;
    let devices = devices(&ports, &survey, &carried);

    if json {
        show_json(&mut out, &locals, &devices)?;
    } else {
        show(&mut out, &locals, &devices)?;
        if verbose {
            show_paths(&mut out, &ports, &carried)?;
        }
    }
    for (name, why) in skipped {
        log(format_args!("skipping {name}, discover failure: {why}"));
    }
    Ok(Exit::Ok)
}

/// The Ethernet interfaces of this host, or only those in `only`.
fn locals(only: &[String]) -> anyhow::Result<Vec<Local>> {
    let mut flags: Vec<(String, InterfaceFlags)> = Vec::new();
    for found in getifaddrs().map_err(|error| anyhow::anyhow!("interfaces: {}", error.desc()))? {
        if !flags.iter().any(|(name, _)| *name == found.interface_name) {
            flags.push((found.interface_name, found.flags));
        }
    }
    for name in only {
        anyhow::ensure!(flags.iter().any(|(known, _)| known == name), "{name}: No such device");
    }
    let mut locals = Vec::new();
    for (name, flags) in flags {
        let wanted = if only.is_empty() { !flags.contains(InterfaceFlags::IFF_LOOPBACK) } else { only.contains(&name) };
        if !wanted {
            continue;
        }
        // Skip interfaces that are not Ethernet, or that have just been removed.
        let Ok(link) = Link::named(&name) else { continue };
        let identity = |file: &str| {
            let path = paths::network_interface(name.as_ref())?.join("device").join(file);
            let text = fs::read_to_string(path).ok()?;
            Some(text.trim().trim_start_matches("0x").to_owned())
        };
        let pci = match (identity("vendor"), identity("device")) {
            (Some(vendor), Some(device)) => format!("{vendor}:{device}"),
            _ => String::new(),
        };
        let up = flags.contains(InterfaceFlags::IFF_UP);
        locals.push(Local { name, up, mtu: link.mtu, pci });
    }
    Ok(locals)
}

/// Measures how many sectors each path carries in a frame, in both directions.
fn carried(ports: &[Port], survey: &Survey) -> anyhow::Result<BTreeMap<Path, u8>> {
    let mut carried: BTreeMap<Path, u8> = survey.paths.keys().map(|path| (*path, 0)).collect();
    let paths: Vec<Path> = survey.paths.keys().copied().collect();
    let reads = |path: &Path, sectors| sectors <= survey.paths[path].sectors;
    for (batch, paths) in paths.chunks(BATCH).enumerate() {
        for _ in 0..TRIES {
            let mut open = BTreeMap::new();
            for (at, path) in paths.iter().enumerate() {
                let larger = carried[path] + 1..=sectors_per_frame(ports[path.port].link.mtu);
                open.extend(larger.map(|sectors| (tag(batch, at, sectors), *path)));
            }
            exchange::ask_disks(
                ports,
                &mut open,
                |tag, path| probe(size(tag), reads(path, size(tag))),
                |open, tag, answer| {
                    let path = answer.path();
                    let sectors = size(tag);
                    let Ok((registers, data)) = Registers::parse(answer.argument()) else { return };
                    let fine = answer.refusal().is_none() && registers.command_status & status::ERROR == 0;
                    let due = if reads(&path, sectors) { usize::from(sectors) * SECTOR } else { SECTOR };
                    // An error answer counts too: it shows that a frame of this size has reached the target.
                    if !fine || data.len() >= due {
                        carried.insert(path, sectors);
                        // A path that carries this frame also carries smaller ones.
                        open.retain(|other, on| *on != path || size(*other) > sectors);
                    }
                },
            )?;
        }
    }
    Ok(carried)
}

/// The tag of a probe. It is unique within this batch and the last few batches.
fn tag(batch: usize, at: usize, sectors: u8) -> u32 {
    let which = u32::try_from(batch % 1024 * BATCH + at).unwrap_or(0);
    USER_TAG | which << 8 | u32::from(sectors)
}

/// Extracts the probe's number of sectors from its tag.
fn size(tag: u32) -> u8 {
    let [_, _, _, sectors] = tag.to_be_bytes();
    sectors
}

/// Builds a probe that is padded with `sectors` sectors of zeroes. With `read`, it reads the same number of sectors;
/// otherwise it is IDENTIFY DEVICE, which every disk answers.
fn probe(sectors: u8, read: bool) -> Vec<u8> {
    let registers = if read {
        Registers { flags: flag::EXTENDED, feature_error: 0, count: sectors, command_status: op::READ_EXT, lba: [0; 6] }
    } else {
        Registers::IDENTIFY
    };
    registers.with_data(&vec![0; usize::from(sectors) * SECTOR])
}

/// A device, and the problems of the paths to it.
struct Device {
    name: String,
    macs: Vec<Mac>,
    payload: usize,
    netifs: Vec<String>,
    warnings: Vec<String>,
}

fn devices(ports: &[Port], survey: &Survey, carried: &BTreeMap<Path, u8>) -> Vec<Device> {
    let mut devices = Vec::new();
    for (address, paths) in survey.targets() {
        let mut macs: Vec<Mac> = paths.iter().map(|(path, _)| path.mac).collect();
        macs.sort_unstable();
        macs.dedup();
        let mut used: Vec<usize> = paths.iter().map(|(path, _)| path.port).collect();
        used.dedup();
        let sectors = paths.iter().map(|(_, seen)| seen.sectors).max().unwrap_or(0);
        let highest = used.iter().map(|port| ports[*port].link.mtu).max().unwrap_or(0);
        let mut warnings = Vec::new();
        if macs.len() != used.len() {
            warnings.push("Mismatched number of local vs remote interfaces".to_owned());
        }
        for port in &used {
            let name = &ports[*port].name;
            let mtu = ports[*port].link.mtu;
            if sectors_per_frame(mtu) < sectors {
                warnings.push(format!("{name}: MTU ({mtu}) not set optimally for device's capable payload"));
            }
            if mtu != highest {
                warnings.push(format!("{name}: MTU different from other interfaces ({mtu} vs. {highest})"));
            }
        }
        for (path, _) in &paths {
            let name = &ports[path.port].name;
            let passed = carried.get(path).copied().unwrap_or(0);
            if passed < sectors_per_frame(ports[path.port].link.mtu) {
                let mac = path.mac.plain();
                let bytes = usize::from(passed) * SECTOR;
                warnings.push(format!("The path {name}->{mac} is only capable of {bytes} byte payloads"));
            }
        }
        devices.push(Device {
            name: address.to_string(),
            macs,
            payload: usize::from(sectors) * SECTOR,
            netifs: used.iter().map(|port| ports[*port].name.clone()).collect(),
            warnings,
        });
    }
    devices
}

fn show(out: &mut impl Write, locals: &[Local], devices: &[Device]) -> io::Result<()> {
    writeln!(out, "done.\n{LINE}\nINTERFACE SUMMARY\n{LINE}\nName\tStatus\tMTU\tPCI ID")?;
    for Local { name, up, mtu, pci } in locals {
        writeln!(out, "{name}\t{}\t{mtu}\t{pci}", if *up { "UP" } else { "DN" })?;
    }
    writeln!(out, "{LINE}\nDEVICE SUMMARY\n{LINE}\nDevice\tMacs\tPayload\tLocal Interfaces")?;
    for Device { name, macs, payload, netifs, warnings } in devices {
        writeln!(out, "{name}\t{:>4}\t{payload}\t{}", macs.len(), netifs.join(","))?;
        for warning in warnings {
            writeln!(out, "   {warning}")?;
        }
    }
    Ok(())
}

fn show_paths(out: &mut impl Write, ports: &[Port], carried: &BTreeMap<Path, u8>) -> io::Result<()> {
    for (at, port) in ports.iter().enumerate() {
        writeln!(out, "{}:", port.name)?;
        for (path, sectors) in carried.iter().filter(|(path, _)| path.port == at).rev() {
            writeln!(out, "{} {} {sectors}", path.address, path.mac.plain())?;
        }
        writeln!(out)?;
    }
    Ok(())
}

fn show_json(out: &mut impl Write, locals: &[Local], devices: &[Device]) -> io::Result<()> {
    for Local { name, up, mtu, pci } in locals {
        let name = json!(name);
        let pci = json!(pci);
        writeln!(out, "{{\"interface\":{name},\"up\":{up},\"mtu\":{mtu},\"pci\":{pci}}}")?;
    }
    for Device { name, macs, payload, netifs, warnings } in devices {
        let macs = json!(macs.iter().map(ToString::to_string).collect::<Vec<_>>());
        let netifs = json!(netifs);
        let name = json!(name);
        let warnings = json!(warnings);
        writeln!(
            out,
            "{{\"device\":{name},\"macs\":{macs},\"payload\":{payload},\"interfaces\":{netifs},\"warnings\":{warnings}}}"
        )?;
    }
    Ok(())
}
