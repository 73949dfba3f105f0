//! This version reads all data that the first release (b025e36) wrote. `cluster-join` opens a state directory of each release in its tests.

use std::fs;
use std::path::Path;

use cluster_conf::NodeId;
use cluster_engine::log::{decode_snapshot, encode_snapshot, recover};
use cluster_engine::peer::{Hello, Peer};
use cluster_engine::state::{Command, Op, Standing, State};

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
    let member = Standing::Member;
    let fenced = Standing::Fenced;
    let left = Standing::Left;
    let lost = Standing::Lost;
    let absent = Standing::Absent;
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

/// The lines are a greeting, calls in the log, and what a snapshot gains for a member and at its end. No cluster wrote them.
#[test]
fn a_change_of_the_grace_has_its_golden_bytes() {
    let text = String::from_utf8(golden("grace.txt")).unwrap();
    let [hello, calls, of_member, at_end] = text.lines().collect::<Vec<_>>()[..] else { panic!("four lines") };
    assert_eq!(serde_json::to_string(&Hello::decode(hello.as_bytes()).unwrap()).unwrap(), hello);
    assert!((0..hello.len()).all(|end| Hello::decode(&hello.as_bytes()[..end]).is_err()));
    assert_eq!(serde_json::to_string(&serde_json::from_str::<Vec<Op>>(calls).unwrap()).unwrap(), calls);

    let former = String::from_utf8(decode_snapshot(&golden("snapshot")).unwrap().get_data().into()).unwrap();
    let former = former.replace(r#""restarts":true"#, &format!(r#""restarts":true,{of_member}"#));
    let bytes = format!("{},{at_end}}}", former.strip_suffix('}').unwrap());
    let state = State::decode(bytes.as_bytes()).unwrap();
    assert!(state.members[&NodeId(2)].restarts_long && state.has_changed_grace);
    assert_eq!(String::from_utf8(state.encode().unwrap()).unwrap(), bytes);
}

/// The lines are the message about a stall, a join in the log, and what a member in a snapshot and a greeting gain.
#[test]
fn a_stall_and_what_a_node_understands_have_their_golden_bytes() {
    let text = String::from_utf8(golden("stalls.txt")).unwrap();
    let [message, join, of_member, of_hello] = text.lines().collect::<Vec<_>>()[..] else { panic!("four lines") };
    let bytes = Peer::Stalled { ms: 0x0102_0304_0506_0708 }.encode().unwrap();
    assert_eq!(bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat(), message);
    assert!((0..bytes.len()).all(|end| Peer::decode(&bytes[..end], NodeId(1), NodeId(2)).is_err()));

    let commands: Vec<Command> = serde_json::from_str(join).unwrap();
    assert_eq!(serde_json::to_string(&commands).unwrap(), join);
    let mut state = State::default();
    commands.into_iter().for_each(|command| state.apply(command, &mut Vec::new()));
    assert!(String::from_utf8(state.encode().unwrap()).unwrap().contains(of_member));
    assert!(State::decode(&state.encode().unwrap()).unwrap().members[&NodeId(3)].changes_grace);

    let former = String::from_utf8(golden("grace.txt")).unwrap();
    let hello = former.lines().next().unwrap().replacen('{', &format!("{{{of_hello},"), 1);
    assert!(Hello::decode(hello.as_bytes()).unwrap().hears_stalls);
}

/// The lines are a voter's report to a new leader, calls in the log, and what a member in a snapshot gains.
#[test]
fn the_short_bound_has_its_golden_bytes() {
    let text = String::from_utf8(golden("bounds.txt")).unwrap();
    let [message, calls, of_member] = text.lines().collect::<Vec<_>>()[..] else { panic!("three lines") };
    let bytes = Peer::LastSupport { term: 3, ago_ms: 0x0102_0304_0506_0708 }.encode().unwrap();
    assert_eq!(bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat(), message);
    assert!((0..bytes.len()).all(|end| Peer::decode(&bytes[..end], NodeId(1), NodeId(2)).is_err()));
    assert_eq!(serde_json::to_string(&serde_json::from_str::<Vec<Op>>(calls).unwrap()).unwrap(), calls);

    let former = String::from_utf8(decode_snapshot(&golden("snapshot")).unwrap().get_data().into()).unwrap();
    let bytes = former.replace(r#""restarts":true"#, &format!(r#""restarts":true,{of_member}"#));
    let state = State::decode(bytes.as_bytes()).unwrap();
    assert!(state.members[&NodeId(2)].has_short_bound() && !state.members[&NodeId(1)].has_short_bound());
    assert_eq!(String::from_utf8(state.encode().unwrap()).unwrap(), bytes);
}
