//! `xen-domctl list`: lists this host's domains in the format of xm. With `--cluster` it lists the domains of all
//! hosts, from the cluster's locks and keys, and adds what xl knows of those on this host.

use std::io::Write;

use nines_cli::{Exit, No, clean, log};
use nines_proto::ctl::utc;
use nines_proto::records::{Registration, keys};
use serde::Serialize;
use xen_host::identity::Identities;
use xen_host::monitor;
use xen_host::notes::RunDir;
use xen_host::row::{Row, away};
use xen_plan::{Board, Situation, Standing};

use crate::cluster::Held;
use crate::cmd::tend;
use crate::context::Context;

/// Lists the domains with these names or ids, or all if there are none.
pub fn local(context: &Context, wanted: &[String], json: bool) -> anyhow::Result<Exit> {
    let mut rows = context.xl.list()?;
    let is_named = |row: &Row, typed: &String| row.name == *typed || row.id.to_string() == *typed;
    if let Some(missing) = wanted.iter().find(|typed| !rows.iter().any(|row| is_named(row, typed))) {
        return Err(No(format!("{missing}: does not run on this host; see xen-domctl list --cluster")).into());
    }
    rows.retain(|row| wanted.is_empty() || wanted.iter().any(|typed| is_named(row, typed)));

    let mut out = nines_cli::stdout();
    if json {
        for row in &rows {
            writeln!(out, "{}", serde_json::to_string(row)?)?;
        }
    } else {
        writeln!(out, "{:<32} {:>5} {:>6} {:>5}  {:<6} {:>9}", "Name", "ID", "Mem", "VCPUs", "State", "Time(s)")?;
        for Row { name, id, memory, vcpus, state, time, .. } in &rows {
            writeln!(out, "{name:<32} {id:>5} {memory:>6} {vcpus:>5}  {state:<6} {time:>9.1}")?;
        }
    }
    Ok(Exit::Ok)
}

/// A domain of the cluster. `running`, `id` and `state` are there only for domains of this host.
#[derive(Debug, Default, Serialize, PartialEq)]
pub struct Entry {
    pub name: String,
    pub host: String,
    /// When the host got the domain's lock, in seconds since 1970.
    since: u64,
    /// The host that the domain is moving to.
    #[serde(skip_serializing_if = "Option::is_none")]
    offered_to: Option<String>,
    /// Whether xl lists the domain, or is about to start it again. Only the domain's own host knows.
    #[serde(skip_serializing_if = "Option::is_none")]
    running: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    memory: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<String>,
    /// xl lists the domain, but it has shut down, and no process of xl is about to remove it.
    #[serde(skip_serializing_if = "Option::is_none")]
    ended: Option<bool>,
    /// `xen-domctl tend` has work to do for the domain.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    untended: bool,
    /// The id of a copy that has one of xl's names for a migration, if xl lists no other copy.
    #[serde(skip_serializing_if = "Option::is_none")]
    half_moved: Option<u32>,
    /// The domain does not run, and Xen cannot remove the rest of an earlier run.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    zombie: bool,
    /// The file that the domain was saved to, as HOST:PATH.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub saved: Option<String>,
    /// For enrolled domains: `up`, `hangs`, `lost`, `starts`, `waits`, `stopped` or `given-up`.
    #[serde(skip_serializing_if = "Option::is_none")]
    kept: Option<&'static str>,
    /// Why an enrolled or saved domain is not up.
    #[serde(skip_serializing_if = "Option::is_none")]
    why: Option<String>,
    /// Where an enrolled domain last ran, while no host has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    last_host: Option<String>,
    /// Why each host cannot take a domain that waits.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    hindrances: Vec<String>,
}

impl Entry {
    /// The remark after the state of a domain that does not run: why, what it waits for, and where it last ran.
    fn remark(&self) -> String {
        let Some(why) = &self.why else { return String::new() };
        let last = self.last_host.as_ref().map(|host| format!("last ran on {host}"));
        let parts: Vec<_> = std::iter::once(why).chain(&self.hindrances).chain(&last).map(String::as_str).collect();
        format!(" ({})", clean(&parts.join("; ")))
    }
}

