//! `xen-domctl enroll`: has the cluster keep a domain running. It refuses a domain that could not run on another host,
//! and a domain that would break N+1: the memory of the other hosts must suffice when any one host is lost.

pub mod advice;
mod copies;
mod files;
mod limits;
pub mod losses;
mod lost;
pub mod rivals;
mod trial;

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nines_cli::{Exit, No, clean, log};
use nines_proto::records::copies::Entry;
use nines_proto::records::{Enrolment, Keyed, MAX_ENROLMENT, Need, Reason, Wanted, keys};
use nines_sys::poll::Polling;
use xen_host::disk::Backing;
use xen_host::domain::Domain;
use xen_host::file::Value;
use xen_host::identity::Identity;
use xen_host::needs;
use xen_host::notes::{self, RunDir};
use xen_plan::Situation;

use crate::cluster::Cluster;
use crate::cluster::registry::AOE;
use crate::context::Context;
use crate::enrolled::old_files;
use crate::enrolled::protect::keep_disk;
use crate::enrolled::room::check_place;
use crate::enrolled::rules::{Rules, options_of, options_text};
use crate::question::Loss;
use crate::volume::{Removed, VolumeDisk};
use files::DomainFile;

/// How long the other hosts may take to check whether they have what the domain needs, such as files and bridges.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);
/// The polling interval for the answers of the other hosts.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Where the text of a domain file comes from.
#[derive(Debug, Clone, Copy)]
pub enum Source<'a> {
    /// A person's file, or the enrolment itself.
    File,
    /// `xen-domctl set` has made it from the enrolled text `from`.
    Set { from: &'a str },
}

/// Enrolls the domain of each file. A file that is refused does not keep the others from being enrolled.
pub fn enroll_all(context: &Context, files: &[PathBuf], rules: &Rules) -> anyhow::Result<Exit> {
    if let [file] = files {
        return enroll(context, &DomainFile::read(context, file)?, rules);
    }
    let read: Vec<_> = files.iter().map(|file| DomainFile::read(context, file)).collect();
    let mut not_enrolled = Vec::new();
    let mut has_failed = false;
    for (typed, file) in files.iter().zip(&read) {
        if context.is_interrupted() {
            not_enrolled.push(typed.display().to_string());
            continue;
        }
        let enrolled;
        let error = match file {
            Err(error) => error,
            Ok(file) => {
                enrolled =
                    file.refuse_duplicate_name(read.iter().flatten()).and_then(|()| enroll(context, file, rules));
                let Err(error) = &enrolled else { continue };
                error
            }
        };
        nines_cli::report(error);
        has_failed |= !error.is::<No>();
        not_enrolled.push(typed.display().to_string());
    }
    if not_enrolled.is_empty() {
        return Ok(Exit::Ok);
    }
    log(format_args!("{} of {} files are not enrolled: {}", not_enrolled.len(), files.len(), not_enrolled.join(" ")));
    Ok(if has_failed || context.is_interrupted() { Exit::Error } else { Exit::No })
}

fn enroll(context: &Context, DomainFile { path, text, domain }: &DomainFile, rules: &Rules) -> anyhow::Result<Exit> {
    let has_changed = enroll_text(context, path, text, rules, Source::File)?;
    if has_changed {
        crate::history::record_command(context, &domain.name);
    }

    // The domain is enrolled now. The checks below only print advice, so their errors are not fatal.
    let name = &domain.name;
    let mut cluster = context.cluster()?;
    warn_if_unprotected(&mut cluster, name);
    let gets_copies = cluster.last_seen_enrolment(name).is_ok_and(|it| it.is_some_and(|it| it.value.copies > Some(1)));
    // The warning above has said that a single host has no mirrors.
    if gets_copies && cluster.situation().is_ok_and(|situation| situation.is_alone()) {
        return Ok(Exit::Ok);
    }
    let advice = survey(context, domain)
        .and_then(|(volume_disks, _)| advice::advise(&mut cluster, domain, &volume_disks, gets_copies));
    if let Err(error) = advice {
        log(format_args!("{name}: is enrolled, but its mirrors cannot be checked: {error:#}"));
    }
    Ok(Exit::Ok)
}

pub fn warn_if_unprotected(cluster: &mut Cluster, name: &str) {
    for exposure in cluster.exposures(name).unwrap_or_default() {
        log(format_args!("{name}: is at risk: {}", clean(&exposure.to_string())));
    }
}

