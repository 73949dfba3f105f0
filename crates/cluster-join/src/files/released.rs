//! The state directory of each release opens, and has all that the release's own daemon reported from it.

use std::process::Command;

use cluster_conf::{Conf, NodeId};
use cluster_engine::engine::{Action, Caller, Engine, Event, Now};
use cluster_engine::lock::{self, Owner};
use cluster_engine::state::Standing;
use nines_proto::ctl::{self, Call, Mode, Outcome};
use serde_json::Value;

use super::*;

const NOW: Now = Now { ms: 0, unix: 0 };

fn unpack(version: &str) -> tempfile::TempDir {
    let archive = format!("{}/../../tests/golden/cluster/states/{version}.tar.xz", env!("CARGO_MANIFEST_DIR"));
    let folder = tempfile::tempdir().unwrap();
    let status = Command::new("tar").args(["-xJf", &archive, "-C"]).arg(folder.path()).status().unwrap();
    assert!(status.success(), "{archive}");
    folder
}

/// Starts an engine as the daemon does, and lets it apply its log.
fn start(folder: &Path) -> Engine {
    let conf = crate::serve::read_conf(&folder.join("cluster.conf")).unwrap();
    let wanted = Identity::new(&conf, NodeId(1), "unused".into());
    let (mut files, identity, loaded) = Files::open(&folder.join("state"), &wanted).unwrap();
    assert_ne!(identity.store, wanted.store);
    let in_snapshot = loaded.snapshot.as_ref().unwrap().get_metadata().index;

    let mut engine = Engine::new(conf, identity, "boot1".into(), loaded, 1, NOW).unwrap();
    while let Some(write) = engine.turn(NOW).unwrap() {
        files.write(&write).unwrap();
        engine.written(NOW).unwrap();
    }
    assert!(engine.applied() > in_snapshot);
    engine
}

fn ask(engine: &mut Engine, request: &Value) -> Value {
    let caller = Caller { connection: 1, may_change_state: true, who: "uid 0".into() };
    let call = Call { id: 1, request: serde_json::from_value(request.clone()).unwrap() };
    engine.step(NOW, Event::Call { caller, call });
    for action in engine.take_actions() {
        if let Action::Answer { answer, .. } = action
            && let Outcome::Ok(value) = answer.outcome
        {
            return serde_json::to_value(value).unwrap();
        }
    }
    panic!("{request}: no answer");
}

/// The test does not compare these fields: the daemon computes them from its clock, its sessions and its leader, or
/// writes them as sentences.
const NOT_STORED: [&str; 13] = [
    "/fences/pending/*/state",
    "/fences/nodes/*/bound",
    "/status/applied",
    "/status/counters",
    "/status/leader",
    "/status/notes",
    "/status/quorate",
    "/status/votes",
    "/status/members/*/address",
    "/status/members/*/links",
    "/status/members/*/since",
    "/status/members/*/state",
    "/status/members/*/version",
];

/// Later releases may add fields, but every value and every element of a list must be there.
fn assert_has_all(now: &Value, then: &Value, path: &str) {
    if NOT_STORED.contains(&path) {
        return;
    }
    match (now, then) {
        (_, Value::Object(fields)) => {
            for (name, value) in fields {
                assert_has_all(&now[name], value, &format!("{path}/{name}"));
            }
        }
        (Value::Array(now), Value::Array(then)) => {
            assert_eq!(now.len(), then.len(), "{path}");
            for (now, then) in now.iter().zip(then) {
                assert_has_all(now, then, &format!("{path}/*"));
            }
        }
        _ => assert_eq!(now, then, "{path}"),
    }
}

fn opens_whole(version: &str) {
    let folder = unpack(version);
    let mut engine = start(folder.path());
    let answers = fs::read_to_string(folder.path().join("answers")).unwrap();
    assert_eq!(answers.lines().count(), 7);
    for line in answers.lines() {
        let recorded: Value = serde_json::from_str(line).unwrap();
        assert_has_all(&ask(&mut engine, &recorded["call"]), &recorded["ok"], "");
    }

    let state = engine.state();
    let standings: Vec<_> = state.members.values().map(|member| member.standing).collect();
    assert_eq!(standings, [Standing::Member, Standing::Member, Standing::Lost]);
    assert_eq!(state.locks.list().count(), 4);
    let backup = state.locks.outcome("V_vg", &Owner::session(NodeId(2), "backup"), Mode::Pr, 0);
    let lock::Outcome::Is(ctl::Value::Granted { value, .. }) = backup else { panic!("{backup:?}") };
    assert_eq!(value, Some(("5a".repeat(32), true)));
    assert_eq!(state.keys.get("golden/of-cluster").unwrap().value, "late");
    let in_force = state.configured.current().unwrap();
    assert_eq!(Conf::parse("cluster.conf", &in_force.text).unwrap().version, 3);
}

#[test]
fn the_state_of_0_1_0_opens_whole() {
    opens_whole("0.1.0");
}

#[test]
fn the_state_of_0_2_0_opens_whole() {
    opens_whole("0.2.0");
}

#[test]
fn the_state_of_0_3_0_opens_whole() {
    opens_whole("0.3.0");
}

#[test]
fn the_state_of_0_4_0_opens_whole() {
    opens_whole("0.4.0");
}

#[test]
fn the_state_of_0_5_0_opens_whole() {
    opens_whole("0.5.0");
}

#[test]
fn the_state_of_0_6_0_opens_whole() {
    opens_whole("0.6.0");
}
