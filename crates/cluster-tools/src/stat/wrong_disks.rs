//! Warns when another disk than the expected one appears at an AoE address, as after a disk was swapped. The host that finds
//! this reports it in a key, and this module turns those reports into notes for the overview.

use nines_proto::ctl::{KeyEntry, MemberState, Note, NoteKind, Status};
use nines_proto::records::WrongDisk;
use nines_proto::records::keys::WRONG_DISKS;

/// The command that shows the id of each disk of a host.
const LIST_DISKS: &str = "vg-tool pvs -o pv_name,pv_uuid";

/// A note for each wrong disk that a member reports. Reports of hosts that are no longer members are ignored.
pub fn notes(status: &Status, entries: &[KeyEntry]) -> Vec<Note> {
    let is_member = |node: &str| status.members.iter().any(|it| it.name == node && it.state == MemberState::Member);
    let of_host = |entry: &KeyEntry| {
        let node = entry.key.strip_prefix(WRONG_DISKS).filter(|node| is_member(node))?;
        let disks: Vec<WrongDisk> = serde_json::from_str(&entry.value).ok()?;
        Some(disks.iter().map(|disk| note(node, disk)).collect::<Vec<_>>())
    };
    entries.iter().filter_map(of_host).flatten().collect()
}

fn note(node: &str, WrongDisk { address, expected, found, path, volumes }: &WrongDisk) -> Note {
    let found = found.as_ref().map_or_else(|| "no PV".into(), |found| format!("PV {found}"));
    let wanted = expected.as_ref().map_or_else(|| "another PV".into(), |expected| format!("PV {expected}"));
    let first = volumes.first().map_or("a volume", String::as_str);
    let more = if volumes.len() > 1 { " and others" } else { "" };
    let wrong = format!("wrong disk at {address} for {first}{more} on {node}: expected {wanted}, found {found}");
    let (what, command) = match (path, expected) {
        (Some(path), Some(expected)) => (
            format!(
                "{node} does not export {address}: expected {wanted}, but {path} has {found}; name the right disk in \
                 its exports, and restart nvme-disks or aoe-vblade. If that is gone for good: \
                 cluster-setup replace --write {node}:{expected} {path}"
            ),
            format!("on {node}: {LIST_DISKS}"),
        ),
        (_, Some(_)) => (
            format!("{wrong}; export the right disk there again, or stop the domain if that is gone for good"),
            format!("on the host that exports {address}: {LIST_DISKS}"),
        ),
        (_, None) => (
            format!("{wrong}; export the right disk there again, or have it looked up by its label"),
            format!("on {node}: vg-tool lvchange --refresh {first}"),
        ),
    };
    Note::new(NoteKind::WrongDisk, what).about(node).with(command)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_names_both_disks_and_a_command() {
        let key = r#"[{"address":"e0.1","expected":"A","found":null,"path":"/dev/sdb"},{"address":"e0.2","expected":"A","found":"B","volumes":["vg/a","vg/b"]}]"#;
        let disks: Vec<WrongDisk> = serde_json::from_str(key).unwrap();
        assert_eq!(serde_json::to_string(&disks).unwrap(), key);
        let [target, initiator] = [0, 1].map(|at| note("n1", &disks[at]));
        assert!(target.what.starts_with("n1 does not export e0.1: expected PV A, but /dev/sdb has no PV;"));
        assert!(target.what.contains("cluster-setup replace --write ") && target.what.contains(":A /"));
        assert_eq!(target.command.unwrap(), "on n1: vg-tool pvs -o pv_name,pv_uuid");
        assert!(initiator.what.starts_with("wrong disk at e0.2 for vg/a and others on n1: expected PV A, found PV B;"));
    }
}