/// Checks a domain file and enrolls it. `path` is for messages. Returns whether the enrolment has changed.
pub fn enroll_text(
    context: &Context,
    path: &Path,
    text: &str,
    rules: &Rules,
    source: Source<'_>,
) -> anyhow::Result<bool> {
    let mut domain = notes::parse(text.as_bytes(), path, Path::exists)?;
    for warning in &domain.warnings {
        log(format_args!("{}:{warning}", path.display()));
    }
    let lost = match source {
        Source::Set { from } => lost::leave_out(context, &mut domain, from)?,
        Source::File => Vec::new(),
    };
    let name = &domain.name;
    check_endings(&domain)?;
    crate::nics::prepare(name, &domain.vifs())?;
    let (volume_disks, removed) = survey(context, &domain)?;
    check_disks(&domain, &volume_disks, &removed)?;

    let mut cluster = context.cluster()?;
    cluster.catch_up()?;
    let situation = cluster.situation()?;
    rules.check(name, &situation)?;
    rivals::refuse(context, &mut cluster, &situation, &domain, &volume_disks)?;
    check_lock(context, &situation, &domain)?;

    let former = situation.domains.get(name);
    let gets_copies = former.is_none()
        && !rules.names_copies()
        && copies::are_wanted(context, &mut cluster, &situation, &domain, &volume_disks)?;
    let rules = &if gets_copies { rules.with_two_copies() } else { rules.clone() };
    if rules.applied_to(former.map(|former| &former.value)).has_disk_limit()
        && let Some(disk) = domain.disks.iter().find(|disk| disk.avoids_blkback)
    {
        let vdev = &disk.vdev;
        return Err(
            No(format!("{name}: {vdev} can have no I/O limit, because it is not raw with backendtype=phy")).into()
        );
    }
    if former.is_none() {
        limits::check(&mut cluster.client, &situation, name, &volume_disks)?;
    }
    if former.is_none_or(|former| former.value.file != text) {
        trial::check(context, &domain)?;
    }

    let is_set = matches!(source, Source::Set { .. });
    // `set` may be typed on a host that could not run the domain. What no host has any more must not block the mending.
    // `kept` has the needs of the former enrolment that stay, such as files and bridges.
    let mut kept = match former {
        Some(former) if is_set => former.value.needs.clone(),
        _ => Vec::new(),
    };
    kept.retain(|need| !all_others_lack(&situation, need));
    let mut enrolment = Enrolment {
        file: text.into(),
        edited: check_source(name, former.map(|former| &former.value), text, source)?,
        // If the file does not set these numbers, xl's defaults apply.
        memory: domain.number("memory").unwrap_or(32),
        vcpus: domain.number("vcpus").unwrap_or(1),
        needs: needs::keeping(&domain, &kept),
        volumes: volume_disks.iter().map(|disk| disk.lv.volume.to_string()).chain(lost).collect(),
        devices: needs::devices(&domain).next().is_some(),
        ..rules.applied_to(former.map(|former| &former.value))
    };

    // `set` has checked before it took the disk from the guest.
    let replaced = former.map(|former| &former.value).filter(|former| !is_set && former.file != text);
    let dropped = replaced.map(|former| losses::dropped_volumes(context, former, &enrolment)).unwrap_or_default();
    keep_disk(name, replaced, rules, dropped.first())?;
    // A domain that a person has stopped stays stopped.
    if (situation.held.contains_key(name) && !is_set) || enrolment.why == Reason::BeingEnrolled {
        enrolment.state = Wanted::Up;
        enrolment.why = Reason::None;
    }
    copies::check(&domain, &volume_disks, &enrolment)?;
    if enrolment.standby {
        crate::enrolled::twin::check(&domain, &volume_disks).map_err(|No(why)| No(format!("{name}: {why}")))?;
    }

    // The other hosts are also asked about needs that this host cannot confirm.
    let mut unsure = may_be_elsewhere(&situation, &domain);
    let asked = Enrolment { needs: needs::keeping(&domain, &[&kept[..], &unsure].concat()), ..enrolment.clone() };
    if !enrolment.best_effort {
        check_place(&situation, name, &asked)?;
    }
    let length = serde_json::to_string(&asked)?.len();
    if length > MAX_ENROLMENT {
        return Err(No(format!(
            "{name}: its domain file is too long to be enrolled: {length} of {MAX_ENROLMENT} bytes"
        ))
        .into());
    }
    if is_set && former.is_some_and(|former| former.value == enrolment) {
        return Ok(false);
    }
    if let Some(former) = replaced {
        losses::confirm_replacement(context, former, path, &domain, dropped)?;
    }

    let (answers, revision) = ask_others(&mut cluster, &situation, name, &asked, &enrolment.needs)?;
    // The only host that has one of the former needs may be away just now.
    let was_needed =
        |need: &Need| former.is_some_and(|it| it.value.why != Reason::BeingEnrolled && it.value.needs.contains(need));
    unsure.retain(|need| was_needed(need) || another_has(&answers, need));
    enrolment.needs = needs::keeping(&domain, &[kept, unsure].concat());
    write(&mut cluster, name, Some(&enrolment), revision)?;

    // Say so if options of an earlier enrolment still apply.
    if !is_set
        && let Some(all) = options_text(&enrolment)
        && options_of(&enrolment) != options_of(&rules.applied_to(None))
    {
        log(format_args!("{name}: is enrolled with {}; --reset OPTION takes an option back", clean(&all)));
    }
    warn_of_devices(&domain);
    if former.is_none_or(|former| former.value.why == Reason::BeingEnrolled) {
        old_files::warn(&domain, text);
    }
    Ok(former.is_none_or(|former| former.value != enrolment))
}

