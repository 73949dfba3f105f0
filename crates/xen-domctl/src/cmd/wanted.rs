//! `xen-domctl start`, `stop` and `restart`. They write what is wanted of an enrolled domain, and then only watch. The
//! keepers do the work, so it goes on without this process, however slow the guest is.

use std::io::Write;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use nines_cli::{Exit, No, clean, log};
use nines_proto::records::outages::Why;
use nines_proto::records::{Enrolment, Keyed, Part, Reason, Wanted, keys};
use serde_json::json;
use xen_plan::{Board, Situation, Standing};

use crate::cluster::Cluster;
use crate::context::Context;
use crate::enrolled::room::warn_if_crowded;
use crate::history;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long all hosts may refuse the domain before the command gives up. One may be just freeing memory.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Debug, clap::Args)]
pub struct Order {
    domain: String,
    /// How many seconds to wait for the result; after that the cluster still goes on trying
    #[arg(long, value_name = "SECS", default_value_t = 900)]
    wait: u64,
    /// Print one JSON object that says whether anything has changed
    #[arg(long)]
    json: bool,
}

/// Which of the three commands was typed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wish {
    Start,
    Stop,
    Restart,
}

pub fn want(context: &Context, order: &Order, wish: Wish) -> anyhow::Result<Exit> {
    let name = &order.domain;
    let began = Instant::now();
    xen_host::domain::check_name(name).map_err(anyhow::Error::msg)?;
    let Written { changed, asked } = write(&mut context.cluster()?, order, wish, began)?;
    if changed {
        history::record_command(context, name);
    }
    let host = watch(context, order, wish, asked, began)?;
    if changed && wish == Wish::Start {
        warn_if_crowded(context, name)?;
    }
    let text = host.as_ref().map_or(format!("{name}: is stopped"), |host| format!("{name}: runs on {host}"));
    let object = json!({ "name": name, "changed": changed, "host": host }).to_string();
    writeln!(nines_cli::stdout(), "{}", if order.json { object } else { text })?;
    Ok(Exit::Ok)
}

/// What [`write()`] has done.
struct Written {
    /// The enrolment has changed.
    changed: bool,
    /// The run of the domain that is asked to end, by the time at which its host got the lock. `None`: no run is to
    /// end.
    asked: Option<u64>,
}

fn enrolled<'a>(situation: &'a Situation, name: &str) -> Result<&'a Keyed<Enrolment>, No> {
    let found = situation.domains.get(name).filter(|it| it.value.why != Reason::BeingEnrolled);
    found.ok_or_else(|| {
        No(format!("{name}: is not enrolled: see xen-domctl enroll, or use create, shutdown and reboot"))
    })
}

/// Writes the wanted state to the enrolment.
fn write(cluster: &mut Cluster, order: &Order, wish: Wish, began: Instant) -> anyhow::Result<Written> {
    let name = &order.domain;
    cluster.catch_up()?;
    loop {
        let situation = cluster.situation()?;
        let Keyed { revision, value: former } = enrolled(&situation, name)?;
        let holder = situation.held.get(name);
        if let Some(saved) = situation.saved.get(name) {
            bail!(No(format!("{name}: is {}", saved.told())));
        }
        refuse_paused(&situation, name)?;

        // A guest that is shutting down cannot be called back, so a start then becomes a restart. But if the guest
        // ignores the request to shut down, a start withdraws that request.
        let withdraws_request = wish == Wish::Start && situation.is_deaf(name);
        let must_end = wish != Wish::Start || (situation.is_asked_to_end(name) && !withdraws_request);
        let ending = if must_end { holder } else { None };
        if let Some(holder) = ending.filter(|holder| situation.is_member(&holder.node)) {
            check_keeper(&situation, name, &holder.node)?;
            if wish == Wish::Restart {
                check_place(&situation, name, former)?;
            }
            if holder.moving {
                ensure!(began.elapsed().as_secs() < order.wait, No(format!("{name}: is moving: try again")));
                sleep(POLL_INTERVAL);
                continue;
            }
        }

        let (state, why) = match wish {
            Wish::Stop => {
                let command = format!("stop, by {} on {}", history::login_user(), situation.node);
                (Wanted::Stopped, Reason::Typed { command })
            }
            Wish::Start | Wish::Restart => (Wanted::Up, Reason::None),
        };
        let asked = ending.map(|holder| holder.since);
        // A new revision of the enrolment ends the keepers' pauses between their tries.
        let retries = wish != Wish::Stop && !situation.is_started(name) && situation.refusal(name).is_some();
        let is_asked_already = (asked.is_none() && !withdraws_request) || asked == former.asked;
        if former.state == state && !retries && is_asked_already {
            return Ok(Written { changed: false, asked });
        }
        let value = serde_json::to_string(&Enrolment { state, why, asked, ..former.clone() })?;
        if cluster.replace(keys::domain(name), Some(value), *revision)? {
            if withdraws_request {
                log(format_args!(
                    "{name}: was asked to shut down before; if it is only slow to shut down, it will stay off: then start it again"
                ));
            }
            return Ok(Written { changed: true, asked });
        }
    }
}

