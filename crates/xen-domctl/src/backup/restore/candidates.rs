//! domu-restore takes a domain's name for its newest backup. If it is in doubt which backup that is, this file refuses
//! the restore, and prints a command line for each backup that may be meant.

use anyhow::bail;
use backup_store::catalog::Stored;
use backup_store::newest::Objection;
use nines_cli::{No, clean, log};

use crate::backup::args::Restore;
use crate::backup::quoted;

/// Fails unless `objections` is empty. `last` is the backup that the name would mean without them.
pub fn refuse(args: &Restore, last: &Stored, objections: &[Objection<'_>]) -> anyhow::Result<()> {
    if objections.is_empty() {
        return Ok(());
    }
    let mut candidates = vec![last];
    for objection in objections {
        log(format_args!("{} may not be the newest backup: {objection}", last.label()));
        if let Objection::Later(other) = objection {
            candidates.push(other);
        }
    }
    for backup in candidates {
        log(format_args!("for the backup of {}, type: {}", clean(&backup.short_time()), command(args, backup)));
    }
    let wanted = args.input.clone().unwrap_or_default();
    bail!(No(format!("{}: nothing is done, because its newest backup is in doubt", wanted.display())))
}

/// The same command line for another backup.
fn command(args: &Restore, backup: &Stored) -> String {
    // All fields are named, so that a new option cannot be forgotten here.
    let Restore {
        input: _,
        restic: _,
        list: _,
        json: _,
        name,
        cluster,
        check,
        extract,
        in_place,
        yes,
        salvage,
        only,
        keep_mac,
        vg,
        disks,
    } = args;
    let flags = [
        ("--check", check),
        ("--in-place", in_place),
        ("--yes", yes),
        ("--salvage", salvage),
        ("--keep-mac", keep_mac),
    ];
    let values = [
        ("--cluster", cluster.clone()),
        ("--extract", extract.as_ref().map(|path| path.display().to_string())),
        ("--only", only.as_ref().map(ToString::to_string)),
        ("--vg", vg.clone()),
        ("--disks", (!disks.is_empty()).then(|| disks.join(","))),
    ];
    let mut words = vec!["domu-restore --restic".to_owned()];
    words.extend(flags.into_iter().filter(|(_, is_set)| **is_set).map(|(flag, _)| flag.to_owned()));
    for (option, value) in values {
        if let Some(value) = value {
            words.push(format!("{option} {}", quoted(&value)));
        }
    }
    words.extend([backup.label()].iter().chain(name).map(|word| quoted(word)));
    words.join(" ")
}
