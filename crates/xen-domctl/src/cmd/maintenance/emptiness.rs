//! `xen-domctl maintenance NODE`: shows whether a host may be switched off, and what prevents that.

use std::io::Write;

use nines_cli::{Exit, clean};
use nines_proto::records::copies::{self, Copy};
use nines_proto::records::{Enrolment, Maintenance};
use serde::Serialize;
use xen_host::notes::RunDir;
use xen_plan::{Board, Exposure, Gap, Situation};

use crate::cluster::Cluster;
use crate::migrate::source::underway::{Migration, migrations};

/// Whether a host may be switched off, and why not. The fields are those of `--json`.
#[derive(Debug, Default, Serialize)]
pub struct Emptiness {
    pub node: String,
    /// The host is in maintenance.
    pub on: bool,
    /// A person has begun the maintenance, so it does not end at the next boot.
    pub lasting: bool,
    /// The host may be switched off.
    pub empty: bool,
    pub domains: Vec<Listed>,
    /// The reasons why the host's disks or its vote are still needed. They are checked only when the host has no domain.
    pub needed: Vec<Needed>,
    /// The migrations away from the host. They are known only if this command runs on that host.
    pub migrations: Vec<Migration>,
    /// A shutdown of the host would hand its vote over. That is checked together with `needed`.
    #[serde(skip)]
    pub hands_vote_over: bool,
}

/// A domain that is on the host, or is about to arrive there.
#[derive(Debug, Serialize)]
pub struct Listed {
    pub name: String,
    pub state: State,
    pub why: String,
}

/// How far a domain's move has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum State {
    Moves,
    /// It waits for its turn.
    Queued,
    /// No host can take it now.
    Waits,
    Failed,
    /// It is migrating to the host.
    Arrives,
    /// The maintenance has ended, and the domain will move back to the host.
    Returns,
    /// The maintenance has ended, and the domain cannot move back.
    Stays,
}

/// A reason why a running domain would hang, or lose its data, without the host.
#[derive(Debug, Default, Serialize)]
pub struct Needed {
    pub why: String,
    /// The need is temporary: a keeper is about to stop using the copy on this host, or to start a domain.
    pub passing: bool,
    /// The host's vote is needed, and not its disks.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub vote: bool,
    /// A volume's host is unknown, so it may be this one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unknown: bool,
    /// The need ends with a resync, which has come so far.
    #[serde(skip)]
    pub resync_percent: Option<u8>,
}

pub fn show(cluster: &mut Cluster, node: &str, json: bool) -> anyhow::Result<Exit> {
    let answer = Emptiness::of(cluster, node)?;
    let mut out = nines_cli::stdout();
    if json {
        writeln!(out, "{}", serde_json::to_string(&answer)?)?;
    } else {
        for line in answer.lines() {
            writeln!(out, "{}", clean(&line))?;
        }
    }
    Ok(if answer.empty { Exit::Ok } else { Exit::No })
}

impl Emptiness {
    pub fn of(cluster: &mut Cluster, node: &str) -> anyhow::Result<Self> {
        let (answer, _) = read_domains(cluster, node)?;
        if !answer.on || answer.domains.iter().any(|domain| domain.state != State::Arrives) {
            return Ok(answer);
        }

        // Remaining domains can be listed without quorum. But to report an empty host, the locks must be up to date.
        cluster.catch_up()?;
        let (mut answer, situation) = read_domains(cluster, node)?;
        answer.needed = needed(cluster, &situation, node)?;
        answer.hands_vote_over = situation.hands_vote_over(node);
        answer.empty = answer.on && answer.domains.is_empty() && answer.needed.is_empty();
        Ok(answer)
    }

    /// What keeps the host from being empty.
    pub fn reasons(&self) -> Vec<String> {
        let domains = self.domains.iter().map(|domain| format!("{}: {}", domain.name, domain.why));
        domains.chain(self.needed.iter().map(|needed| needed.why.clone())).collect()
    }

    pub fn needs_only_vote(&self) -> bool {
        !self.needed.is_empty() && self.needed.iter().all(|needed| needed.vote)
    }

    fn lines(&self) -> Vec<String> {
        let node = &self.node;
        let mut lines = self.reasons();
        if !self.on {
            lines.insert(0, format!("{node}: not in maintenance"));
        } else if self.empty {
            lines.push(format!("{node}: empty, may be switched off"));
        } else if self.domains.is_empty() {
            let what = if self.needs_only_vote() { "its vote is" } else { "its disks are" };
            lines.push(format!("{node}: runs no domain, but {what} needed"));
        }
        lines
    }
}

/// The answer without `needed` and `empty`, and the situation that it comes from.
fn read_domains(cluster: &mut Cluster, node: &str) -> anyhow::Result<(Emptiness, Situation)> {
    // An accepted offer becomes a lock. Reading offers before locks cannot miss a domain that arrives in between.
    let offers = cluster.domains()?;
    let situation = cluster.with_fencing()?;
    let maintenance = situation.nodes.get(node).and_then(|host| host.maintenance.clone()).unwrap_or_default().value;
    let mut domains = Vec::new();
    if maintenance.on {
        let board = Board::new(&situation);
        let own = situation.held.keys().filter(|name| situation.is_on(name, node));
        domains.extend(own.map(|name| leaving(&situation, &board, &maintenance, name)));
        let arriving = offers.into_iter().filter(|held| {
            held.holder.offered_to.as_ref().is_some_and(|(to, _)| to == node) && !situation.is_on(&held.domain, node)
        });
        domains.extend(arriving.map(|held| {
            let why = format!("arrives from {}, by a migration that began before the maintenance", held.holder.node);
            Listed { name: held.domain, state: State::Arrives, why }
        }));
    } else {
        domains.extend(maintenance.moves.iter().map(|(name, moved)| {
            let (state, why) = match situation.mismatch(name, node) {
                Some(mismatch) => (State::Stays, format!("cannot return from {}: {mismatch}", moved.to)),
                None => (State::Returns, format!("returns from {} when its copies on {node} are filled", moved.to)),
            };
            Listed { name: name.clone(), state, why }
        }));
    }

    // Only root can read the folder. Other users get the answer without the migrations.
    let run = if situation.node == node { RunDir::open().ok() } else { None };
    let migrations = run.and_then(|run| migrations(&run).ok()).unwrap_or_default();
    let on = maintenance.on;
    let lasting = maintenance.on && maintenance.lasting;
    Ok((Emptiness { node: node.into(), on, lasting, domains, migrations, ..Emptiness::default() }, situation))
}

