//! Finds the disks and settings that a domain would lose when a new file replaces its enrolled one, or when it is
//! unenrolled. The user is asked before that happens.

use std::path::Path;

use nines_cli::shell_quoted;
use nines_proto::records::Enrolment;
use xen_host::disk::Disk;
use xen_host::domain::Domain;
use xen_host::file;

use crate::cluster::registry::AOE;
use crate::context::Context;
use crate::enrolled::differences::{Difference, differences};
use crate::enrolled::old_files::as_enrolled;
use crate::enrolled::rules::options_text;
use crate::names::file_of;
use crate::question::Loss;

/// The volumes that `former` has and `new` lacks. A volume that is renamed or gone is not dropped.
pub fn dropped_volumes(context: &Context, former: &Enrolment, new: &Enrolment) -> Vec<String> {
    let is_gone = |volume: &str| volume.parse().is_ok_and(|it| context.vg_tool.id_of(&it).is_ok_and(|id| id.is_none()));
    former.volumes.iter().filter(|volume| !new.volumes.contains(volume) && !is_gone(volume)).cloned().collect()
}

/// Asks before the file at `path`, which describes `domain`, takes `volumes` or other disks away, or undoes `set`.
pub fn confirm_replacement(
    context: &Context,
    former: &Enrolment,
    path: &Path,
    domain: &Domain,
    volumes: Vec<String>,
) -> anyhow::Result<()> {
    let name = &domain.name;
    let path = path.to_string_lossy();
    let enrolled = parse(&former.file);
    let is_dropped = |disk: &&Disk| domain.disks.iter().all(|new| new.backing != disk.backing);
    let paths = enrolled.iter().flat_map(|it| &it.disks).filter(is_dropped).filter_map(Disk::path);
    let bare_disks = paths.filter(|path| path.starts_with(AOE)).map(|path| path.display().to_string());
    let disks: Vec<_> = volumes.into_iter().chain(bare_disks).collect();
    let mut items: Vec<_> = disks.iter().map(|disk| format!("its disk {disk}")).collect();
    if let Some(enrolled) = &enrolled {
        items.extend(displaced_disks(enrolled, domain));
    }

    let mut advice = String::new();
    if former.edited {
        // Nobody knows which of the differences are due to `set`, and which to an edit of the file.
        let told = match enrolled {
            Some(enrolled) => {
                let changes: Vec<_> = differences(&enrolled, domain, &[]).iter().map(undone).collect();
                changes.join(", ")
            }
            None => "all".into(),
        };
        if !told.is_empty() {
            items.push(format!("settings that xen-domctl set may have made: {told}"));
        }
        let comparison = format!("xen-domctl show --file {name} | diff - {}", shell_quoted(&path));
        advice = format!(", or first copy what is to stay into that file: {comparison}");
    }
    Loss { domain: name, action: &format!("{path} takes away"), items: &items }.confirm_incidental(context, &advice)
}

/// The disks that stay, but give their name to another one. The guest would boot from that one, or mount it.
fn displaced_disks(enrolled: &Domain, new: &Domain) -> Vec<String> {
    let mut displaced = Vec::new();
    for disk in &enrolled.disks {
        let stays = new.disks.iter().any(|other| other.backing == disk.backing);
        let is_displaced = new.disks.iter().any(|other| other.vdev == disk.vdev && other.backing != disk.backing);
        if let Some(path) = disk.path()
            && stays
            && is_displaced
        {
            displaced.push(format!("the name {} from {}", disk.vdev, path.display()));
        }
    }
    displaced
}

/// Describes how the new file changes a setting. The field `running` has the new file's value here.
fn undone(Difference { key, enrolled, running }: &Difference) -> String {
    let [before, after] = [enrolled, running].map(|value| value.as_deref().unwrap_or("none"));
    format!("{key} {before} becomes {after}")
}

/// The enrolled text is read as the new file is, unless this host lacks its kernel.
fn parse(text: &str) -> Option<Domain> {
    let file = file::parse(text.as_bytes()).ok()?;
    Domain::resolve(&file, Path::exists).or_else(|_| Domain::resolved(&file)).ok()
}

/// The settings that only the enrolment has, and that the same `enroll` without options would not bring back.
pub fn settings(name: &str, enrolment: &Enrolment) -> Vec<String> {
    let own_file = file_of(name).and_then(|path| xen_host::notes::read_bounded(&path).ok());
    let is_on_file = own_file.is_some_and(|bytes| as_enrolled(&nines_cli::decode(&bytes)) == enrolment.file);
    let mut items = Vec::new();
    if enrolment.edited && !is_on_file {
        items.push(format!(
            "what was changed with xen-domctl set, which `xen-domctl show --file {name}' prints until then"
        ));
    }
    // Two copies are the default.
    let without_default = Enrolment { copies: enrolment.copies.filter(|copies| *copies != 2), ..enrolment.clone() };
    items.extend(options_text(&without_default));
    items
}
