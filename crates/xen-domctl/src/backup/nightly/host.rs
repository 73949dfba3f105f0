//! Saves what a new host needs in order to take the place of this one: each night, and when the domains have changed.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, ensure};
use backup_store::catalog::Catalog;
use backup_store::restic::Restic;
use backup_store::settings::Settings;
use nines_cli::clean;
use nines_proto::records::{Enrolment, Wanted};
use xen_host::boot_files::{needed, table};

use super::MEMORY;
use crate::backup::undo::Step;
use crate::backup::work::Work;
use crate::backup::{records, to_restic};
use crate::enrolled::rules::typed;

const FILES: &str = "/etc/cluster /etc/hosts /etc/lvm/lvm.conf /etc/lvm/backup /etc/network /etc/xen";

pub fn save(work: &Work<'_>, restic: &Restic<'_>, settings: &Settings) -> anyhow::Result<()> {
    let (mut cluster, owner) = (work.context.cluster()?, records::owner(work.context)?);
    let (recorded, situation) = (records::all(&mut cluster)?, cluster.situation()?);
    let enrolment = |name: &str| situation.domains.get(name).map(|enrolled| &enrolled.value);
    let mut expected = Vec::from_iter(recorded.iter().filter(|(_, it)| it.expected.is_some()).map(|(name, _)| name));
    expected.sort_by_key(|name| enrolment(name).map_or(u32::MAX, |it| it.class));
    let script = String::from_iter(expected.iter().map(|name| restore_line(&owner.id, name, enrolment(name)) + "\n"));
    let [script_file, stamp_file, archive] =
        ["restore-all", "saved", "host.tar"].map(|name| Path::new(MEMORY).join(name));
    fs::write(&script_file, &script)?;
    let state = format!("{} {:?} {script}", settings.night()?, settings.get("RESTIC_REPOSITORY"));
    let stamp = crc32fast::hash(state.as_bytes()).to_string();
    if fs::read_to_string(&stamp_file).is_ok_and(|saved| saved == stamp) {
        return Ok(());
    }

    let boot_files = table(&needed(&situation.domains))?;
    let mut paths = BTreeSet::from_iter(FILES.split(' ').map(PathBuf::from).chain([script_file]));
    for path in boot_files.lines().filter_map(|line| line.split('\t').next()) {
        // A kernel may be a link, such as /vmlinuz.
        paths.extend(fs::canonicalize(path).into_iter().chain([path.into()]));
    }
    let names = paths.iter().filter(|path| path.exists()).filter_map(|path| path.strip_prefix("/").ok());
    work.undo.later(Step::RemoveFile(archive.clone().into()))?;
    let status =
        Command::new("tar").args(["-C", "/", "-cf"]).arg(&archive).arg("--").args(names).status().context("tar")?;
    ensure!(status.success(), "tar: {status}");

    let _shared = to_restic::share(work)?;
    let mut command = restic.command(&Catalog::read(restic)?.arguments(&owner, true));
    let name = format!("{}.tar", nix::unistd::gethostname()?.display());
    command.args(["--force", "--stdin", "--stdin-filename", &name]).stdin(File::open(&archive)?).stdout(Stdio::null());
    restic.start(&mut command)?.finish()?;
    Ok(fs::write(stamp_file, stamp)?)
}

fn restore_line(cluster: &str, name: &str, enrolment: Option<&Enrolment>) -> String {
    let name = quoted(name);
    let restore = format!("domu-restore --restic --cluster {} {name} {name}", quoted(cluster));
    let Some(enrolment) = enrolment else { return restore };
    let then = if enrolment.state == Wanted::Stopped { "# it was stopped; this starts it:" } else { "&&" };
    let mut words = vec![format!("{restore} {then} xen-domctl enroll {name}")];
    words.extend(typed(enrolment).unwrap_or_default().split_whitespace().map(quoted));
    words.join(" ")
}

/// `word` as one word of a shell's command line.
fn quoted(word: &str) -> String {
    let is_plain = word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.,:+-".contains(&byte));
    if is_plain { word.into() } else { format!("'{}'", clean(word).replace('\'', r"'\''")) }
}

#[test]
fn the_script_keeps_the_rules_as_text_and_starts_no_stopped_domain() {
    let up = Enrolment { class: 1, delay: 120, apart: vec!["it's$(x)".into()], ..Enrolment::default() };
    let line = r"domu-restore --restic --cluster c1 a a && xen-domctl enroll a --apart 'it'\''s$(x)' --class 1";
    assert_eq!(restore_line("c1", "a", Some(&up)), line);
    assert!(restore_line("c1", "a", Some(&Enrolment { state: Wanted::Stopped, ..up })).contains(" a a # "));
}
