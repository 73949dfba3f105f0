//! `xen-domctl enroll`: has the cluster keep a domain running. It refuses a domain that could not run on another host. It
//! also refuses a domain if the hosts would then have too little memory for all domains after one host is lost.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use nines_cli::{Exit, No, log};
use nines_proto::ctl::MemberState;
use xen_plan::keys::{self, BEING_ENROLLED, MAX_ENROLMENT};
use xen_plan::{Enrolment, Homeless, Keyed, Need, Node, Situation, Wanted};

use crate::disk::Backing;
use crate::domain::Domain;
use crate::file::Value;
use crate::identity::Identity;
use crate::lock::{self, Cluster};
use crate::state::RunDir;
use crate::typed::look_up;
use crate::volume::Surveyed;
use crate::{Context, mirror, needs, state};

/// How long the other hosts may take to check whether they have what the domain needs, such as files and bridges.
const CHECK: Duration = Duration::from_secs(10);
/// Time between two looks at their answers.
const LOOK: Duration = Duration::from_millis(100);
/// A message names at most this many domains.
const NAMED: usize = 5;
/// Disks below this path are reached over AoE, and are the same on every host.
const SHARED: &str = "/dev/etherd/";

/// The command's options.
#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    /// Hosts that are taken before others, the best one first
    #[arg(long, value_name = "NODES", value_delimiter = ',')]
    prefer: Vec<String>,
    /// Domains that are to run on other hosts than this one, if possible
    #[arg(long, value_name = "DOMAINS", value_delimiter = ',')]
    apart: Vec<String>,
    /// Domains of a lower class start first
    #[arg(long, value_name = "N", default_value_t = 5)]
    class: u32,
    /// Higher classes wait so many seconds for this domain at most
    #[arg(long, value_name = "SECS", default_value_t = 120)]
    delay: u64,
    /// Count the domain as away while this TCP port takes no connections
    #[arg(long, value_name = "ADDRESS:PORT")]
    probe: Option<SocketAddr>,
    /// Keep no memory free for this domain
    #[arg(long)]
    best_effort: bool,
}

pub fn enroll(context: &Context, file: &Path, options: Options) -> anyhow::Result<Exit> {
    let path = look_up(file)?;
    let bytes = state::read_bounded(&path).map_err(|error| anyhow!("{}: {error}", path.display()))?;
    let domain = state::parse(&bytes, &path, Path::exists)?;
    for warning in &domain.warnings {
        log(format_args!("{}:{warning}", path.display()));
    }
    let name = &domain.name;
    check_endings(&domain)?;
    let surveyed = context.vg_tool.survey(&domain)?;
    check_disks(&domain, &surveyed)?;
    let text = String::from_utf8(bytes).map_err(|_| anyhow!("{}: is not UTF-8", path.display()))?;
    let mut enrolment = Enrolment {
        file: text,
        // If the file does not have these numbers, xl's defaults count.
        memory: domain.number("memory").unwrap_or(32),
        vcpus: domain.number("vcpus").unwrap_or(1),
        class: options.class,
        delay: options.delay,
        prefer: options.prefer,
        apart: options.apart,
        best_effort: options.best_effort,
        probe: options.probe,
        needs: needs::of(&domain),
        ..Enrolment::default()
    };

    let mut cluster = context.cluster()?;
    cluster.catch_up()?;
    let situation = lock::situation(&mut cluster.client)?;
    check_lock(context, &situation, &domain)?;
    let former = situation.domains.get(name);
    if let Some(former) = former {
        // A domain that a person has stopped stays stopped.
        if !situation.held.contains_key(name) && former.value.why != BEING_ENROLLED {
            enrolment.state = former.value.state;
            enrolment.why.clone_from(&former.value.why);
        }
        enrolment.unknown.clone_from(&former.value.unknown);
    }
    if let Some(node) = enrolment.prefer.iter().find(|node| !situation.nodes.contains_key(*node)) {
        return Err(No(format!("{node}: not one of the cluster's nodes")).into());
    }
    if !enrolment.best_effort {
        check_place(&situation, name, &enrolment)?;
    }
    let length = serde_json::to_string(&enrolment)?.len();
    if length > MAX_ENROLMENT {
        return Err(No(format!("{name}: is too long to be enrolled: {length} of {MAX_ENROLMENT} bytes")).into());
    }
    let revision = former.map_or(0, |former| former.revision);
    let revision = ask_others(&mut cluster, &situation, name, &enrolment)?.unwrap_or(revision);
    write(&mut cluster, name, Some(&enrolment), revision)?;
    if let Err(error) = mirror::advise(&mut cluster, &domain, &surveyed) {
        log(format_args!("{name}: is enrolled, but nothing can be said about its mirrors: {error:#}"));
    }
    Ok(Exit::Ok)
}

