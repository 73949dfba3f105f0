//! `xen-domctl mem-set`, `mem-max` and `vcpu-set`: change the memory and the CPUs of a running domain. Each runs the xl
//! command of its name, and writes the new value to the domain's note. More memory is refused if a failover would need
//! it.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use nines_cli::{Exit, log};
use nines_proto::records::Registration;
use xen_host::domain::Domain;

use crate::context::Context;
use crate::enrolled::strangers::Arrival;
use crate::enrolled::{check_growth, note_growth};
use crate::names::is_host;
use crate::running::Running;

/// If a guest's memory has not changed for this long, the guest has finished resizing it.
const STEADY_PERIOD: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// xl's table may differ from a guest's target by this many MiB, because Xen needs some pages too.
const SLACK_MIB: u64 = 2;

/// Reads a size in MiB. A number without a unit is in MiB, as in xm and in xl's code; xl's manual says KiB.
///
/// # Errors
/// `text` is not a size.
pub fn mebibytes(text: &str) -> Result<u32, String> {
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let shift = match unit.to_ascii_lowercase().as_str() {
        "b" => Some(0),
        "k" | "kb" | "kib" => Some(10),
        "" | "m" | "mb" | "mib" => Some(20),
        "g" | "gb" | "gib" => Some(30),
        "t" | "tb" | "tib" => Some(40),
        _ => None,
    };
    let size = || {
        let number = number.parse::<u64>().ok()?;
        let unit_bytes: u64 = 1 << shift?;
        let bytes = number.checked_mul(unit_bytes)?;
        u32::try_from(bytes >> 20).ok()
    };
    size()
        .filter(|size| *size > 0)
        .ok_or_else(|| "a size is a whole number, and at least 1 MiB: 512, 1536m or 2g".into())
}

pub fn mem_set(context: &Context, typed: &str, size: u32) -> anyhow::Result<Exit> {
    let (name, id) = set(context, typed, &["mem-set"], &format!("{size}m"), Some(size), |domain| {
        keep_limit(domain, "memory", "maxmem", 32);
        domain.set_number("memory", size);
    })?;
    // xl has only sent the request to the guest. The guest may be slow, or may refuse.
    let mut last = None;
    let mut changed = Instant::now();
    while let Some(row) = context.xl.list()?.into_iter().find(|row| row.id == id) {
        if row.memory.abs_diff(size.into()) <= SLACK_MIB || context.is_interrupted() {
            return Ok(Exit::Ok);
        }
        if last != Some(row.memory) {
            last = Some(row.memory);
            changed = Instant::now();
        } else if changed.elapsed() >= STEADY_PERIOD {
            log(format_args!("{name}: is asked to have {size} MiB, and has {} MiB so far", row.memory));
            return Ok(Exit::Ok);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    log(format_args!("{name}: has ended or rebooted; {size} MiB may be too little for it"));
    Ok(Exit::Ok)
}

pub fn mem_max(context: &Context, typed: &str, size: u32) -> anyhow::Result<Exit> {
    set(context, typed, &["mem-max"], &format!("{size}m"), None, |domain| domain.set_number("maxmem", size))?;
    Ok(Exit::Ok)
}

pub fn vcpu_set(context: &Context, typed: &str, count: u32, ignore_host: bool) -> anyhow::Result<Exit> {
    let verb = if ignore_host { &["vcpu-set", "--ignore-host"][..] } else { &["vcpu-set"] };
    set(context, typed, verb, &count.to_string(), None, |domain| {
        keep_limit(domain, "vcpus", "maxvcpus", 1);
        domain.set_number("vcpus", count);
    })?;
    Ok(Exit::Ok)
}

/// Writes the `limit` that the domain was built with into its note. If the file sets none, xl uses the initial `size`.
fn keep_limit(domain: &mut Domain, size: &str, limit: &str, default: u32) {
    if domain.get(limit).is_none() {
        domain.set_number(limit, domain.number(size).and_then(|size| size.try_into().ok()).unwrap_or(default));
    }
}

/// Runs xl's `verb` with `value`, and changes the domain's note with `note`. `memory` is the domain's new size in
/// MiB, if that changes. Returns the domain's name and id.
fn set(
    context: &Context,
    typed: &str,
    verb: &[&str],
    value: &str,
    memory: Option<u32>,
    note: impl FnOnce(&mut Domain),
) -> anyhow::Result<(String, u32)> {
    if is_host(typed) {
        return Err(context.xl.exec(&[verb, &["0", value]].concat()));
    }
    let mut running = context.running(typed)?;
    if let Some(size) = memory {
        check_growth(&mut running.cluster, &running.name, size.into())?;
    }
    let more = memory.map_or(0, |size| u64::from(size).saturating_sub(running.row.memory));
    if more > 0 {
        // `note_growth` publishes the outcome.
        let arrival = Arrival { name: &running.name, host: None, memory: running.row.memory + more };
        arrival.admit(context, &mut running.cluster)?;
        context.check_room(&running.run, &running.name, more)?;
    }

    let changed = context.xl.change(&[verb, &[&running.id(), value]].concat(), &running.guard);
    changed.with_context(|| format!("{}: not changed", running.name))?;
    note(&mut running.domain);
    running.write_note()?;

    let registered = match memory {
        Some(size) => register_memory(&mut running, size),
        None => Ok(()),
    };
    let reported = note_growth(&mut running.cluster, more);
    if let Err(error) = registered.and(reported) {
        log(format_args!(
            "{}: cannot record its new memory size, so the other hosts learn of it later: {error:#}",
            running.name
        ));
    }
    running.warn_if_enrolled(context);
    Ok((running.name, running.row.id))
}

fn register_memory(running: &mut Running, size: u32) -> anyhow::Result<()> {
    let record = running.cluster.registered(&running.name)?.value;
    running.cluster.register(&running.name, &Registration { memory: Some(size.into()), ..record })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_without_a_unit_is_in_mebibytes() {
        for (text, size) in [("32", 32), ("32m", 32), ("2G", 2048), ("65536k", 64), ("1TiB", 1 << 20)] {
            assert_eq!(mebibytes(text), Ok(size), "{text}");
        }
        for text in ["", "0", "m", "-1", "1.5g", "512k", "1x", "99999999999t", "4096t", "１"] {
            assert!(mebibytes(text).is_err(), "{text}");
        }
    }
}
