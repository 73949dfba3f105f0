//! Prints the result of a scrub, and the commands that repair its differences.

use std::io::Write;

use nines_cli::clean;
use nines_proto::records::scrub::{Differences, Place, Scrub, ScrubbedLeg};
use serde_json::json;

use crate::backup::rot::repair;

/// Prints the result of the domain's scrub. `host` has the domain, if any does. `volumes` are the raid1 volumes whose
/// legs differ.
pub fn print(name: &str, host: Option<&str>, scrub: &Scrub, volumes: &[Differences], json: bool) -> anyhow::Result<()> {
    let mut out = nines_cli::stdout();
    if json {
        let Scrub { time, different, unexplained, unreadable, .. } = scrub;
        let object = json!({"name": name, "time": time, "different": different, "unexplained": unexplained,
            "unreadable": unreadable, "volumes": volumes});
        return Ok(writeln!(out, "{object}")?);
    }
    writeln!(out, "{name}: scrubbed: {} KiB differ", scrub.different.div_ceil(1024))?;
    let on = host.map(|host| format!("on {host}: ")).unwrap_or_default();
    for found in volumes {
        for line in describe(found).into_iter().chain(advise_by_backup(found, &on)).chain(advise(found, &on)) {
            writeln!(out, "{name}: {}", clean(&line))?;
        }
    }
    if volumes.iter().any(|found| found.different > 0) {
        if host.is_none() {
            writeln!(out, "{name}: a repair needs an active volume: start the guest, and type it on the guest's host")?;
        }
        writeln!(out, "{name}: fivenines-trouble(7) says under \"Scrub\" how to tell which leg is right")?;
        writeln!(out, "{name}: after the repair, type {}xen-domctl scrub {name}", clean(&on))?;
    }
    Ok(())
}

fn leg_name(leg: &ScrubbedLeg) -> String {
    if leg.home.is_empty() { leg.volume.clone() } else { format!("{} ({})", leg.volume, leg.home) }
}

/// A line for each range in which the legs differ, and a summary.
fn describe(found: &Differences) -> Vec<String> {
    let volume = &found.volume;
    let mut lines = Vec::new();
    let mut unlisted = found.different;
    for place in &found.places {
        let blank: Vec<_> = place.blank.iter().filter_map(|leg| found.legs.get(*leg)).map(leg_name).collect();
        let what =
            if blank.is_empty() { "no leg is blank".into() } else { format!("blank on {}", blank.join(" and ")) };
        let verdict = verdict(found, place).unwrap_or_default();
        lines.push(format!("{volume}: offset {}, length {}: {what}{verdict}", place.offset, place.length));
        unlisted = unlisted.saturating_sub(place.length);
    }
    if unlisted > 0 {
        lines.push(format!("{volume}: {} KiB more are not listed", unlisted.div_ceil(1024)));
        for leg in found.legs.iter().filter(|leg| leg.blank > 0) {
            lines.push(format!("{volume}: in all, {} KiB are blank on {}", leg.blank.div_ceil(1024), leg_name(leg)));
        }
    }

    let mut with_data = found.legs.iter().filter(|leg| leg.blank < found.different);
    if let Some(leg) = with_data.next()
        && with_data.next().is_none()
        && leg.blank == 0
    {
        lines.push(format!("{volume}: only {} has data in these places, so it is most likely right", leg_name(leg)));
    }
    lines
}

/// Says which legs agree with the last backup at this place. `None`: none does, or that is not known.
fn verdict(found: &Differences, place: &Place) -> Option<String> {
    let names = |agrees: bool| {
        let legs = found.legs.iter().enumerate().filter(|(index, _)| place.agree.contains(index) == agrees);
        legs.map(|(_, leg)| leg_name(leg)).collect::<Vec<_>>().join(" and ")
    };
    if place.agree.is_empty() {
        return None;
    }
    Some(format!("; the last backup agrees with {}, and not with {}", names(true), names(false)))
}

/// The commands that repair each place from the leg that agrees with the last backup. `on` says where to type them.
fn advise_by_backup(found: &Differences, on: &str) -> impl Iterator<Item = String> {
    found.legs.iter().enumerate().filter_map(move |(index, leg)| {
        let places = found.places.iter().filter(|place| place.agree.first() == Some(&index));
        let ranges: Vec<_> = places.map(|place| place.offset..place.offset.saturating_add(place.length)).collect();
        let command = repair(&found.volume, &leg.volume, &ranges);
        (!ranges.is_empty()).then(|| format!("to follow the last backup, type {on}{command}"))
    })
}

/// For each leg, the command that repairs the whole volume from it.
fn advise(found: &Differences, on: &str) -> impl Iterator<Item = String> {
    found.legs.iter().map(move |leg| {
        format!(
            "if {} is right, type {on}vg-tool lvchange --repair-from {} {}",
            leg_name(leg),
            leg.volume,
            found.volume
        )
    })
}
