//! Findings about disks that half work: bad sectors, volumes on which nothing moves, and disks that some hosts miss.

use std::collections::BTreeMap;

use nines_cli::clean;
use nines_proto::ctl::{KeyEntry, Note, NoteKind, utc};
use nines_proto::records::copies::Copy;
use nines_proto::records::groups::{Group, group_of};
use nines_proto::records::keys::STALLS;
use nines_proto::records::mirrors::{Stored, whole_name};
use nines_proto::records::reach::{Absence, Disks, SHORT_ID, Views};
use nines_proto::records::stalls::{Stall, Stalled, UNFLUSHED};
use nines_proto::records::unflushed::Unflushed;
use nines_proto::records::unreadable::Unreadable;
use xen_plan::Situation;

use super::{Cause, Finding};

/// Reports of hosts that are no longer members are ignored.
pub fn of_disks(situation: &Situation, entries: &[KeyEntry]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (id, record) in Unreadable::all(entries) {
        findings.extend(of_sectors(situation, &record, &other_legs(entries, &id)));
    }
    let has_bad_sector = !findings.is_empty();
    findings.extend(entries.iter().filter_map(Unflushed::read).map(|record| of_lost_writes(&record)));
    findings.extend(of_stalls(situation, entries, has_bad_sector));
    for (id, views) in &situation.reach {
        if let Some(group) = situation.groups.get(id) {
            findings.extend(of_reach(group, views));
        }
    }
    findings
}

/// All hosts try a failing move, and a leg has two gates. One finding for each volume is enough.
fn of_stalls(situation: &Situation, entries: &[KeyEntry], has_bad_sector: bool) -> Vec<Finding> {
    let mut findings = BTreeMap::new();
    for entry in entries {
        let Some(node) = entry.key.strip_prefix(STALLS).filter(|node| situation.is_member(node)) else { continue };
        for stall in serde_json::from_str::<Vec<Stall>>(&entry.value).unwrap_or_default() {
            // Each host has its own names for disks.
            let host = if stall.kind == Stalled::Flush { Some(node) } else { None };
            let is_moving = situation.groups.values().any(|group| group.name == stall.volume && group.moves > 0);
            // A bad sector has its own finding, and its command lets the move go on.
            let may_abort = is_moving && !has_bad_sector;
            findings
                .entry((stall.kind, stall.volume.clone(), host))
                .or_insert_with(|| of_stall(node, &stall, may_abort));
        }
    }
    findings.into_values().collect()
}

/// Findings about disks of a group that fail, and about hosts that do not reach them. `views` has what each host sees.
fn of_reach(Group { name, unwritable, .. }: &Group, views: &Views) -> Vec<Finding> {
    let group = clean(name);
    let failed = views.failing().flat_map(|(node, disks)| disks.failed.iter().map(move |id| (node, disks, id)));
    let failing = failed.map(|(node, disks, id)| of_own_disk(node, &group, disks, id, unwritable.contains(id)));
    let outvoted = views.outvoted().map(|node| {
        let others = views.against(node).collect::<Vec<_>>().join(", ");
        let what = format!("{node} misses disks of {group} that work on {others}, and may not change the group");
        let note = Note::new(NoteKind::Disk, format!("{what}; look at its storage link")).about(node);
        Finding::warning(Cause::NoStorage { node: node.into() }, note.with(format!("on {node}: vg-tool pvs")))
    });
    failing.chain(outvoted).collect()
}

/// The finding for the failed disk `id` of `node`. Only an I/O error leads to the advice to replace the disk.
fn of_own_disk(node: &str, group: &str, disks: &Disks, id: &str, is_unwritable: bool) -> Finding {
    let which = clean(&disks.models.get(id).cloned().unwrap_or_else(|| format!("PV {id}"))).to_string();
    let cannot =
        |verb: &str| format!("{node} cannot {verb} {} of its own disks in {group}: {which}", disks.failed.len());
    let (cause, what, command) = match (disks.without_error.get(id), disks.encrypted.get(id)) {
        (None, _) => (
            Cause::DiskFailing { node: node.into() },
            cannot(if is_unwritable { "write" } else { "read" }),
            replacement(node, id),
        ),
        (Some(Absence::Silent), _) => (
            Cause::DiskSilent { node: node.into() },
            format!("a disk of {group} in {node} answers late, and has returned no error: {which}"),
            format!("on {node}: dmesg"),
        ),
        (Some(Absence::Locked), Some(luks)) => (
            Cause::DiskLocked { node: node.into() },
            format!("{} is encrypted and locked; unlock it", cannot("read")),
            format!("on {node}: {}", clean(&format!("cryptsetup open {} {}", luks.device().display(), luks.name))),
        ),
        (Some(Absence::Locked | Absence::Missing), _) => (
            Cause::DiskFailing { node: node.into() },
            format!(
                "{} is missing; look at its cables, or see \"A missing disk\" in fivenines-trouble(7)",
                cannot("read")
            ),
            format!("on {node}: lsblk -o +SERIAL"),
        ),
    };
    Finding::warning(cause, Note::new(NoteKind::Disk, what).about(node).with(command))
}

