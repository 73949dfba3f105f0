//! `xen-domctl maintenance NODE on --evacuate`: moves all data off a host's disks. That comes before the maintenance
//! itself, which would make the copies there stale.

use std::io::Write;

use nines_cli::{No, clean, log};
use nines_proto::ctl::MemberState;

use crate::context::Context;
use crate::volume::disks::Disks;

/// Moves the data with pvmove. If interrupted, the running move continues, and the command can be repeated.
pub fn evacuate(context: &Context, node: &str, dry_run: bool) -> anyhow::Result<()> {
    let situation = context.cluster()?.situation()?;
    let host = situation.nodes.get(node).ok_or_else(|| No(format!("{node}: not one of the cluster's nodes")))?;
    if host.state != MemberState::Member {
        return Err(No(format!("{node}: is away, so its data cannot be read; see xen-domctl heal --rebuild")).into());
    }
    if host.report.is_none() && node != situation.node {
        return Err(No(format!("{node}: xen-keeper has not run there, so its disks are unknown")).into());
    }

    let vg_tool = &context.vg_tool;
    let disks = Disks::read(&context.vg_tool, &situation)?;
    let stays = |other: &str| other != node && !situation.is_in_maintenance(other);
    let own = disks.of_host(node).collect::<Vec<_>>();
    let mut moves = Vec::new();
    let mut out = nines_cli::stdout();
    for disk in own.iter().filter(|disk| !disk.volumes.is_empty()) {
        writeln!(out, "{}: {}", disk.path, disk.volumes.iter().map(String::as_str).collect::<Vec<_>>().join(" "))?;
        let destinations = disks.free(disk.group, stays);
        if destinations.is_empty() {
            return Err(No(format!("{node}: no other host has a disk in the group {}", disk.group)).into());
        }
        moves.push([&["--", disk.path], &destinations[..]].concat());
    }
    for domain in situation.held.keys().filter(|domain| situation.is_on(domain, node)) {
        writeln!(out, "{}: moves afterwards", clean(domain))?;
    }
    out.flush()?;

    // Do a test run of all moves first, so that nothing changes unless all data fits.
    for arguments in &moves {
        vg_tool.try_out("pvmove", arguments)?;
    }
    if dry_run {
        return Ok(());
    }

    for disk in own.iter().filter(|disk| disks.free(disk.group, |_| true).contains(&disk.path)) {
        vg_tool.run_shown(&["pvchange", "--quiet", "--allocatable", "n", "--", disk.path])?;
        log(format_args!(
            "{0}: takes no new data from now on, and no rebuilt copies; to undo that: vg-tool pvchange -x y {0}",
            disk.path
        ));
    }
    for arguments in &moves {
        vg_tool.run_shown(&[&["pvmove"], &arguments[..]].concat())?;
    }
    let steps: String = own.iter().map(|disk| format!("vg-tool vgreduce {} {}; ", disk.group, disk.path)).collect();
    log(format_args!(
        "{node}: its disks are empty; when its domains have left: {steps}then on {node}: cluster-leave --remove"
    ));
    Ok(())
}