/// Whether the new enrolment counts as changed by `set`. Refuses a `set` that would undo another command's change.
fn check_source(name: &str, former: Option<&Enrolment>, text: &str, source: Source<'_>) -> Result<bool, No> {
    match (source, former) {
        (Source::Set { from }, Some(former)) if former.file == from => Ok(former.edited || text != from),
        (Source::Set { .. }, _) => Err(changed_meanwhile(name)),
        (Source::File, former) => Ok(former.is_some_and(|former| former.edited && former.file == text)),
    }
}

/// The domain's volumes. One half of the guest's mirror may be missing while a disk is replaced.
fn survey(context: &Context, domain: &Domain) -> anyhow::Result<(Vec<VolumeDisk>, Vec<Removed>)> {
    let error = match context.vg_tool.volume_disks_degraded(domain, &[]) {
        Ok(volume_disks) => return Ok(volume_disks),
        Err(error) => error,
    };
    let Ok(mut cluster) = context.cluster() else { return Err(error) };
    let Ok(Some(entry)) = Entry::get(&mut cluster.client, &domain.name) else { return Err(error) };
    context.vg_tool.volume_disks_degraded(domain, &entry.record.copies)
}

/// Warns of host devices that the domain uses. This is no error, because other hosts may have the same devices.
fn warn_of_devices(domain: &Domain) {
    for key in needs::devices(domain) {
        log(format_args!(
            "{}: `{key}' names devices of a host: the domain cannot move, and fails over only to a host that has the \
             same ones; name such hosts with --prefer",
            domain.name
        ));
    }
}

/// Replaces the enrolment by `now`, or deletes it. Fails unless its key still has `revision`.
fn write(cluster: &mut Cluster, name: &str, now: Option<&Enrolment>, revision: u64) -> anyhow::Result<()> {
    if cluster.replace(keys::domain(name), now.map(serde_json::to_string).transpose()?, revision)? {
        return Ok(());
    }
    Err(changed_meanwhile(name).into())
}

fn changed_meanwhile(name: &str) -> No {
    No(format!("{name}: somebody else has just enrolled, unenrolled or stopped it: try again"))
}

