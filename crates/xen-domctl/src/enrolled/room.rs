//! The N+1 check for commands that take more memory: every enrolled domain must still fit after the loss of a host.

use nines_cli::{No, log};
use nines_proto::ctl::MemberState;
use nines_proto::records::{Enrolment, Keyed, keys};
use xen_plan::{Exposure, Node, Situation};

use crate::cluster::Cluster;
use crate::context::Context;

/// A message names at most this many domains.
const MAX_NAMED_DOMAINS: usize = 5;

/// Refuses to enroll a domain if it or other domains would fit on no host after the loss of a host.
pub fn check_place(situation: &Situation, name: &str, enrolment: &Enrolment) -> Result<(), No> {
    let verb = if situation.domains.contains_key(name) { "changed" } else { "enrolled" };
    let lacks_report = |(_, node): &(&String, &Node)| node.state == MemberState::Member && node.report.is_none();
    let silent: Vec<_> = situation.nodes.iter().filter(lacks_report).map(|(name, _)| name.as_str()).collect();
    let hint = if silent.is_empty() { String::new() } else { format!(" (no xen-keeper on {})", silent.join(", ")) };
    if situation.nodes.values().all(|node| node.report.is_none()) {
        return Err(No(format!("{name}: not {verb}: no host would start it{hint}")));
    }
    match displaced_by(situation, name, enrolment) {
        None => Ok(()),
        Some(victims) => Err(No(format!(
            "{name}: not {verb}: {victims}{hint}; --best-effort reserves no failover memory for {name}"
        ))),
    }
}

/// A text that names the domains which would fit on no host because of the domain `name`. `None`: all fit.
fn displaced_by(situation: &Situation, name: &str, enrolment: &Enrolment) -> Option<String> {
    describe_victims(&situation.crowded_out_by(name, enrolment))
}

/// A text that names the domains which fit on some host in `now`, and on no host in `next`. `None`: there are none.
pub fn displaced(now: &Situation, next: Situation) -> Option<String> {
    describe_victims(&now.clone().crowded_out_in(next))
}

fn describe_victims<'a>(victims: impl IntoIterator<Item = &'a Exposure>) -> Option<String> {
    let told = |victim: &Exposure| match &victim.lost {
        Some(lost) => format!("{} would fit on no host if {lost} were lost", victim.domain),
        None => format!("{} fits on no host", victim.domain),
    };
    let told: Vec<_> = victims.into_iter().take(MAX_NAMED_DOMAINS).map(told).collect();
    (!told.is_empty()).then(|| told.join(", "))
}

/// Refuses to grow an enrolled domain to `size` MiB if some domain would then fit nowhere after the loss of a host.
pub fn check_growth(cluster: &mut Cluster, name: &str, size: u64) -> anyhow::Result<()> {
    let grows = |enrolled: Keyed<Enrolment>| !enrolled.value.best_effort && size > enrolled.value.memory;
    if !cluster.last_seen_enrolment(name)?.is_some_and(grows) {
        return Ok(());
    }
    let now = cluster.situation()?;
    let mut next = now.clone();
    next.domains.entry(name.to_owned()).and_modify(|enrolled| enrolled.value.memory = size);
    let Some(victims) = displaced(&now, next) else { return Ok(()) };
    Err(No(format!("{name}: not changed: {victims}; enroll --best-effort reserves no failover memory for {name}"))
        .into())
}

/// Subtracts `more` MiB from the room in this host's report. The keeper would measure the change only after a while,
/// and another command could allocate the same memory meanwhile.
pub fn note_growth(cluster: &mut Cluster, more: u64) -> anyhow::Result<()> {
    loop {
        let mut situation = cluster.situation()?;
        let own = situation.nodes.remove(&situation.node).and_then(|own| own.report);
        let Some(Keyed { revision, mut value }) = own else { return Ok(()) };
        if more == 0 {
            return Ok(());
        }
        value.room = value.room.saturating_sub(more);
        if cluster.replace(keys::host(&situation.node), Some(serde_json::to_string(&value)?), revision)? {
            return Ok(());
        }
        cluster.catch_up()?;
    }
}

/// Warns if a domain that a person has started again leaves too little memory for other domains.
pub fn warn_if_crowded(context: &Context, name: &str) -> anyhow::Result<()> {
    let situation = context.cluster()?.situation()?;
    let enrolled = situation.domains.get(name).filter(|enrolled| !enrolled.value.best_effort);
    if let Some(victims) = enrolled.and_then(|enrolled| displaced_by(&situation, name, &enrolled.value)) {
        log(format_args!("{name}: leaves too little memory: {victims}"));
    }
    Ok(())
}
