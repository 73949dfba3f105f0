//! `xen-domctl explain`: why each host can or cannot run a domain, and what the domain waits for.

use std::io::Write;

use nines_cli::{Exit, No, clean, now};
use nines_proto::ctl::utc;
use nines_proto::records::outages::{CableMove, STORAGE};
use xen_plan::{Board, Standing};

use crate::context::Context;

pub fn explain(context: &Context, name: &str) -> anyhow::Result<Exit> {
    let mut cluster = context.cluster()?;
    let situation = cluster.situation()?;
    let Some(enrolled) = situation.domains.get(name) else {
        return Err(No(format!("{name}: is not enrolled: see xen-domctl enroll")).into());
    };
    let mut out = nines_cli::stdout();
    let standing = situation.standing(name);
    writeln!(out, "{name}: {}", clean(&standing.to_string()))?;
    if let Standing::Waits(_) = standing
        && let Some((host, time)) = situation.next_try(name)
    {
        let left = time.saturating_sub(now());
        writeln!(out, "{name}: the next try is in {left} s, on {host}; xen-domctl start {name} tries now")?;
    }
    if !situation.quorate {
        writeln!(out, "{}: nothing starts while the cluster has no majority", situation.node)?;
    }
    if let Some(moved) = situation.ledgers.get(name).and_then(|ledger| ledger.value.cable_move.as_ref()) {
        let CableMove { time, from, to, bridge } = moved;
        let why = match bridge.as_str() {
            STORAGE => format!("{from} reached fewer disks than the others"),
            _ => format!("the cable of {bridge} was out on {from}"),
        };
        let told = format!("a move to {to} was ordered, because {why}");
        writeln!(out, "{name}: {}: {}", utc(*time), clean(&told))?;
    }

    let board = Board::new(&situation);
    for node in situation.nodes.keys() {
        let reaches_fewer_disks = situation.reaches_fewer_disks_for(name, node);
        let fault = situation.fault(node);
        let hindrance = board.hindrance(name, &enrolled.value, node);
        let unplugged_bridge = situation.unplugged(&enrolled.value, node);
        let told = match (hindrance, unplugged_bridge) {
            (_, Some(bridge)) if situation.is_on(name, node) => format!("has it, but the cable of {bridge} is out"),
            _ if situation.is_on(name, node) && reaches_fewer_disks => {
                "has it, but reaches fewer disks than the others".to_owned()
            }
            _ if situation.is_on(name, node) => "has it".to_owned(),
            (Some(hindrance), _) => hindrance.to_string(),
            (None, Some(bridge)) => format!("is the last choice: the cable of {bridge} is out"),
            (None, None) if fault.is_some() => format!("is the last choice: {}", fault.unwrap_or_default()),
            (None, None) if reaches_fewer_disks => {
                "is a late choice: it reaches fewer disks than the others".to_owned()
            }
            (None, None) => format!("can take it: {} MiB free", board.free(node)),
        };
        writeln!(out, "{node:<16} {}", clean(&told))?;
    }

    let rebuilds = situation.rebuilds(now(), None);
    for rebuild in rebuilds.iter().filter(|it| situation.domain_of(&it.domain).unwrap_or(&it.domain) == name) {
        writeln!(out, "{name}: {} lacks a copy; {}", clean(&rebuild.volume), clean(&rebuild.outlook.to_string()))?;
    }
    for exposure in cluster.exposures(name)? {
        writeln!(out, "{name}: is not protected: {}", clean(&exposure.to_string()))?;
    }
    Ok(Exit::Ok)
}