fn write(cluster: &mut Cluster, name: &str, now: Option<&Enrolment>, revision: u64) -> anyhow::Result<()> {
    if cluster.replace(keys::domain(name), now.map(serde_json::to_string).transpose()?, revision)? {
        return Ok(());
    }
    Err(No(format!("{name}: somebody else has just enrolled or stopped it: try again")).into())
}

/// Has the keepers of the other hosts check whether they have what the domain needs, unless they have done so already.
/// Meanwhile the domain is enrolled as stopped. Returns the revision of that enrolment.
fn ask_others(
    cluster: &mut Cluster,
    situation: &Situation,
    name: &str,
    enrolment: &Enrolment,
) -> anyhow::Result<Option<u64>> {
    let mut asked = situation.clone();
    asked.domains.insert(name.to_owned(), Keyed { revision: 0, value: enrolment.clone() });
    if asked.is_checked() {
        return refuse_missing(situation, name, enrolment).map(|()| None);
    }
    let former = situation.domains.get(name);
    let draft = match enrolment.state {
        Wanted::Up => Enrolment { state: Wanted::Stopped, why: BEING_ENROLLED.to_owned(), ..enrolment.clone() },
        // If this command is interrupted, the next one still knows that a person has stopped the domain.
        Wanted::Stopped | Wanted::GivenUp => enrolment.clone(),
    };
    write(cluster, name, Some(&draft), former.map_or(0, |former| former.revision))?;
    let until = Instant::now() + CHECK;
    loop {
        let now = lock::situation(&mut cluster.client)?;
        let revision = now.domains.get(name).map_or(0, |enrolled| enrolled.revision);
        if now.is_checked() || Instant::now() >= until {
            if let Err(error) = refuse_missing(&now, name, enrolment) {
                write(cluster, name, former.map(|former| &former.value), revision)?;
                return Err(error);
            }
            return Ok(Some(revision));
        }
        thread::sleep(LOOK);
    }
}

/// Refuses a domain that needs something which every other host lacks.
fn refuse_missing(situation: &Situation, name: &str, enrolment: &Enrolment) -> anyhow::Result<()> {
    let others = situation.nodes.iter().filter(|(node, _)| **node != situation.node);
    let reports: Vec<_> = others.filter_map(|(_, node)| node.report.as_ref()).collect();
    let lacked = |need: &&Need| !reports.is_empty() && reports.iter().all(|report| report.value.lacks.contains(need));
    match enrolment.needs.iter().find(lacked) {
        Some(need) => Err(No(format!("{name}: no other host has the {} {}", need.what, need.name)).into()),
        None => Ok(()),
    }
}

pub fn unenroll(context: &Context, name: &str) -> anyhow::Result<Exit> {
    let mut cluster = context.cluster()?;
    loop {
        let Some(enrolled) = cluster.enrolment(name, false)? else {
            return Err(No(format!("{name}: is not enrolled")).into());
        };
        if cluster.replace(keys::domain(name), None, enrolled.revision)? {
            return Ok(Exit::Ok);
        }
    }
}

/// Refuses a domain that runs here without its lock: a keeper would start it a second time.
fn check_lock(context: &Context, situation: &Situation, domain: &Domain) -> anyhow::Result<()> {
    let name = &domain.name;
    if situation.held.get(name).is_some_and(|holder| holder.moving || holder.node == situation.node) {
        return Ok(());
    }
    let identity = Identity::of(&RunDir::open()?, name)?.with(domain.uuid());
    let rows = match context.xl.find(&identity) {
        // Without Xen no domain runs here.
        Err(error) if error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == ErrorKind::NotFound) => {
            return Ok(());
        }
        rows => rows?,
    };
    match rows.iter().find(|row| !row.has_ended() && !row.is_half_moved()) {
        None => Ok(()),
        Some(row) => Err(No(format!(
            "{name}: runs here, with id {id}, and was not started by xen-domctl: end it with `xl shutdown {id}', then \
             enroll it",
            id = row.id
        ))
        .into()),
    }
}