/// The command that replaces the disk of `node` with the physical volume `id`.
pub fn replacement(node: &str, id: &str) -> String {
    format!("cluster-setup replace --write {node}:{} /dev/NEW", clean(id.get(..SHORT_ID).unwrap_or(id)))
}

/// The legs beside the leg `id`.
fn other_legs(entries: &[KeyEntry], id: &str) -> Vec<Copy> {
    let mut mirrors = entries.iter().filter_map(|entry| match Stored::read(entry) {
        Some(Ok(stored)) => Some(stored.mirror.legs),
        _ => None,
    });
    let legs = mirrors.find(|legs| legs.iter().any(|leg| leg.copy.id == id)).unwrap_or_default();
    legs.into_iter().map(|leg| leg.copy).filter(|leg| leg.id != id).collect()
}

/// The finding for a volume's bad sectors, if it has any. `others` are the other legs of its mirror.
fn of_sectors(
    situation: &Situation,
    Unreadable { volume, pages, .. }: &Unreadable,
    others: &[Copy],
) -> Option<Finding> {
    let first = pages.first()?;
    let whole = whole_name(volume);
    let more = if pages.len() > 1 { format!(" and at {} more places", pages.len() - 1) } else { String::new() };
    let what = format!("{volume} has a bad sector at byte {first}{more}, and no other copy has given its data");

    let (complete, rebuilt): (Vec<&Copy>, Vec<_>) = others.iter().partition(|leg| leg.has_had_all());
    let is_away = |group: &Group| group.rebuilds > 0 && group.behind.iter().any(|id| !group.unwritable.contains(id));
    let list_disks = "vg-tool pvs -o +pv_host".to_owned();
    let (advice, command) = if let Some(leg) = complete.iter().find(|leg| situation.is_away(leg)) {
        (format!("; {} may have it, so bring its disk in {} back", leg.volume, leg.home), list_disks)
    } else if let Some(leg) = rebuilt.iter().find(|leg| situation.groups.get(group_of(&leg.id)).is_some_and(is_away)) {
        (format!("; the disk that {} had before its rebuild may have it", leg.volume), list_disks)
    } else {
        let stale = complete.iter().filter(|leg| !leg.is_in_sync()).max_by_key(|leg| leg.since);
        let offer = stale.map(|leg| format!("; this offers that of {} as of {}", leg.volume, utc(leg.since)));
        (offer.unwrap_or_default(), format!("vg-tool lvchange --zero-unreadable {}", clean(whole)))
    };

    let note = Note::new(NoteKind::Disk, clean(&format!("{what}{advice}"))).with(command);
    let finding = Finding::critical(Cause::Unreadable { volume: clean(whole).into() }, note);
    Some(Finding { subject: volume.clone(), ..finding.with_counts() })
}

fn of_lost_writes(Unflushed { volume, disk, host, time, .. }: &Unflushed) -> Finding {
    let what = format!(
        "the disk {disk} has failed to flush its cache on {host} at {}, and had the only copy of {volume}: flushed writes may \
         be lost, so check the guest's data. Only then end this report, with vg-tool lvchange --clear-unflushed {volume}",
        utc(*time)
    );
    let note = Note::new(NoteKind::Disk, clean(&what)).with(format!("on {}: dmesg", clean(host)));
    Finding::critical(Cause::Unflushed { node: clean(host).into() }, note)
}