/// The progress of a domain that has to leave its host.
fn leaving(situation: &Situation, board: &Board<'_>, maintenance: &Maintenance, name: &str) -> Listed {
    // For a domain that is not enrolled, only its own keeper knows the needs. So defaults are used here.
    let stranger = Enrolment::default();
    let enrolment = situation.domains.get(name).map_or(&stranger, |enrolled| &enrolled.value);
    let (state, why) = match maintenance.moves.get(name) {
        Some(moved) if moved.failed.is_empty() => (State::Moves, format!("moves to {}", moved.to)),
        Some(moved) => {
            let next = "move or stop it, or type the maintenance's `on' again for another try";
            (State::Failed, format!("not moved: {}; {next}", moved.failed))
        }
        None if situation.stays_saved(name).is_some() => (State::Queued, "is saved, and gives up its lock".into()),
        None if board.choose(name, enrolment).is_some() => (State::Queued, "waits for its turn".into()),
        None => {
            let hindrances = board.hindrances(name, enrolment).join("; ");
            (State::Waits, format!("waits for a host that can take it ({hindrances})"))
        }
    };
    Listed { name: name.to_owned(), state, why }
}

/// A message that `volume` is the only copy in sync, with the resync progress of the stale copies. `None`: it is no
/// copy of a mirror.
pub fn last_copy(situation: &Situation, domain: &str, volume: &str) -> Option<String> {
    let copies = situation.copies.get(domain)?;
    let copy = copies.iter().find(|copy| copy.volume == volume)?;
    let mut text = format!("only {volume}, on this host's disks, has all its data");
    for old in copies.iter().filter(|old| !old.is_in_sync() && old.array == copy.array) {
        text += &format!(" ({} is {})", old.volume, old.progress().unwrap_or_else(|| "not being filled".into()));
    }
    Some(text)
}

/// The progress of the furthest resync of a copy in the mirror of `volume`. `None`: none is under way.
fn resync_percent(situation: &Situation, domain: &str, volume: &str) -> Option<u8> {
    let copies = situation.copies.get(domain)?;
    let array = &copies.iter().find(|copy| copy.volume == volume)?.array;
    let stale = copies.iter().filter(|copy| copy.array == *array && !copy.is_in_sync() && !situation.is_away(copy));
    stale.filter(|copy| copy.progress().is_some()).map(|copy| copy.percent().unwrap_or(0)).max()
}

fn needed(cluster: &mut Cluster, situation: &Situation, node: &str) -> anyhow::Result<Vec<Needed>> {
    let unknown = |why| Needed { why: format!("{why}; its volumes may be on this host's disks"), ..Needed::default() };
    let (_, unreadable_records) = copies::entries(&mut cluster.client)?;
    let mut needed: Vec<_> = unreadable_records.into_iter().map(unknown).collect();

    let stops = situation.stops_without(node);
    let advice = match situation.going_before(node).first() {
        Some(first) => format!("{first} is in maintenance too, and goes first"),
        None => "see cluster-stat".to_owned(),
    };
    for Exposure { domain, gap, .. } in &stops {
        let why = match gap {
            Gap::Data(volume) => last_copy(situation, domain, volume)
                .unwrap_or_else(|| format!("{volume} has no mirror, and is on this host's disks; stop the domain")),
            Gap::UnknownHome(volume) => {
                format!(
                    "{volume} may be on this host's disks, because its host is unknown; see vg-tool pvs -o +pv_host"
                )
            }
            _ if situation.hands_vote_over(node) => format!(
                "would stop if this host lost its power, because the others have no majority until a shutdown hands \
                 its vote over; {advice}"
            ),
            _ => format!("would stop, because the other hosts have no majority without this one; {advice}"),
        };
        let vote = *gap == Gap::Stall;
        let unknown = matches!(gap, Gap::UnknownHome(_));
        let resync_percent = match gap {
            Gap::Data(volume) => resync_percent(situation, domain, volume),
            _ => None,
        };
        needed.push(Needed { why: format!("{domain}: {why}"), passing: false, vote, unknown, resync_percent });
    }

    for domain in situation.starts_that_need_vote_of(node) {
        let why = format!("{domain}: is about to start on another host, which needs this one's vote for that");
        needed.push(Needed { why, passing: true, vote: true, ..Needed::default() });
    }

    for (domain, copies) in situation.copies.iter().filter(|(domain, _)| situation.held.contains_key(*domain)) {
        let is_last = |copy: &Copy| stops.iter().any(|it| it.gap == Gap::Data(copy.volume.clone()));
        for copy in copies.iter().filter(|copy| copy.is_in_sync() && copy.home == node && !is_last(copy)) {
            let why = format!("{domain}: still uses {}; vg-keeper is about to change that", copy.volume);
            needed.push(Needed { why, passing: true, ..Needed::default() });
        }
    }
    Ok(needed)
}
