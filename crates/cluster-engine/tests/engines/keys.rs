use nines_proto::ctl::{ErrorKind, KeyEntry, KeyEvent, KeyOwner, Request, Value};

use crate::world::{World, plain};

pub fn cluster(count: u64) -> World {
    let ids: Vec<_> = (1..=count).collect();
    World::formed(&plain(1, &ids), &ids)
}

pub fn put(key: &str, value: &str) -> Request {
    Request::Put { key: key.into(), value: value.into(), if_revision: None, owner: KeyOwner::Cluster }
}

fn owned(key: &str, owner: KeyOwner) -> Request {
    Request::Put { key: key.into(), value: String::new(), if_revision: None, owner }
}

fn get(key: &str) -> Request {
    Request::Get { key: key.into(), stale: false }
}

fn watch(after: u64) -> Request {
    Request::Watch { prefix: "k".into(), after }
}

fn keys(world: &mut World, node: u64) -> Vec<KeyEntry> {
    match world.call(node, Request::Keys { prefix: String::new(), stale: false }) {
        Ok(Value::Keys { entries, .. }) => entries,
        other => panic!("{other:?}"),
    }
}

#[test]
fn what_one_node_wrote_every_node_reads() {
    let mut world = cluster(3);
    assert_eq!(world.call(2, put("k", "1")), Ok(Value::Revision { revision: 1 }));
    for node in 1..=3 {
        let Ok(Value::Key { revision: 1, entry: Some(entry) }) = world.call(node, get("k")) else { panic!() };
        assert_eq!((entry.value.as_str(), entry.owner), ("1", None));
    }
    assert_eq!(world.call(1, get("none")), Ok(Value::Key { revision: 1, entry: None }));
    let taken = Request::Put { key: "k".into(), value: "2".into(), if_revision: Some(0), owner: KeyOwner::Cluster };
    assert_eq!(world.call(3, taken).unwrap_err().kind, ErrorKind::Changed);
    let delete = |if_revision| Request::Delete { key: "k".into(), if_revision };
    assert_eq!(world.call(1, delete(Some(1))), Ok(Value::Revision { revision: 2 }));
    assert_eq!(world.call(1, delete(None)).unwrap_err().kind, ErrorKind::Unknown);
}

#[test]
fn a_node_without_a_majority_reads_only_what_it_has_seen() {
    let mut world = cluster(3);
    world.call(1, put("k", "1")).unwrap();
    world.wait(2);
    world.unplug(2);
    world.wait(2);
    let other = if world.leader().unwrap() == 1 { 3 } else { 1 };
    world.call(other, put("k", "2")).unwrap();
    assert_eq!(world.call(2, get("k")).unwrap_err().kind, ErrorKind::Inquorate);
    assert_eq!(world.call(2, put("k", "3")).unwrap_err().kind, ErrorKind::Inquorate);
    let stale = world.call(2, Request::Get { key: "k".into(), stale: true });
    assert!(matches!(stale, Ok(Value::Key { entry: Some(KeyEntry { revision: 1, .. }), .. })), "{stale:?}");
}

#[test]
fn keys_that_are_no_keys_and_values_that_are_too_long_are_refused() {
    let mut world = cluster(1);
    for request in [put("", "1"), put("a b", "1"), put(&"k".repeat(256), "1"), put("k", &"v".repeat((16 << 10) + 1))] {
        assert_eq!(world.call(1, request).unwrap_err().kind, ErrorKind::Invalid);
    }
    world.call(1, put(&"k".repeat(255), &"v".repeat(16 << 10))).unwrap();
}

#[test]
fn a_key_goes_with_its_connection_and_a_hosts_key_stays() {
    let mut world = cluster(3);
    world.send(2, 7, 1, owned("mine", KeyOwner::Connection));
    world.send(2, 7, 2, owned("ours", KeyOwner::Host));
    let entries = keys(&mut world, 1);
    assert_eq!(entries.iter().map(|entry| entry.owner.as_deref()).collect::<Vec<_>>(), [Some("n2"), Some("n2")]);
    world.close(2, 7);
    assert_eq!(keys(&mut world, 2).iter().map(|entry| entry.key.as_str()).collect::<Vec<_>>(), ["ours"]);
    // A restart of the daemon deletes the keys of its connections, but not those of the host.
    world.send(2, 8, 1, owned("mine", KeyOwner::Connection));
    world.wait(2);
    world.end(2);
    world.start(2);
    world.wait(2);
    assert_eq!(keys(&mut world, 1).iter().map(|entry| entry.key.as_str()).collect::<Vec<_>>(), ["ours"]);
}

#[test]
fn a_watch_is_answered_at_once_or_when_there_is_something() {
    let mut world = cluster(3);
    world.call(1, put("k1", "1")).unwrap();
    world.call(1, put("other", "1")).unwrap();
    let event =
        |key: &str, revision, value: Option<&str>| KeyEvent { key: key.into(), revision, value: value.map(Into::into) };
    world.wait(2);
    world.send(3, 5, 1, watch(0));
    let events = vec![event("k1", 1, Some("1"))];
    assert_eq!(world.answer(3, 5, 1), Some(Ok(Value::Events { revision: 2, events })));
    world.send(3, 5, 2, watch(2));
    world.call(1, put("unwatched", "1")).unwrap();
    world.wait(2);
    assert_eq!(world.answer(3, 5, 2), None);
    world.call(1, Request::Delete { key: "k1".into(), if_revision: None }).unwrap();
    world.wait(2);
    let events = vec![event("k1", 4, None)];
    assert_eq!(world.answer(3, 5, 2), Some(Ok(Value::Events { revision: 4, events })));
}

