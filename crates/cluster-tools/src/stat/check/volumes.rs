//! Findings about volumes that only an administrator can remove: snapshots, and writes that were given up.

use nines_cli::clean;
use nines_proto::ctl::{Note, NoteKind};
use nines_proto::records::groups::Snapshot;
use xen_plan::Situation;

use super::{Cause, Finding};

pub fn of_volumes(situation: &Situation) -> Vec<Finding> {
    let mut findings = Vec::new();
    for group in situation.groups.values() {
        let Some(remarks) = group.remarks() else { continue };
        for snapshot in &remarks.snapshots {
            findings.extend(of_snapshot(situation, &group.name, snapshot));
        }
        for name in &remarks.given_up {
            let volume = clean(&format!("{}/{name}", group.name)).into_owned();
            let what =
                format!("{volume} has the writes that --accept-stale gave up; copy what you need, then remove it");
            let note = Note::new(NoteKind::Disk, what).with(format!("vg-tool lvchange -ay {volume}"));
            findings.push(Finding::warning(Cause::GivenUpWrites { volume: volume.to_string() }, note));
        }
        for name in &remarks.overwritten {
            let volume = clean(&format!("{}/{name}", group.name)).into_owned();
            let what = format!(
                "the writes that --accept-stale gave up for {volume} are lost for good, because there was no room to keep \
                 them. Tell the guest's owner, then end this report with vg-tool lvchange --deltag vg-tool.overwritten {volume}"
            );
            let note = Note::new(NoteKind::Disk, what).with(format!("vg-tool lvs -o +lv_tags {volume}"));
            findings.push(Finding::warning(Cause::GivenUpWrites { volume }, note));
        }
    }
    findings
}

/// A snapshot that works may be somebody's way back, so its advice is not to remove it.
fn of_snapshot(situation: &Situation, group: &str, snapshot: &Snapshot) -> Option<Finding> {
    let origin = format!("{group}/{}", snapshot.origin);
    let (domain, _) = situation.domains.iter().find(|(_, enrolled)| enrolled.value.volumes.contains(&origin))?;
    let name = clean(&format!("{group}/{}", snapshot.name)).into_owned();
    let note = if snapshot.invalid {
        let what = format!("the snapshot {name} is lost, and {domain} cannot migrate until it is removed");
        Note::new(NoteKind::Domain, what).with(format!("vg-tool lvremove {name}"))
    } else if situation.is_alone() {
        return None;
    } else {
        let what = format!("{domain} cannot migrate while {} has the snapshot {name}", clean(&origin));
        Note::new(NoteKind::Domain, what).with(format!("vg-tool lvs -o +lv_time {name}"))
    };
    Some(Finding::warning(Cause::Snapshot { volume: name.to_string() }, note))
}
