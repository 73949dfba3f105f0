//! The N+1 check for domains that are not enrolled, which the hosts' reports call strangers. N+1 means that all
//! enrolled domains still fit after the loss of any one host. A stranger that starts, moves or grows must not take the
//! memory that such a failover needs.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;
use nines_cli::{No, log};
use nines_proto::records::{Enrolment, Keyed, Registration, Report, keys};
use xen_plan::{Gap, Situation};

use super::room::displaced;
use crate::cluster::Cluster;
use crate::context::Context;

/// A report lists at most this many domains that are not enrolled.
const MAX_LISTED_DOMAINS: usize = 32;

/// A domain that is about to take memory on a host: it starts there, moves there, or grows.
pub struct Arrival<'a> {
    pub name: &'a str,
    /// `None`: this host.
    pub host: Option<&'a str>,
    /// All memory that the domain will have there, in MiB.
    pub memory: u64,
}

/// An arrival that leaves some enrolled domain without a place for its failover.
pub struct Crowding;

impl Arrival<'_> {
    /// Refuses the arrival if it would end N+1, unless the domain is enrolled or declared best-effort. Returns
    /// [`Crowding`] if the arrival is allowed although it leaves too little memory. The caller then publishes that.
    pub fn admit(&self, context: &Context, cluster: &mut Cluster) -> anyhow::Result<Option<Crowding>> {
        if context.is_for_keeper {
            return Ok(None);
        }
        let name = self.name;
        let mut now = cluster.situation()?;
        if now.domains.is_empty() || now.domains.contains_key(name) || !now.quorate {
            return Ok(None);
        }
        let host = self.host.unwrap_or(&now.node).to_owned();
        let records = cluster.records()?;
        bring_up_to_date(&mut now, &records);

        let mut next = now.clone();
        let holder = if now.saved.contains_key(name) { None } else { now.held.get(name) };
        if let Some(report) = holder.and_then(|holder| report_of(&mut next, &holder.node)) {
            report.room = report.room.saturating_add(registered_memory(&records, name));
        }
        if let Some(report) = report_of(&mut next, &host) {
            report.room = report.room.saturating_sub(host_memory_for(self.memory));
        }
        let Some(victims) = displaced(&now, next) else { return Ok(None) };

        let leaves_for_maintenance = self.host.is_some() && now.is_in_maintenance(&now.node);
        // While N+1 does not hold anyway, as with a host down, a refusal would only add to the outage.
        let held_before = now.exposures().iter().all(|exposure| exposure.gap != Gap::Host || exposure.lost.is_none());
        ensure!(
            context.is_best_effort || leaves_for_maintenance || !held_before,
            No(format!("{name}: would take the memory for a failover: {victims}; --best-effort accepts that"))
        );
        log(format_args!("{name}: leaves too little memory: {victims}"));
        Ok(Some(Crowding))
    }
}

impl Crowding {
    /// Corrects the hosts' reports, once the domain has arrived. Their keepers would do that only after a while, and until
    /// then the enrolled domains would be called protected.
    pub fn publish(self, cluster: &mut Cluster) {
        if let Err(error) = write_reports(cluster) {
            log(format_args!("the other hosts learn of the lack of memory later: {error:#}"));
        }
    }
}

fn write_reports(cluster: &mut Cluster) -> anyhow::Result<()> {
    loop {
        cluster.catch_up()?;
        let reported = cluster.situation()?;
        let mut now = reported.clone();
        bring_up_to_date(&mut now, &cluster.records()?);
        let mut reports = now.nodes.iter().filter_map(|(host, node)| Some((host, node.report.as_ref()?)));
        let outdated = reports.find(|(host, it)| now.is_member(host) && reported.report(host) != Some(&it.value));
        let Some((host, Keyed { revision, value })) = outdated else { return Ok(()) };
        cluster.replace(keys::host(host), Some(serde_json::to_string(value)?), *revision)?;
    }
}

/// Corrects each host's report for the domains that have come or gone since, and are not enrolled. A keeper reports only
/// a change that lasts.
fn bring_up_to_date(situation: &mut Situation, records: &BTreeMap<String, Keyed<Registration>>) {
    for (host, node) in &mut situation.nodes {
        let Some(Keyed { value: report, .. }) = &mut node.report else { continue };
        // A full list may lack domains that the room allows for.
        if report.strangers.len() >= MAX_LISTED_DOMAINS {
            continue;
        }
        let is_there = |name: &String| situation.held.get(name).is_some_and(|holder| holder.node == *host);
        let has_memory = |name: &String| is_there(name) && !situation.saved.contains_key(name);
        let (staying, gone): (_, BTreeSet<_>) = std::mem::take(&mut report.strangers).into_iter().partition(has_memory);
        report.strangers = staying;
        for name in &gone {
            report.room = report.room.saturating_add(registered_memory(records, name));
        }
        for name in situation.held.keys().filter(|name| has_memory(name) && !situation.domains.contains_key(*name)) {
            if report.strangers.len() < MAX_LISTED_DOMAINS && !report.strangers.contains(name) {
                report.strangers.insert(name.clone());
                report.room = report.room.saturating_sub(registered_memory(records, name));
            }
        }
    }
}

fn report_of<'a>(situation: &'a mut Situation, host: &str) -> Option<&'a mut Report> {
    Some(&mut situation.nodes.get_mut(host)?.report.as_mut()?.value)
}

/// The host memory that the domain took at its last start or `mem-set`, in MiB.
fn registered_memory(records: &BTreeMap<String, Keyed<Registration>>, name: &str) -> u64 {
    records.get(name).and_then(|record| record.value.memory).map_or(0, host_memory_for)
}

/// The host memory that a guest with `memory` MiB takes, including Xen's overhead.
fn host_memory_for(memory: u64) -> u64 {
    Enrolment { memory, vcpus: 1, ..Enrolment::default() }.takes()
}
