//! Backs up this host's own files, so that a new host can take its place: the configuration, the files that guests boot
//! from, and a script `restore-all` that restores all domains. They go to restic as one tar archive, once each night,
//! and again when the domains or the settings have changed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, ensure};
use backup_store::catalog::{Catalog, Stored};
use backup_store::restic::Restic;
use backup_store::settings::{FILE, Settings};
use nines_proto::records::{Backup, Enrolment, Wanted};
use xen_host::boot_files::{needed, table};
use xen_plan::Situation;

use super::STATE_FOLDER;
use crate::backup::lock::Purpose;
use crate::backup::undo::Step;
use crate::backup::work::Work;
use crate::backup::{quoted, records, to_restic};
use crate::enrolled::rules::{EnrollOption, options_of};

/// The files and directories that are saved.
const FILES: &str = "/etc/cluster /etc/hosts /etc/lvm/lvm.conf /etc/lvm/backup /etc/network /etc/xen";
/// The beginning of the script `restore-all`. domu-restore refuses a name that is taken.
const REFUSE_TAKEN_NAMES: &str =
    r#"do [ ! -e "/etc/xen/$name.cfg" ] || { echo "$name: exists, and is not restored" >&2; status=1; }; done"#;
/// The end of that script, which goes on after a domain that is refused.
const REPORT_MISSING: &str =
    r#"do [ -e "/etc/xen/$name.cfg" ] || { echo "$name: is not restored" >&2; status=1; }; done; exit $status"#;

/// Makes the backup, unless the last one has the same state.
pub fn save(work: &Work<'_>, restic: &Restic<'_>, settings: &Settings) -> anyhow::Result<()> {
    let mut cluster = work.context.cluster()?;
    let owner = records::owner(work.context)?;
    let recorded = records::all(&mut cluster)?;
    let situation = cluster.situation()?;
    let mut expected: Vec<_> = recorded.iter().filter(|(_, it)| it.expected.is_some()).map(|(name, _)| name).collect();
    expected.sort_by_key(|name| situation.domains.get(*name).map_or(u32::MAX, |enrolled| enrolled.value.class));
    let script =
        RestoreScript { cluster_id: &owner.id, domains: &expected, recorded: &recorded, situation: &situation };

    let [script_file, rules_file, stamp_file, archive] =
        ["restore-all", "settings", "saved", "host.tar"].map(|name| Path::new(STATE_FOLDER).join(name));
    // The stamp is a checksum of all that calls for a new backup.
    let repository = settings.get("RESTIC_REPOSITORY");
    let text = fs::read(FILE).ok();
    let guests: Vec<_> = expected.iter().map(|name| (&recorded[*name].guest, recorded[*name].time.is_some())).collect();
    let state =
        format!("{} {repository:?} {text:?} {guests:?} {}", settings.night()?, script.text(&Catalog::default()));
    let stamp = crc32fast::hash(state.as_bytes()).to_string();
    if fs::read_to_string(&stamp_file).is_ok_and(|saved| saved == stamp) {
        return Ok(());
    }

    let _shared = to_restic::lock_repository(work, Purpose::Backup)?;
    let catalog = Catalog::read(restic)?;
    fs::write(&script_file, script.text(&catalog))?;
    fs::write(&rules_file, rules(settings, &expected))?;

    let boot_files = table(&needed(&situation.domains))?;
    let mut paths: BTreeSet<_> = FILES.split(' ').map(PathBuf::from).chain([script_file, rules_file]).collect();
    for path in boot_files.lines().filter_map(|line| line.split('\t').next()) {
        // A kernel may be a link, such as /vmlinuz.
        paths.extend(fs::canonicalize(path).into_iter().chain([path.into()]));
    }
    let names = paths.iter().filter(|path| path.exists()).filter_map(|path| path.strip_prefix("/").ok());
    work.undo.later(Step::RemoveFile(archive.clone().into()))?;
    let status =
        Command::new("tar").args(["-C", "/", "-cf"]).arg(&archive).arg("--").args(names).status().context("tar")?;
    ensure!(status.success(), "tar: {status}");

    let mut command = restic.command(&catalog.arguments(&owner, true));
    command.args(expected.iter().filter_map(|name| catalog.witness(&recorded[*name].guest)));
    let name = format!("{}.tar", nix::unistd::gethostname()?.display());
    command.args(["--force", "--stdin", "--stdin-filename", &name]).stdin(File::open(&archive)?).stdout(Stdio::null());
    restic.start(&mut command)?.finish()?;
    Ok(fs::write(stamp_file, stamp)?)
}