/// The cluster's domains, sorted by name.
pub fn entries(context: &Context) -> anyhow::Result<Vec<Entry>> {
    let mut cluster = context.cluster()?;
    let status = cluster.client.status()?;
    if !status.quorate {
        let reason = status.reason.as_deref().unwrap_or("no reason given");
        log(format_args!("not quorate: {reason}; this is the last state this host has seen"));
    }

    let held = cluster.domains()?;
    // xl adds only details of this host's domains. A witness has neither, and the list is useful without them.
    let has_domains = held.iter().any(|held| held.holder.node == status.node);
    let mut rows = None;
    if has_domains {
        match context.xl.list() {
            Ok(listed) => rows = Some(listed),
            Err(error) => log(format_args!("{error:#}")),
        }
    }
    // From Xen 4.20 on, xl's process also stays with the suspended copy that a migration leaves.
    let has_left = |name: &str| rows.iter().flatten().any(|row| row.name == away(name));
    let reboots = |name: &str| !has_left(name) && monitor::of(name).is_ok_and(|monitor| monitor.is_some());
    let run = RunDir::open()?;
    let identities = Identities::read(&run).unwrap_or_default();
    let find = |name: &str| {
        let rows = identities.of(name).among(rows.as_deref().unwrap_or_default());
        rows.into_iter().find(|row| !row.is_half_moved())
    };
    let find_if_listed = if rows.is_some() { Some(&find) } else { None };
    let mut entries = merge(held, &status.node, find_if_listed, reboots);

    let situation = cluster.situation()?;
    for entry in entries.iter_mut().filter(|entry| entry.id.is_some()) {
        let is_enrolled = situation.domains.contains_key(&entry.name);
        let is_left_offered = entry.offered_to.is_some() && !run.is_guarded(&entry.name);
        entry.untended = find(&entry.name).is_some_and(|row| {
            tend::due(&run, &entry.name, &row, is_enrolled).is_some() || (is_left_offered && tend::has_stayed(&row))
        });
    }
    for entry in entries.iter_mut().filter(|entry| entry.running.is_some() && entry.id.is_none()) {
        let identity = identities.of(&entry.name);
        let rows = rows.as_deref().unwrap_or_default();
        entry.half_moved = identity.among(rows).first().map(|row| row.id);
        entry.zombie = identity.has_zombie(rows);
    }
    add_enrolled(&mut entries, &situation);
    add_saved(&mut entries, &situation);

    let (_, registry) = cluster.client.last_seen_keys(keys::REGISTRY)?;
    for entry in entries.iter_mut().filter(|entry| entry.running.is_none()) {
        let key = keys::registry(&entry.name);
        let record = if entry.host.is_empty() { None } else { registry.binary_search_by(|it| it.key.cmp(&key)).ok() };
        let started = record.and_then(|at| serde_json::from_str::<Registration>(&registry[at].value).ok()?.memory);
        entry.memory = started.or(situation.domains.get(&entry.name).map(|enrolled| enrolled.value.memory));
    }
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(entries)
}

pub fn cluster(context: &Context, json: bool) -> anyhow::Result<Exit> {
    let entries = entries(context)?;
    let mut out = nines_cli::stdout();
    if json {
        for entry in &entries {
            writeln!(out, "{}", serde_json::to_string(entry)?)?;
        }
        return Ok(Exit::Ok);
    }
    writeln!(
        out,
        "{:<32} {:<16} {:<23} {:<16} {:>5} {:>6}  State",
        "Name", "Host", "Since", "Offered-to", "ID", "Mem"
    )?;
    for entry in &entries {
        let shown = |value: Option<u64>| value.map_or_else(|| "-".to_owned(), |value| value.to_string());
        let state = match (&entry.state, entry.running) {
            _ if entry.saved.is_some() => "saved",
            _ if entry.why.is_some() => entry.kept.unwrap_or("-"),
            (Some(state), _) => state.as_str(),
            (None, Some(false)) => "ended",
            (None, Some(true)) => "reboots",
            (None, None) => entry.kept.unwrap_or("started"),
        };
        writeln!(
            out,
            "{:<32} {:<16} {:<23} {:<16} {:>5} {:>6}  {state}{}",
            entry.name,
            if entry.host.is_empty() { "-" } else { &entry.host },
            if entry.host.is_empty() { "-".to_owned() } else { utc(entry.since) },
            entry.offered_to.as_deref().unwrap_or("-"),
            shown(entry.id.map(u64::from)),
            shown(entry.memory),
            entry.remark(),
        )?;
    }
    Ok(Exit::Ok)
}