/// Refuses settings that contradict the cluster. With them, xl would start a crashed guest again and again, or would
/// keep it until somebody looks at it. Or xl would end a guest that reboots, although the cluster starts it again.
fn check_endings(domain: &Domain) -> Result<(), No> {
    let crash = (&["destroy", "coredump-destroy"][..], "the cluster restarts an enrolled domain that has crashed");
    let reboot = (&["restart"][..], "an enrolled domain that reboots is started again");
    for (key, (allowed, why)) in [("on_crash", crash), ("on_watchdog", crash), ("on_reboot", reboot)] {
        let is_allowed = |value: &Value| matches!(value, Value::Text(text) if allowed.contains(&text.as_str()));
        if let Some((_, value)) = domain.settings.iter().find(|(name, value)| name == key && !is_allowed(value)) {
            return Err(No(format!("{}: leave out `{key} = {value}': {why}", domain.name)));
        }
    }
    Ok(())
}

/// Refuses a disk that other hosts do not have.
fn check_disks(domain: &Domain, surveyed: &[Surveyed]) -> anyhow::Result<()> {
    let name = &domain.name;
    if let Some(local) = surveyed.iter().find(|surveyed| !surveyed.on.clustered) {
        let volume = &local.on.volume;
        return Err(No(format!("{name}: its volume {volume} is in a group that is not clustered")).into());
    }
    for (index, disk) in domain.disks.iter().enumerate() {
        let local = match &disk.backing {
            _ if surveyed.iter().any(|surveyed| surveyed.disk == index) => continue,
            Backing::Nothing => continue,
            Backing::Path(path) if path.starts_with(SHARED) => continue,
            Backing::Path(path) => path.display().to_string(),
            Backing::Script(target) | Backing::Foreign(target) => target.clone(),
        };
        return Err(
            No(format!("{name}: its disk {local} may be missing on other hosts: use a clustered volume")).into()
        );
    }
    Ok(())
}

/// Refuses a domain if it or others would have no place after the loss of a host.
fn check_place(situation: &Situation, name: &str, enrolment: &Enrolment) -> Result<(), No> {
    let silent = |(_, node): &(&String, &Node)| node.state == MemberState::Member && node.report.is_none();
    let silent: Vec<_> = situation.nodes.iter().filter(silent).map(|(name, _)| name.as_str()).collect();
    let hint = if silent.is_empty() { String::new() } else { format!(" (no xen-keeper on {})", silent.join(", ")) };
    if situation.nodes.values().all(|node| node.report.is_none()) {
        return Err(No(format!("{name}: not enrolled: no host would start it{hint}")));
    }
    match crowd(situation, name, enrolment) {
        None => Ok(()),
        Some(victims) => {
            Err(No(format!("{name}: not enrolled: {victims}{hint}; --best-effort keeps nothing free for {name}")))
        }
    }
}

/// Names the domains that would have no place because of this one.
fn crowd(situation: &Situation, name: &str, enrolment: &Enrolment) -> Option<String> {
    named(&situation.crowded_out_by(name, enrolment))
}

/// Names the domains that have a place in `now`, and would have none in `next`.
pub fn displaced(now: &Situation, next: Situation) -> Option<String> {
    named(next.homeless().difference(&now.clone().homeless()))
}

fn named<'a>(victims: impl IntoIterator<Item = &'a Homeless>) -> Option<String> {
    let told = |victim: &Homeless| match &victim.lost {
        Some(lost) => format!("{} would have no place if {lost} were lost", victim.domain),
        None => format!("{} has no place", victim.domain),
    };
    let told: Vec<_> = victims.into_iter().take(NAMED).map(told).collect();
    (!told.is_empty()).then(|| told.join(", "))
}

/// Refuses to give an enrolled domain `size` MiB if it or others would then have no place after the loss of a host.
pub fn check_growth(cluster: &mut Cluster, name: &str, size: u64) -> anyhow::Result<()> {
    let grows = |enrolled: Keyed<Enrolment>| !enrolled.value.best_effort && size > enrolled.value.memory;
    if !cluster.enrolment(name, true)?.is_some_and(grows) {
        return Ok(());
    }
    let now = lock::situation(&mut cluster.client)?;
    let mut next = now.clone();
    next.domains.entry(name.to_owned()).and_modify(|enrolled| enrolled.value.memory = size);
    displaced(&now, next).map_or(Ok(()), |victims| {
        Err(No(format!("{name}: not changed: {victims}; enroll --best-effort keeps nothing free for {name}")).into())
    })
}

/// Warns if others have no place because of a domain that a person has started again.
pub fn warn_if_crowded(context: &Context, name: &str) -> anyhow::Result<()> {
    let situation = lock::situation(&mut context.cluster()?.client)?;
    let enrolled = situation.domains.get(name).filter(|enrolled| !enrolled.value.best_effort);
    if let Some(victims) = enrolled.and_then(|enrolled| crowd(&situation, name, &enrolled.value)) {
        log(format_args!("{name}: leaves too little memory: {victims}"));
    }
    Ok(())
}