/// A paused guest neither runs nor shuts down.
fn refuse_paused(situation: &Situation, name: &str) -> Result<(), No> {
    let Some(holder) = situation.held.get(name).filter(|it| situation.is_member(&it.node) && situation.is_paused(name))
    else {
        return Ok(());
    };
    Err(No(format!("{name}: is paused on {}: first type there: xen-domctl unpause {name}", holder.node)))
}

fn check_keeper(situation: &Situation, name: &str, host: &str) -> anyhow::Result<()> {
    let report = situation.nodes.get(host).and_then(|node| node.report.as_ref());
    let is_kept = report.is_some_and(|report| !report.value.missing.contains(&Part::XenKeeper));
    ensure!(
        is_kept,
        No(format!("{name}: is on {host}, whose xen-keeper does not run: use xen-domctl shutdown {name}"))
    );
    Ok(())
}

/// Refuses to shut a guest down that no host could start again.
fn check_place(situation: &Situation, name: &str, enrolment: &Enrolment) -> Result<(), No> {
    let mut after = situation.clone();
    after.held.remove(name);
    // The room of its host does not have the memory of a guest that was just enrolled.
    let reports = after.nodes.values_mut().flat_map(|node| &mut node.report);
    for report in reports.filter(|report| report.value.strangers.contains(name)) {
        report.value.room = report.value.room.saturating_add(enrolment.takes());
    }
    match refusal(&after, name, enrolment) {
        Some(why) => Err(No(format!("{name}: is left running, because {}", clean(&why)))),
        None => Ok(()),
    }
}

fn refusal(situation: &Situation, name: &str, enrolment: &Enrolment) -> Option<String> {
    let hindrances = Board::new(situation).hindrances(name, enrolment);
    (hindrances.len() == situation.nodes.len()).then(|| format!("no host can start it: {}", hindrances.join("; ")))
}

/// Waits for the result, and returns the domain's host. `None`: the domain has stopped. `asked` is as in [`Written`].
fn watch(
    context: &Context,
    order: &Order,
    wish: Wish,
    mut asked: Option<u64>,
    began: Instant,
) -> anyhow::Result<Option<String>> {
    let name = &order.domain;
    let mut told = String::new();
    let mut last_unrefused = Instant::now();
    let mut has_moved = false;
    loop {
        let poll_began = Instant::now();
        let mut cluster = context.cluster()?;
        let situation = cluster.situation()?;
        let enrolment = &enrolled(&situation, name)?.value;
        let holder = situation.held.get(name);
        let standing = situation.standing(name);
        let is_planned = situation.plan.value.starts.contains_key(name);
        let is_overridden = enrolment.state != Wanted::GivenUp;
        let reason = if is_overridden { "another command or the guest has changed its state meanwhile: " } else { "" };
        ensure!(
            (enrolment.state == Wanted::Up) != (wish == Wish::Stop),
            No(format!("{name}: {reason}{}", clean(&standing.to_string())))
        );
        refuse_paused(&situation, name)?;

        has_moved &= holder.is_some();
        let outage = situation.ledgers.get(name).and_then(|ledger| ledger.value.open);
        let mut is_refused = false;
        let state = match holder {
            None if wish == Wish::Stop => return Ok(None),
            Some(holder) if asked == Some(holder.since) => {
                has_moved = holder.moving;
                format!("shuts down on {}", holder.node)
            }
            // A start or a move was under way.
            Some(_) if wish == Wish::Stop || has_moved => {
                asked = write(&mut cluster, order, wish, began)?.asked;
                has_moved = false;
                continue;
            }
            Some(holder) if standing.is_up() && (is_planned || outage.is_some_and(|it| it.why == Why::Crash)) => {
                format!("starts on {}", holder.node)
            }
            Some(holder) if standing.is_up() => return Ok(Some(holder.node.clone())),
            Some(_) => {
                is_refused = matches!(standing, Standing::Hangs { .. }) && !is_planned;
                format!("{} {}", standing.word(), standing.detail())
            }
            None if is_planned => format!("{} {}", standing.word(), standing.detail()),
            None => {
                let refusal = refusal(&situation, name, enrolment);
                is_refused = refusal.is_some();
                refusal.unwrap_or_else(|| "waits for its turn".into())
            }
        };
        drop(cluster);

        if !is_refused {
            last_unrefused = poll_began;
        }
        let stays_refused = is_refused && last_unrefused.elapsed() >= REFUSAL_TIMEOUT;
        if stays_refused || began.elapsed().as_secs() >= order.wait {
            bail!(No(format!("{name}: {}; the cluster goes on trying: see xen-domctl explain {name}", clean(&state))));
        }
        if told != state && began.elapsed() >= 4 * POLL_INTERVAL {
            log(format_args!("{name}: {}", clean(&state)));
            told = state;
        }
        // Polling must not take a busy host's CPU from the start.
        sleep(POLL_INTERVAL.max(3 * poll_began.elapsed()));
    }
}