/// Has the keepers of the other hosts check whether they have what the domain needs, unless they have done so already.
/// Meanwhile the domain is enrolled as stopped. Refuses if all lack one of the `required` needs. Returns the situation
/// with their answers, and the revision of the domain's key.
fn ask_others(
    cluster: &mut Cluster,
    situation: &Situation,
    name: &str,
    enrolment: &Enrolment,
    required: &[Need],
) -> anyhow::Result<(Situation, u64)> {
    let former = situation.domains.get(name);
    let revision = former.map_or(0, |former| former.revision);
    let mut asked = situation.clone();
    asked.domains.insert(name.to_owned(), Keyed { revision: 0, value: enrolment.clone() });
    if asked.is_checked() {
        refuse_missing(situation, name, required)?;
        return Ok((asked, revision));
    }

    let draft = match enrolment.state {
        Wanted::Up => Enrolment { state: Wanted::Stopped, why: Reason::BeingEnrolled, ..enrolment.clone() },
        // Keep the stopped state and its reason, so that they are not lost if this command is interrupted.
        Wanted::Stopped | Wanted::GivenUp => enrolment.clone(),
    };
    write(cluster, name, Some(&draft), revision)?;
    let polling = Polling::new(CHECK_TIMEOUT, POLL_INTERVAL);
    loop {
        let now = cluster.situation()?;
        let unchanged = now.domains.get(name).filter(|enrolled| enrolled.value == draft);
        let revision = unchanged.ok_or_else(|| changed_meanwhile(name))?.revision;
        if now.is_checked() || !polling.again() {
            if let Err(error) = refuse_missing(&now, name, required) {
                write(cluster, name, former.map(|former| &former.value), revision)?;
                return Err(error);
            }
            return Ok((now, revision));
        }
    }
}

fn all_others_lack(situation: &Situation, need: &Need) -> bool {
    let others = situation.nodes.iter().filter(|(node, _)| **node != situation.node);
    let reports: Vec<_> = others.filter_map(|(_, node)| node.report.as_ref()).collect();
    !reports.is_empty() && reports.iter().all(|report| report.value.lacks.contains(need))
}

/// The needs that count if another host has them, even if this one does not. An MTU is not among them, because hosts
/// without the bridge never report that they lack it. For an enrolled domain no new question is asked, because
/// it would not fail over meanwhile.
fn may_be_elsewhere(situation: &Situation, domain: &Domain) -> Vec<Need> {
    let is_asked = |need: &Need| situation.domains.values().any(|it| it.value.needs.contains(need));
    let may_ask = |need: &Need| !situation.domains.contains_key(&domain.name) || is_asked(need);
    let all = needs::of_emulation(domain).into_iter().chain(needs::of_cards(&domain.vifs()));
    all.filter(|need| need.kind != "mtu" && may_ask(need) && !all_others_lack(situation, need)).collect()
}

/// Whether another member has checked the present needs, and has this one.
fn another_has(situation: &Situation, need: &Need) -> bool {
    let others = situation.nodes.iter().filter(|(node, _)| **node != situation.node && situation.is_member(node));
    let mut reports = others.filter_map(|(_, node)| node.report.as_ref());
    reports.any(|report| report.value.checked == situation.needs_hash() && !report.value.lacks.contains(need))
}

fn refuse_missing(situation: &Situation, name: &str, required: &[Need]) -> anyhow::Result<()> {
    match required.iter().find(|need| all_others_lack(situation, need)) {
        Some(need) => Err(No(format!("{name}: no other host has the {} {}", need.what, need.name)).into()),
        None => Ok(()),
    }
}

pub fn unenroll(context: &Context, name: &str) -> anyhow::Result<Exit> {
    let mut cluster = context.cluster()?;
    loop {
        let Some(enrolled) = cluster.enrolment(name)? else {
            return Err(No(format!("{name}: is not enrolled")).into());
        };
        let items = losses::settings(name, &enrolled.value);
        Loss { domain: name, action: "the cluster forgets", items: &items }.confirm_intended(context)?;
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

/// Refuses `on_*` settings that conflict with the cluster. With them, xl would restart a crashed guest forever, keep it
/// for inspection, or end a rebooting guest that the cluster then starts again.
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
fn check_disks(domain: &Domain, volume_disks: &[VolumeDisk], removed: &[Removed]) -> anyhow::Result<()> {
    let name = &domain.name;
    if let Some(local) = volume_disks.iter().find(|found| !found.lv.clustered) {
        let volume = &local.lv.volume;
        return Err(No(format!("{name}: its volume {volume} is in a group that is not clustered")).into());
    }
    for (index, disk) in domain.disks.iter().enumerate() {
        let local = match &disk.backing {
            _ if volume_disks.iter().any(|found| found.disk == index) => continue,
            _ if removed.iter().any(|removed| removed.disk == index) => continue,
            Backing::Nothing => continue,
            Backing::Path(path) if path.starts_with(AOE) => continue,
            Backing::Path(path) => path.display().to_string(),
            Backing::Script(target) | Backing::Foreign(target) => target.clone(),
        };
        return Err(
            No(format!("{name}: its disk {local} may be missing on other hosts: use a clustered volume")).into()
        );
    }
    Ok(())
}
