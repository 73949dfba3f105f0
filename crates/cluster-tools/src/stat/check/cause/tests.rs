//! Each kind of finding has a command that helps, and an entry in fivenines-trouble(7).

use std::collections::BTreeSet;

use super::*;

const TROUBLE: &str = include_str!("../../../../../../man/fivenines-trouble.7");

/// One value of each variant. Its fields have their own names in capitals, as in the manual. The list is also a `match`,
/// so this does not compile if a variant is missing. The variants after `except` are left out on purpose.
macro_rules! one_of_each {
    ($type:ident: $($variant:ident $({ $($field:ident),* })?,)* $(; except $other:pat)?) => {{
        let _is_complete = |value: $type| match value {
            $($type::$variant { .. } => {})*
            $($other => {})?
        };
        [$($type::$variant { $($($field: stringify!($field).to_uppercase()),*)? }),*]
    }};
}

fn all_kinds() -> Vec<Cause> {
    let notes = one_of_each!(NoteKind:
        Danger, Reset, Lost, Held, Unfence, Devices, Programs, Configuration, Network, Disk, Domain, WrongDisk, Other,
    );
    let defects = one_of_each!(DefectCause:
        DiskWorn, HostTight, HostFull, Unlimited, SlowStart, Mtu, Port, Kernel, Unguarded, NoForwarding { bridge },
        ; except DefectCause::Unknown(_)
    );
    let others = one_of_each!(Cause:
        NoDaemon, NoQuorum, Danger, Away { node }, Detour { node }, Unproven { node }, Clocks, KeysFull,
        NoXl { node }, Maintenance { node }, NoStarts { node }, Down { domain }, Crashed { domain },
        CannotStart { domain }, Misplaced { domain }, NoTwin { domain }, NoRoom { node }, NoFencing { node },
        NoMajority { node }, NoFailover { node }, NoDevices { node }, NoMirror { node }, HomeUnknown, Degraded,
        NoRebuild, Slow { node }, SlowWrites { volume }, Waits { volume }, Stalled { volume }, Unreadable { volume },
        Snapshot { volume }, GivenUpWrites { volume }, ScrubOverdue, ScrubDiffers, ScrubUnreadable,
        DiskFailing { node }, DiskSilent { node }, DiskLocked { node }, Unflushed { node }, NoStorage { node },
        WrongDisk, DiskAway { group }, DiskUnknown { group }, GroupFull { group }, MetadataFull { group },
        BackupOverdue, BackupSuspect, BackupDamaged, BackupUnverified, Undelivered { program }, OldWebhook,
        Failover { domain }, Unenrolled { domain }, OneHost, SoleVoter { node }, SlowFailover { node },
        NoAlerts, NoBackups, DaemonDown { node, daemon },
        DaemonHung { node, daemon },
        ; except Cause::Note { .. } | Cause::Defect { .. }
    );
    // Notes of these two kinds always get a cause of their own, which has the same word.
    let notes = notes.into_iter().filter(|kind| !matches!(kind, NoteKind::Danger | NoteKind::WrongDisk));
    let notes = notes.map(|kind| Cause::Note { kind, node: None });
    let defects = defects.map(|cause| Cause::Defect { cause, node: "NODE".into() });
    notes.chain(defects).chain(others).collect()
}

/// The entries of the section FINDINGS: each cause as a script would get it, and the text below it.
fn entries() -> Vec<(String, &'static str)> {
    let (_, rest) = TROUBLE.split_once("\n.Sh FINDINGS\n").unwrap();
    let (section, _) = rest.split_once("\n.Sh ").unwrap();
    let mut entries = Vec::new();
    for entry in section.split("\n.It ").skip(1) {
        let (heads, text) = entry.split_once('\n').unwrap();
        entries.extend(heads.split(" , ").map(|head| (head.replace("Sy ", "").replace("Ar ", ""), text)));
    }
    entries
}

#[test]
fn the_manual_has_an_entry_for_each_kind_and_no_other() {
    let kinds: BTreeSet<_> = all_kinds().iter().map(Cause::to_string).collect();
    let listed: BTreeSet<_> = entries().into_iter().map(|(cause, _)| cause).collect();
    assert_eq!(kinds.len(), all_kinds().len(), "two kinds have the same words");
    assert_eq!(&kinds ^ &listed, BTreeSet::new());
}

#[test]
fn each_kind_has_a_command_and_its_entry_names_it() {
    let entries = entries();
    for kind in all_kinds() {
        let (_, text) = entries.iter().find(|(cause, _)| *cause == kind.to_string()).expect("an entry");
        let mut commands = text.lines().filter_map(|line| line.strip_prefix(".Ql "));
        assert!(commands.any(|it| it.trim_end_matches(" .") == kind.command()), "{kind}: {}", kind.command());
    }
}

#[test]
fn the_entries_refer_to_sections_that_exist() {
    for (cause, text) in entries() {
        for title in text.lines().filter_map(|line| line.strip_prefix(".Sx ")) {
            assert!(TROUBLE.contains(&format!("\n.Ss {}\n", title.trim_end_matches(" ."))), "{cause}: {title}");
        }
    }
}

#[test]
fn a_note_has_the_word_of_its_kind_in_json() {
    for kind in all_kinds() {
        if let Cause::Note { kind, .. } = kind {
            assert_eq!(serde_json::to_value(kind).unwrap(), kind.word());
        }
    }
}