/// The script `restore-all`, which restores and enrolls all domains.
struct RestoreScript<'a> {
    cluster_id: &'a str,
    /// In the order of their start.
    domains: &'a [&'a String],
    recorded: &'a BTreeMap<String, Backup>,
    situation: &'a Situation,
}

impl RestoreScript<'_> {
    fn text(&self, catalog: &Catalog) -> String {
        let names: String = self.domains.iter().map(|name| format!(" {}", quoted(name))).collect();
        let lines: String = self.domains.iter().map(|name| self.line(catalog, name)).collect();
        format!("status=0; for name in{names}; {REFUSE_TAKEN_NAMES}\n{lines}for name in{names}; {REPORT_MISSING}\n")
    }

    fn line(&self, catalog: &Catalog, name: &str) -> String {
        let guest = &self.recorded[name].guest;
        let has_backup = catalog.of_guest(guest).next_back().is_some();
        let renamed = catalog.hidden_by_name(name, guest).and_then(Stored::guest);

        // A guest that had this name before must not be restored twice.
        let by_name = catalog.all.iter().rfind(|backup| backup.name() == Some(name)).and_then(Stored::guest);
        let is_another = !has_backup && self.domains.iter().any(|other| by_name == Some(&self.recorded[*other].guest));
        let remark = if is_another { "# it had no backup yet: " } else { "" };

        let enrolment = self.situation.domains.get(name).map(|enrolled| &enrolled.value);
        format!("{remark}{}\n", restore_line(self.cluster_id, name, renamed, enrolment))
    }
}

/// The settings in the syntax of their file, but without anything that may be a secret.
fn rules(settings: &Settings, domains: &[&String]) -> String {
    let common = settings.public_rules();
    // A list may have a line for each word.
    let assign =
        |rule: &str, value: &str| format!("{rule}={}", quoted(&value.split_whitespace().collect::<Vec<_>>().join(" ")));
    let mut lines: Vec<_> = common.iter().map(|(rule, value)| assign(rule, value)).collect();
    for name in domains {
        // The default removes nothing, as a mistake in the file does.
        let settings = Settings::read(name).unwrap_or_default();
        let own = settings.public_rules();
        let all_rules: BTreeSet<_> = common.keys().chain(own.keys()).collect();
        for rule in all_rules.into_iter().filter(|rule| own.get(*rule) != common.get(*rule)) {
            let assignment = assign(rule, own.get(rule).map_or("", String::as_str));
            lines.push(format!("case $DOMAIN in ({}) {assignment} ;; esac", quoted(name)));
        }
        if settings.get("HOOK").is_some() {
            lines.push(format!("# {} had a HOOK, which is not saved.", quoted(name)));
        }
    }
    lines.join("\n") + "\n"
}

/// The line of the script that restores and enrolls one domain. `renamed` is the guest's id, if its name would not find
/// its newest backup.
fn restore_line(cluster: &str, name: &str, renamed: Option<&str>, enrolment: Option<&Enrolment>) -> String {
    let name = quoted(name);
    let backup = renamed.map_or_else(|| name.clone(), |guest| format!("--keep-mac {}", quoted(guest)));
    let restore = format!("domu-restore --restic --cluster {} {backup} {name}", quoted(cluster));
    let Some(enrolment) = enrolment else { return restore };
    let mut words = vec![format!("xen-domctl enroll {name}")];
    for EnrollOption { name: option, value } in options_of(enrolment) {
        words.push(option.to_owned());
        words.extend(value.unwrap_or_default().split_whitespace().map(quoted));
    }
    match (enrolment.state, words.join(" ")) {
        (Wanted::Stopped, enroll) => format!("{restore} # it was stopped; this starts it: {enroll}"),
        (_, enroll) => format!("{restore} && {{ {enroll} || status=1; }}"),
    }
}

#[test]
fn the_script_keeps_the_rules_as_text_and_starts_no_stopped_domain() {
    let up = Enrolment { class: 1, delay: 120, apart: vec!["it's$(x)".into()], ..Enrolment::default() };
    let line = r"domu-restore --restic --cluster c1 a a && { xen-domctl enroll a --apart 'it'\''s$(x)' --class 1 || status=1; }";
    assert_eq!(restore_line("c1", "a", None, Some(&up)), line);
    assert!(restore_line("c1", "a", None, Some(&Enrolment { state: Wanted::Stopped, ..up })).contains(" a a # "));
}
