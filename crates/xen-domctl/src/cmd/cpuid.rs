//! `xen-domctl cpuid`: compares the hosts' CPUs. A guest can only migrate to a host that has all CPU features it has
//! booted with. So this prints a `cpuid` line for domain files, which hides the features that some host lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

use nines_cli::{Exit, clean, log};
use nines_proto::records::Enrolment;
use serde_json::json;
use xen_host::file;

use crate::context::Context;

pub fn cpuid(context: &Context, json: bool) -> anyhow::Result<Exit> {
    let situation = context.cluster()?.situation()?;
    // `hide` has the features to hide, and `tied` the domains that cannot move to every host now.
    let level = situation.level();
    let line = level.hide.hiding_line();
    // Every domain without a `cpuid` line is listed. It may be able to migrate now, because it has booted on the host
    // with the fewest features, but not after a boot on another host.
    let without_cpuid = situation.domains.iter().filter(|(_, enrolled)| line.is_some() && !has_cpuid(&enrolled.value));
    let domains: BTreeSet<_> = without_cpuid.map(|(name, _)| name).chain(&level.tied).map(String::as_str).collect();

    let mut out = nines_cli::stdout();
    if json {
        let lacks: BTreeMap<_, _> = level.lacks.iter().map(|(node, features)| (node, features.names())).collect();
        let vendors = &level.vendors;
        let unknown = &level.unknown;
        let all = json!({"line": line, "lacks": lacks, "vendors": vendors, "unknown": unknown, "domains": domains});
        writeln!(out, "{all}")?;
        return Ok(Exit::Ok);
    }
    for node in &level.unknown {
        log(format_args!("{node}: its CPU is unknown, because its daemon xen-keeper does not report its CPU"));
    }
    for (node, vendor) in &level.vendors {
        log(format_args!("{node}: has a CPU of the vendor {}; no guest migrates between vendors", clean(vendor)));
    }
    for (node, features) in &level.lacks {
        log(format_args!("{node}: its CPU lacks {features}"));
    }
    if !domains.is_empty() {
        log(format_args!("these domains may not move to every host: {}", clean(&Vec::from_iter(domains).join(", "))));
    }
    if let Some(line) = line {
        writeln!(out, "{line}")?;
    }
    Ok(Exit::Ok)
}

fn has_cpuid(enrolment: &Enrolment) -> bool {
    file::parse(enrolment.file.as_bytes()).is_ok_and(|file| file.iter().any(|assignment| assignment.key == "cpuid"))
}