/// Adds what xl knows of this host's domains. `find` is `None` if xl does not answer. `reboots` says whether a domain
/// that xl does not list will be back.
fn merge(
    held: Vec<Held>,
    node: &str,
    find: Option<&impl Fn(&str) -> Option<Row>>,
    reboots: impl Fn(&str) -> bool,
) -> Vec<Entry> {
    held.into_iter()
        .map(|Held { domain, holder }| {
            let here = if holder.node == node { find } else { None };
            let row = here.and_then(|find| find(&domain));
            Entry {
                running: here.map(|_| row.is_some() || reboots(&domain)),
                ended: row.as_ref().is_some_and(|row| row.has_ended() && !reboots(&domain)).then_some(true),
                name: domain,
                host: holder.node,
                since: holder.since,
                offered_to: holder.offered_to.map(|(to, _)| to),
                id: row.as_ref().map(|row| row.id),
                memory: row.as_ref().map(|row| row.memory),
                state: row.map(|row| row.state),
                ..Entry::default()
            }
        })
        .collect()
}

/// Marks the enrolled domains, and adds those that no host has. They have an empty host.
fn add_enrolled(entries: &mut Vec<Entry>, situation: &Situation) {
    let board = Board::new(situation);
    for (name, enrolled) in &situation.domains {
        let standing = situation.standing(name);
        if let Some(entry) = entries.iter_mut().find(|entry| entry.name == *name) {
            entry.kept = Some(standing.word());
            entry.why = if standing.is_up() { None } else { Some(standing.detail()) };
        } else {
            let place = situation.ledgers.get(name).and_then(|ledger| ledger.value.place.as_ref());
            let last_host = place.map(|place| place.host.clone());
            let hindrances = if matches!(standing, Standing::Waits(_)) {
                board.hindrances(name, &enrolled.value)
            } else {
                Vec::new()
            };
            entries.push(Entry {
                name: name.clone(),
                kept: Some(standing.word()),
                why: Some(standing.detail()),
                last_host,
                hindrances,
                ..Entry::default()
            });
        }
    }
}

/// Marks the saved domains, and adds entries for those that are not listed yet.
fn add_saved(entries: &mut Vec<Entry>, situation: &Situation) {
    for (name, saved) in &situation.saved {
        if entries.iter().all(|entry| entry.name != *name) {
            entries.push(Entry { name: name.clone(), ..Entry::default() });
        }
        // Skip a domain that xl lists: it is being saved or restored right now.
        for entry in entries.iter_mut().filter(|entry| entry.name == *name && entry.id.is_none()) {
            entry.saved = Some(format!("{}:{}", saved.host, saved.file));
            entry.why = Some(saved.told());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nines_proto::ctl::LockHolder;
    use nines_testkit::locks::holder;

    fn held(domain: &str, node: &str) -> Held {
        let holder = LockHolder { since: 5, offered_to: Some(("n3".into(), 9)), ..holder(node) };
        Held { domain: domain.into(), holder }
    }

    #[test]
    fn a_domain_that_xl_is_about_to_remove_has_not_ended_yet() {
        let ended = |state: &str, watched: bool| {
            let name = "a".into();
            let state = state.into();
            let uuid = String::new();
            let row = Row { name, id: 4, memory: 64, vcpus: 1, state, time: 1.0, uuid };
            merge(vec![held("a", "n1")], "n1", Some(&|_: &str| Some(row.clone())), |_| watched)[0].ended
        };
        assert_eq!([ended("---sc-", false), ended("---sc-", true)], [Some(true), None]);
        assert_eq!([ended("---ss-", false), ended("-b----", false)], [None, None]);
    }

    #[test]
    fn this_hosts_domains_show_their_state_and_the_others_their_host() {
        let name = "a".into();
        let state = "-b----".into();
        let uuid = String::new();
        let row = Row { name, id: 4, memory: 64, vcpus: 1, state, time: 1.0, uuid };
        let entries = merge(
            vec![held("a", "n1"), held("b", "n1"), held("reboots", "n1"), held("c", "n2")],
            "n1",
            Some(&|name: &str| Some(row.clone()).filter(|row| row.name == name)),
            |name| name == "reboots",
        );
        let told: Vec<_> = entries.iter().map(|entry| (entry.running, entry.id, entry.host.as_str())).collect();
        assert_eq!(
            told,
            [(Some(true), Some(4), "n1"), (Some(false), None, "n1"), (Some(true), None, "n1"), (None, None, "n2")]
        );
        assert_eq!(
            serde_json::to_string(&entries[3]).unwrap(),
            r#"{"name":"c","host":"n2","since":5,"offered_to":"n3"}"#
        );
    }
}
