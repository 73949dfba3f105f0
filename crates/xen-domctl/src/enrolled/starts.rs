//! `xen-domctl create` for an enrolled domain: which file is used, and whether the domain is kept running afterwards.

use std::path::{Path, PathBuf};

use nines_cli::{No, decode, log};
use nines_proto::records::{Reason, Wanted, keys};
use xen_host::{domain, memory, notes};

use super::old_files::as_enrolled;
use super::room::warn_if_crowded;
use crate::cluster::Cluster;
use crate::context::Context;
use crate::names::look_up;

/// The cluster's key and the enrolled text of the domain named `typed`. `None`: no such domain is enrolled, or `typed`
/// is a file's path.
pub fn file(context: &Context, typed: &Path) -> anyhow::Result<Option<(PathBuf, Vec<u8>)>> {
    let Some(name) = typed.to_str() else { return Ok(None) };
    if typed.is_file() || domain::check_name(name).is_err() {
        return Ok(None);
    }
    let Some(enrolled) = context.cluster()?.last_seen_enrolment(name)? else { return Ok(None) };
    let text = enrolled.value.file.into_bytes();
    if let Ok(path) = look_up(typed)
        && !context.is_for_keeper
        && !enrolled.value.edited
    {
        compare(name, &path, &text);
    }
    Ok(Some((keys::domain(name).into(), text)))
}

/// The enrolled text of the domain `name`, if `enroll` has made it from these bytes by adding lines.
pub fn completed(context: &Context, name: &str, bytes: &[u8]) -> Option<String> {
    let text = decode(bytes);
    let completed = as_enrolled(&text);
    if completed == text {
        return None;
    }
    let mut cluster = context.cluster().ok()?;
    let Ok(Some(enrolled)) = cluster.last_seen_enrolment(name) else { return None };
    if enrolled.value.file == completed { Some(completed) } else { None }
}

/// Warns if a file is not the one that its domain was enrolled with.
fn compare(name: &str, path: &Path, enrolled: &[u8]) {
    if notes::read_bounded(path).is_ok_and(|text| as_enrolled(&decode(&text)) != decode(enrolled)) {
        let path = path.display();
        log(format_args!(
            "{name}: {path} differs from the enrolled file; `xen-domctl enroll {path}' enrolls the new one"
        ));
    }
}

/// Called after a failed start. Fails if this host has too little free memory, which is not the domain's fault.
pub fn check_memory(context: &Context, file: &Path) -> anyhow::Result<()> {
    let name = file.to_str().unwrap_or_default();
    let Some(enrolled) = context.cluster()?.last_seen_enrolment(name)? else { return Ok(()) };
    let needed = enrolled.value.takes();
    let free = memory::Memory::of_host()?.free;
    if needed <= free {
        return Ok(());
    }
    Err(No(format!("{name}: needs {needed} MiB, and {free} MiB are free on this host")).into())
}

/// Checks, under the domain's lock, that this host accepts domains and that a start by a keeper is still wanted.
pub fn admit(context: &Context, cluster: &mut Cluster, name: &str) -> anyhow::Result<()> {
    cluster.refuse_own_maintenance(name)?;
    if !context.is_for_keeper || cluster.enrolment(name)?.is_some_and(|enrolled| enrolled.value.state == Wanted::Up) {
        return Ok(());
    }
    Err(No(format!("{name}: is not started, because it was stopped or unenrolled meanwhile")).into())
}

/// To be called after a person has started a domain. `typed` is the domain's name or the path of its file. If the
/// domain is enrolled, it is kept running from now on.
pub fn started(context: &Context, name: &str, typed: &Path) {
    let resumed = context.cluster().map_err(anyhow::Error::from).and_then(|mut cluster| {
        // This lookup needs no quorum. For a domain that is not enrolled, no other request follows.
        let Some(enrolled) = cluster.last_seen_enrolment(name)? else { return Ok(false) };
        compare(name, typed, enrolled.value.file.as_bytes());
        if enrolled.value.state == Wanted::Up { Ok(false) } else { cluster.want(name, Wanted::Up, &Reason::None) }
    });
    match resumed {
        Ok(true) => {
            log(format_args!("{name}: is kept running again by the cluster"));
            if let Err(error) = warn_if_crowded(context, name) {
                log(format_args!("{name}: {error:#}"));
            }
        }
        Ok(false) => {}
        Err(error) => log(format_args!(
            "{name}: runs, but cannot be marked as started, so it is not kept running by the cluster: {error:#}"
        )),
    }
}
