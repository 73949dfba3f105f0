use nines_proto::ctl::{ErrorKind, Mode, Request, Value};

use crate::keys::{cluster, put};
use crate::world::World;

fn lock(mode: Mode, wait_ms: Option<u64>, session: Option<&str>) -> Request {
    Request::Lock {
        resource: "r".into(),
        mode,
        wait_ms,
        sticky: session.is_some(),
        session: session.map(Into::into),
        note: String::new(),
    }
}

fn convert(mode: Mode, wait_ms: Option<u64>) -> Request {
    Request::Convert { resource: "r".into(), mode, wait_ms, sticky: false, session: None, value: None }
}

fn unlock(value: Option<String>, session: Option<&str>) -> Request {
    Request::Unlock { resource: "r".into(), sticky: session.is_some(), session: session.map(Into::into), value }
}

fn generation(answer: Option<Result<Value, nines_proto::ctl::Failure>>) -> u64 {
    match answer {
        Some(Ok(Value::Granted { generation, .. })) => generation,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_waiting_lock_call_that_is_cancelled_lets_the_next_one_pass() {
    let mut world = cluster(3);
    generation(world.at_once(1, 5, 1, lock(Mode::Pr, None, None)));
    world.send(2, 5, 1, lock(Mode::Ex, None, None));
    world.send(3, 5, 1, lock(Mode::Pr, None, None));
    world.wait(2);
    assert_eq!(world.answer(3, 5, 1), None);
    world.send(2, 5, 2, Request::Cancel { call: 1 });
    assert_eq!(world.answer(2, 5, 1).unwrap().unwrap_err().kind, ErrorKind::Cancelled);
    assert_eq!(world.answer(2, 5, 2), Some(Ok(Value::Done {})));
    world.wait(2);
    generation(world.answer(3, 5, 1));
    // A call that was granted cannot be cancelled any more.
    assert_eq!(world.at_once(3, 5, 2, Request::Cancel { call: 1 }).unwrap().unwrap_err().kind, ErrorKind::Unknown);
}

/// A conversion from PR to CW gives up a right and cannot be undone. So it is withdrawn before its caller is told.
#[test]
fn a_conversion_that_cannot_be_undone_ends_in_time_all_the_same() {
    let mut world = cluster(3);
    for node in [1, 2] {
        world.send(node, 5, 1, lock(Mode::Pr, None, None));
    }
    world.wait(2);
    world.send(2, 5, 2, convert(Mode::Cw, Some(500)));
    world.within(1000, |world| world.engine(2).state().locks.list().any(|(_, _, waiting)| !waiting.is_empty()));
    assert_eq!(world.answer(2, 5, 2), None);
    world.wait(2);
    let late = world.answer(2, 5, 2).unwrap().unwrap_err();
    assert_eq!((late.kind, late.holders[0].node.as_str()), (ErrorKind::Timeout, "n1"));

    world.send(2, 5, 3, convert(Mode::Cw, None));
    world.wait(2);
    world.send(2, 5, 4, Request::Cancel { call: 3 });
    world.wait(2);
    assert_eq!(world.answer(2, 5, 4), Some(Ok(Value::Done {})));
    assert_eq!(world.answer(2, 5, 3).unwrap().unwrap_err().kind, ErrorKind::Cancelled);

    // Without a majority, the result of the call is not known yet.
    world.unplug(2);
    world.send(2, 5, 5, convert(Mode::Cw, None));
    world.send(2, 5, 6, Request::Cancel { call: 5 });
    world.wait(2);
    assert_eq!((world.answer(2, 5, 6), world.answer(2, 5, 5)), (Some(Ok(Value::Done {})), None));
    world.mend();
    world.wait(2);
    assert_eq!(world.answer(2, 5, 5).unwrap().unwrap_err().kind, ErrorKind::Cancelled);

    // The node still holds its lock, and may ask again.
    world.send(2, 5, 7, convert(Mode::Cw, Some(60_000)));
    world.send(1, 5, 2, unlock(None, None));
    world.wait(2);
    generation(world.answer(2, 5, 7));
}

#[test]
fn a_session_has_its_lock_again_after_its_daemon_started_over() {
    let mut world = cluster(3);
    let taken = world.call(2, lock(Mode::Ex, Some(0), Some("backup"))).unwrap();
    assert_eq!(world.call(2, lock(Mode::Ex, Some(0), Some("other"))).unwrap_err().kind, ErrorKind::Busy);
    let busy = world.call(1, lock(Mode::Ex, Some(0), None)).unwrap_err();
    assert_eq!(busy.holders[0].session.as_deref(), Some("backup"));
    world.wait(2);
    world.end(2);
    world.start(2);
    world.wait(2);
    assert_eq!(world.call(2, lock(Mode::Ex, Some(0), Some("backup"))), Ok(taken));
    assert_eq!(world.call(2, unlock(None, None)).unwrap_err().kind, ErrorKind::NotHeld);
    world.call(2, unlock(None, Some("backup"))).unwrap();
    world.call(1, lock(Mode::Ex, Some(0), None)).unwrap();
}

#[test]
fn a_value_block_travels_with_the_lock_and_is_in_doubt_after_a_death() {
    let mut world = cluster(3);
    let digits = "0123456789ABCDEF".repeat(4);
    world.send(1, 5, 1, lock(Mode::Nl, None, None));
    world.send(2, 5, 1, lock(Mode::Ex, None, None));
    world.send(2, 5, 2, unlock(Some(digits.clone()), None));
    world.wait(2);
    assert_eq!(world.answer(2, 5, 2), Some(Ok(Value::Done {})));
    let told = |world: &mut World, node, connection| {
        world.send(node, connection, 1, lock(Mode::Pw, None, None));
        world.wait(2);
        let Some(Ok(Value::Granted { value, .. })) = world.answer(node, connection, 1) else { panic!() };
        value
    };
    assert_eq!(told(&mut world, 3, 6), Some((digits.to_lowercase(), true)));
    world.close(3, 6);
    world.wait(2);
    assert_eq!(told(&mut world, 2, 7), Some((digits.to_lowercase(), false)));
    for value in ["", "00", &"0".repeat(63), &"g".repeat(64)] {
        let answer = world.at_once(2, 7, 3, unlock(Some(value.into()), None));
        assert_eq!(answer.unwrap().unwrap_err().kind, ErrorKind::Invalid, "`{value}'");
    }
}

#[test]
fn two_readers_on_two_nodes_that_both_want_to_write_are_told_at_once() {
    let mut world = cluster(3);
    for node in [1, 2] {
        world.send(node, 5, 1, lock(Mode::Pr, None, None));
    }
    world.wait(2);
    world.send(1, 5, 2, convert(Mode::Ex, None));
    world.wait(2);
    world.send(2, 5, 2, convert(Mode::Ex, None));
    world.wait(2);
    let refused = world.answer(2, 5, 2).unwrap().unwrap_err();
    assert_eq!((refused.kind, refused.holders[0].node.as_str()), (ErrorKind::Deadlock, "n1"));
    world.send(2, 5, 3, unlock(None, None));
    world.wait(2);
    generation(world.answer(1, 5, 2));
}

#[test]
fn log_snapshot_and_state_do_not_grow_with_the_number_of_locks_there_were() {
    let mut world = cluster(3);
    let mut sizes = Vec::new();
    for round in 0..3000 {
        generation(world.at_once(2, 5, 2 * round, lock(Mode::Ex, None, None)));
        assert_eq!(world.at_once(2, 5, 2 * round + 1, unlock(None, None)), Some(Ok(Value::Done {})));
        if round % 500 == 499 {
            // The sizes are compared roughly, because a generation gets one more digit now and then.
            sizes.push(world.engine(2).state().encode().unwrap().len() / 16);
        }
        for node in 1..=3 {
            let log = world.hosts[&node].log.len();
            let snapshot = world.hosts[&node].snapshot.as_ref().map_or(0, Vec::len);
            assert!(log < 64 << 10 && snapshot < 8 << 10, "round {round}: log {log}, snapshot {snapshot} bytes");
        }
    }
    sizes.dedup();
    assert!(sizes.len() <= 2, "{sizes:?}");
}

#[test]
fn who_waits_goes_on_waiting_when_its_host_missed_how_it_was_dropped() {
    let mut world = cluster(3);
    let leader = world.leader().unwrap();
    let node = leader % 3 + 1;
    let other = (leader + 1) % 3 + 1;
    generation(world.at_once(other, 5, 1, lock(Mode::Ex, None, None)));
    world.send(node, 5, 1, lock(Mode::Ex, None, None));
    world.wait(2);
    world.unplug(node);
    world.wait(2);
    // Make enough changes that the node needs a snapshot to catch up.
    for _ in 0..100 {
        world.call(other, put("k", "v")).unwrap();
    }
    let snapshots = world.snapshots;
    world.mend();
    world.wait(2);
    assert!(world.snapshots > snapshots);
    assert_eq!(world.answer(node, 5, 1), None);
    world.send(other, 5, 2, unlock(None, None));
    world.wait(2);
    generation(world.answer(node, 5, 1));
}

#[test]
fn programs_that_wait_leave_room_for_those_that_give_back() {
    let mut world = cluster(1);
    generation(world.at_once(1, 1, 1, lock(Mode::Ex, None, None)));
    for connection in 2..500 {
        world.send(1, connection, 1, lock(Mode::Ex, None, None));
    }
    let refused = |world: &mut World, connection| world.answer(1, connection, 1).map(|answer| answer.unwrap_err().kind);
    assert_eq!(refused(&mut world, 449), None);
    assert_eq!(refused(&mut world, 450), Some(ErrorKind::Busy));
    assert_eq!(world.at_once(1, 1, 2, unlock(None, None)), Some(Ok(Value::Done {})));
    generation(world.answer(1, 2, 1));
}