fn of_stall(node: &str, stall: &Stall, may_abort: bool) -> Finding {
    let volume = clean(&stall.volume).into_owned();
    let detail = clean(&stall.detail);
    let disk = if detail.is_empty() { "its disk".to_owned() } else { format!("its disk in {detail}") };
    let note = |what: String, command: String| Note::new(NoteKind::Disk, what).about(node).with(command);
    let dmesg = format!("on {node}: dmesg");
    match stall.kind {
        Stalled::Gate => {
            let what = format!("{volume} waits on {node} for {disk}; it goes on when that disk is back");
            Finding::critical(Cause::Waits { volume }, note(what, format!("on {node}: vg-tool pvs")))
        }
        Stalled::Driver => {
            let what = format!("{volume} waits on {node}, because {disk} neither ends nor fails its requests");
            Finding::critical(Cause::Waits { volume }, note(what, dmesg))
        }
        Stalled::Change => {
            let what = format!("{volume} waits on {node} for a vg-tool that changes it; a slow disk may hold that up");
            Finding::critical(Cause::Waits { volume }, note(what, dmesg))
        }
        Stalled::Slow => {
            let what = format!("a write to {volume} on {node} takes over ten seconds, because {disk} is slow");
            let host = if detail.is_empty() { node } else { &detail };
            Finding::warning(Cause::SlowWrites { volume }, note(what, format!("on {host}: dmesg")))
        }
        Stalled::Resync => {
            let what = format!(
                "the resync of {volume} on {node} stands still; vg-keeper looks for a bad sector, and begins again"
            );
            let command = format!("on {node}: vg-tool lvs -a -o +copy_state");
            Finding::warning(Cause::Stalled { volume }, note(what, command))
        }
        Stalled::Work => {
            let what = format!("a move or a rebuild in {volume} keeps failing on {node}: {detail}");
            let command = if may_abort { "vg-tool pvmove --abort".into() } else { format!("on {node}: vg-tool pvs") };
            Finding::warning(Cause::Stalled { volume }, note(what, command))
        }
        Stalled::Flush => of_failed_flush(node, &volume, &detail),
        Stalled::Other => {
            let what = format!("{volume} stands still on {node}; a later version of vg-keeper knows why");
            Finding::warning(Cause::Stalled { volume }, note(what, format!("on {node}: cluster-stat")))
        }
    }
}

/// `unmirrored` names the volumes whose only copy was on the disk.
fn of_failed_flush(node: &str, disk: &str, unmirrored: &str) -> Finding {
    let effect = if unmirrored.is_empty() {
        "so its copies are overwritten from the others; replace it".to_owned()
    } else {
        format!("and had the only copy of {unmirrored}: flushed writes may be lost, so check the guest's data")
    };
    let what = format!(
        "the disk {disk} has failed to flush its cache on {node}, {effect}. Then remove {UNFLUSHED} there to end this report"
    );
    let note = Note::new(NoteKind::Disk, what).about(node).with(format!("on {node}: dmesg"));
    let cause = Cause::Unflushed { node: node.into() };
    if unmirrored.is_empty() { Finding::warning(cause, note) } else { Finding::critical(cause, note) }
}

#[cfg(test)]
mod tests {
    use nines_proto::records::keys;
    use nines_proto::records::reach::Reach;

    use super::*;

    #[test]
    fn lost_writes_are_told_until_they_are_cleared_whatever_became_of_their_host() {
        let value = include_str!("../../../../../tests/golden/records/unflushed.json").into();
        let entry = KeyEntry { key: format!("{}id", keys::UNFLUSHED), value, revision: 1, owner: None };
        let [finding] = &of_disks(&Situation::default(), &[entry])[..] else { panic!("one finding") };
        assert_eq!((finding.level.word(), &*finding.cause.to_string()), ("critical", "unflushed node2"));
        assert!(finding.note.what.ends_with("vg-tool lvchange --clear-unflushed vg/db"));
        assert!(
            finding.note.command.as_ref().unwrap().ends_with(": dmesg"),
            "typed at once, it must not end the report"
        );
    }

    #[test]
    fn only_a_disk_that_has_returned_an_error_is_to_be_replaced() {
        let text = include_str!("../../../../../tests/golden/records/reach-causes.json");
        let disks = &serde_json::from_str::<Reach>(text).unwrap().groups["g"];
        let unlock = "on n1: cryptsetup open /dev/disk/by-uuid/0f1e2d3c-4b5a-6978-8796-a5b4c3d2e1f0 data";
        for (id, cause, command) in [
            ("broken", "disk-failing n1", "cluster-setup replace --write n1:broken /dev/NEW"),
            ("silent", "disk-silent n1", "on n1: dmesg"),
            ("locked", "disk-locked n1", unlock),
            ("missing", "disk-failing n1", "on n1: lsblk -o +SERIAL"),
        ] {
            let finding = of_own_disk("n1", "vg", disks, id, false);
            assert_eq!((&*finding.cause.to_string(), finding.note.command.as_deref()), (cause, Some(command)));
        }
    }
}