#[test]
fn a_watch_goes_on_over_a_change_of_leaders_and_a_snapshot_without_a_gap() {
    let mut world = cluster(3);
    world.call(1, put("k", "0")).unwrap();
    world.wait(2);
    let leader = world.leader().unwrap();
    let watcher = leader % 3 + 1;
    world.send(watcher, 5, 1, watch(1));
    // First the leader is cut off, and a new leader is elected.
    world.unplug(leader);
    world.wait(2);
    let third = 6 - leader - watcher;
    world.call(third, put("k", "1")).unwrap();
    world.wait(2);
    let Some(Ok(Value::Events { revision, events })) = world.answer(watcher, 5, 1) else { panic!() };
    assert_eq!((revision, events.len(), events[0].revision), (2, 1, 2));
    world.mend();
    world.wait(2);
    // Then the watching node is cut off, until it needs a snapshot.
    world.send(watcher, 5, 2, watch(revision));
    world.unplug(watcher);
    world.wait(2);
    for round in 0..100 {
        world.call(third, put("k", &round.to_string())).unwrap();
    }
    world.mend();
    world.wait(2);
    let Some(Ok(Value::Events { revision, events })) = world.answer(watcher, 5, 2) else { panic!() };
    assert_eq!(revision, 102);
    assert_eq!(events.iter().map(|event| event.revision).collect::<Vec<_>>(), (3..=102).collect::<Vec<_>>());
    assert!(world.snapshots > 0);
}

#[test]
fn a_watch_that_is_too_far_behind_is_told_so() {
    let mut world = cluster(1);
    for _ in 0..70 {
        world.call(1, put("k", &"v".repeat(16 << 10))).unwrap();
    }
    assert_eq!(world.at_once(1, 5, 1, watch(1)).unwrap().unwrap_err().kind, ErrorKind::Gone);
}

#[test]
fn calls_that_wait_can_be_cancelled_and_end_with_their_connection() {
    let mut world = cluster(1);
    world.send(1, 5, 1, watch(0));
    world.send(1, 5, 2, Request::Cancel { call: 1 });
    assert_eq!(world.answer(1, 5, 1).unwrap().unwrap_err().kind, ErrorKind::Cancelled);
    assert_eq!(world.answer(1, 5, 2), Some(Ok(Value::Done {})));
    assert_eq!(world.at_once(1, 5, 3, Request::Cancel { call: 1 }).unwrap().unwrap_err().kind, ErrorKind::Unknown);
    // A connection cannot cancel the calls of another connection.
    world.send(1, 5, 4, watch(0));
    assert_eq!(world.at_once(1, 6, 1, Request::Cancel { call: 4 }).unwrap().unwrap_err().kind, ErrorKind::Unknown);
    world.close(1, 5);
    world.call(1, put("k", "1")).unwrap();
    assert_eq!(world.answer(1, 5, 4), None);
}

#[test]
fn too_many_watches_are_refused() {
    let mut world = cluster(1);
    for id in 0..257 {
        world.send(1, 5, id, watch(0));
    }
    assert_eq!(world.answer(1, 5, 256).unwrap().unwrap_err().kind, ErrorKind::Busy);
    for connection in 6..9 {
        for id in 0..256 {
            world.send(1, connection, id, watch(0));
        }
    }
    assert_eq!(world.at_once(1, 9, 1, watch(0)).unwrap().unwrap_err().kind, ErrorKind::Busy);
}

#[test]
fn a_put_whose_node_missed_its_decision_is_answered_with_what_was_decided() {
    let mut world = cluster(3);
    world.call(1, put("k", "0")).unwrap();
    world.wait(2);
    let leader = world.leader().unwrap();
    let node = leader % 3 + 1;
    let other = (leader + 1) % 3 + 1;
    // The proposal arrives, but the node does not hear that it was committed.
    let lost = Request::Put { key: "k".into(), value: "mine".into(), if_revision: Some(1), owner: KeyOwner::Cluster };
    world.post(node, 5, 1, lost);
    world.unplug_after_sending(node);
    world.wait(2);
    for round in 0..100 {
        world.call(other, put("k", &round.to_string())).unwrap();
    }
    world.mend();
    world.wait(2);
    assert_eq!(world.answer(node, 5, 1), Some(Ok(Value::Revision { revision: 2 })));
}

#[test]
fn the_audit_log_is_told_from_a_number_on_and_waits_for_more() {
    let mut world = cluster(1);
    let log = |after, wait| Request::Log { after, wait };
    let last = world.engine(1).state().audit.last();
    let Ok(Value::Log(records)) = world.call(1, log(0, false)) else { panic!() };
    assert_eq!(records.len() as u64, last);
    assert_eq!(world.call(1, log(last, false)), Ok(Value::Log(vec![])));
    assert_eq!(world.at_once(1, 5, 1, log(last, true)), None);
    world.send(1, 5, 2, Request::Cancel { call: 1 });
    assert_eq!(world.answer(1, 5, 1).unwrap().unwrap_err().kind, ErrorKind::Cancelled);
}
