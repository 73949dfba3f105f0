//! This version reads all data that the first release (b025e36) wrote, and that release can read this version's data.

use std::fs;
use std::path::Path;

use cluster_conf::NodeId;
use cluster_engine::log::{decode_snapshot, encode_snapshot, recover};
use cluster_engine::state::{Command, Standing, State};

fn golden(name: &str) -> Vec<u8> {
    fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden/cluster").join(name)).unwrap()
}

#[test]
fn a_snapshot_of_the_first_release_keeps_every_fact_and_byte() {
    let bytes = golden("snapshot");
    let snapshot = decode_snapshot(&bytes).unwrap();
    assert_eq!(snapshot.get_metadata().get_conf_state().voters, [1, 2, 3]);
    let state = State::decode(snapshot.get_data()).unwrap();
    let standings: Vec<Standing> = state.members.values().map(|member| member.standing).collect();
    let (member, fenced, left, lost, absent) =
        (Standing::Member, Standing::Fenced, Standing::Left, Standing::Lost, Standing::Absent);
    assert_eq!(standings, [member, member, fenced, left, lost, absent]);
    assert!(
        state.members[&NodeId(2)].armed
            && state.members[&NodeId(2)].restarts
            && state.members[&NodeId(2)].unfenced.is_some()
    );
    assert!(
        state.members[&NodeId(3)].held.as_ref().unwrap().firm && !state.members[&NodeId(6)].held.as_ref().unwrap().firm
    );
    assert_eq!(state.encode().unwrap(), snapshot.get_data());
    assert_eq!(encode_snapshot(&snapshot).unwrap(), bytes);
}

#[test]
fn the_log_of_the_first_release_has_the_same_result_as_there() {
    let log = recover(&golden("log")).unwrap();
    let mut state = State::default();
    for entry in &log.entries {
        for command in serde_json::from_slice::<Vec<Command>>(&entry.data).unwrap() {
            state.apply(command, &mut Vec::new());
        }
    }
    let snapshot = decode_snapshot(&golden("snapshot")).unwrap();
    assert_eq!(state, State::decode(snapshot.get_data()).unwrap());
}
