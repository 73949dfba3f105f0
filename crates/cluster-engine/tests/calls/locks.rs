use nines_proto::ctl::{ErrorKind, Mode, Request, Value};

use crate::cluster::Cluster;
use crate::keys::put;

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
    let mut cluster = Cluster::new(3);
    generation(cluster.at_once(1, 5, 1, lock(Mode::Pr, None, None)));
    cluster.ask(2, 5, 1, lock(Mode::Ex, None, None));
    cluster.ask(3, 5, 1, lock(Mode::Pr, None, None));
    cluster.settle();
    assert_eq!(cluster.answer(3, 5, 1), None);
    cluster.ask(2, 5, 2, Request::Cancel { call: 1 });
    assert_eq!(cluster.answer(2, 5, 1).unwrap().unwrap_err().kind, ErrorKind::Cancelled);
    assert_eq!(cluster.answer(2, 5, 2), Some(Ok(Value::Done {})));
    cluster.settle();
    generation(cluster.answer(3, 5, 1));
    // A call that was granted cannot be cancelled any more.
    assert_eq!(cluster.at_once(3, 5, 2, Request::Cancel { call: 1 }).unwrap().unwrap_err().kind, ErrorKind::Unknown);
}

/// A conversion from PR to CW gives up a right and cannot be undone. So it is withdrawn before its caller is told.
#[test]
fn a_conversion_that_cannot_be_undone_ends_in_time_all_the_same() {
    let mut cluster = Cluster::new(3);
    for node in [1, 2] {
        cluster.ask(node, 5, 1, lock(Mode::Pr, None, None));
    }
    cluster.settle();
    cluster.ask(2, 5, 2, convert(Mode::Cw, Some(500)));
    cluster.until(|cluster| cluster.engine(2).state().locks.list().any(|(_, _, waiting)| !waiting.is_empty()));
    assert_eq!(cluster.answer(2, 5, 2), None);
    cluster.settle();
    let late = cluster.answer(2, 5, 2).unwrap().unwrap_err();
    assert_eq!((late.kind, late.holders[0].node.as_str()), (ErrorKind::Timeout, "n1"));

    cluster.ask(2, 5, 3, convert(Mode::Cw, None));
    cluster.settle();
    cluster.ask(2, 5, 4, Request::Cancel { call: 3 });
    cluster.settle();
    assert_eq!(cluster.answer(2, 5, 4), Some(Ok(Value::Done {})));
    assert_eq!(cluster.answer(2, 5, 3).unwrap().unwrap_err().kind, ErrorKind::Cancelled);

    // Without a majority, the result of the call is not known yet.
    cluster.cut(2);
    cluster.ask(2, 5, 5, convert(Mode::Cw, None));
    cluster.ask(2, 5, 6, Request::Cancel { call: 5 });
    cluster.settle();
    assert_eq!((cluster.answer(2, 5, 6), cluster.answer(2, 5, 5)), (Some(Ok(Value::Done {})), None));
    cluster.mend(2);
    cluster.settle();
    assert_eq!(cluster.answer(2, 5, 5).unwrap().unwrap_err().kind, ErrorKind::Cancelled);

    // The node still holds its lock, and may ask again.
    cluster.ask(2, 5, 7, convert(Mode::Cw, Some(60_000)));
    cluster.ask(1, 5, 2, unlock(None, None));
    cluster.settle();
    generation(cluster.answer(2, 5, 7));
}

#[test]
fn a_session_has_its_lock_again_after_its_daemon_started_over() {
    let mut cluster = Cluster::new(3);
    let taken = cluster.call(2, lock(Mode::Ex, Some(0), Some("backup"))).unwrap();
    assert_eq!(cluster.call(2, lock(Mode::Ex, Some(0), Some("other"))).unwrap_err().kind, ErrorKind::Busy);
    let busy = cluster.call(1, lock(Mode::Ex, Some(0), None)).unwrap_err();
    assert_eq!(busy.holders[0].session.as_deref(), Some("backup"));
    cluster.settle();
    cluster.start(2);
    cluster.settle();
    assert_eq!(cluster.call(2, lock(Mode::Ex, Some(0), Some("backup"))), Ok(taken));
    assert_eq!(cluster.call(2, unlock(None, None)).unwrap_err().kind, ErrorKind::NotHeld);
    cluster.call(2, unlock(None, Some("backup"))).unwrap();
    cluster.call(1, lock(Mode::Ex, Some(0), None)).unwrap();
}

#[test]
fn a_value_block_travels_with_the_lock_and_is_in_doubt_after_a_death() {
    let mut cluster = Cluster::new(3);
    let digits = "0123456789ABCDEF".repeat(4);
    cluster.ask(1, 5, 1, lock(Mode::Nl, None, None));
    cluster.ask(2, 5, 1, lock(Mode::Ex, None, None));
    cluster.ask(2, 5, 2, unlock(Some(digits.clone()), None));
    cluster.settle();
    assert_eq!(cluster.answer(2, 5, 2), Some(Ok(Value::Done {})));
    let told = |cluster: &mut Cluster, node, connection| {
        cluster.ask(node, connection, 1, lock(Mode::Pw, None, None));
        cluster.settle();
        let Some(Ok(Value::Granted { value, .. })) = cluster.answer(node, connection, 1) else { panic!() };
        value
    };
    assert_eq!(told(&mut cluster, 3, 6), Some((digits.to_lowercase(), true)));
    cluster.close(3, 6);
    cluster.settle();
    assert_eq!(told(&mut cluster, 2, 7), Some((digits.to_lowercase(), false)));
    for value in ["", "00", &"0".repeat(63), &"g".repeat(64)] {
        let answer = cluster.at_once(2, 7, 3, unlock(Some(value.into()), None));
        assert_eq!(answer.unwrap().unwrap_err().kind, ErrorKind::Invalid, "`{value}'");
    }
}

#[test]
fn two_readers_on_two_nodes_that_both_want_to_write_are_told_at_once() {
    let mut cluster = Cluster::new(3);
    for node in [1, 2] {
        cluster.ask(node, 5, 1, lock(Mode::Pr, None, None));
    }
    cluster.settle();
    cluster.ask(1, 5, 2, convert(Mode::Ex, None));
    cluster.settle();
    cluster.ask(2, 5, 2, convert(Mode::Ex, None));
    cluster.settle();
    let refused = cluster.answer(2, 5, 2).unwrap().unwrap_err();
    assert_eq!((refused.kind, refused.holders[0].node.as_str()), (ErrorKind::Deadlock, "n1"));
    cluster.ask(2, 5, 3, unlock(None, None));
    cluster.settle();
    generation(cluster.answer(1, 5, 2));
}

#[test]
fn log_snapshot_and_state_do_not_grow_with_the_number_of_locks_there_were() {
    let mut cluster = Cluster::new(3);
    let mut sizes = Vec::new();
    for round in 0..3000 {
        generation(cluster.at_once(2, 5, 2 * round, lock(Mode::Ex, None, None)));
        assert_eq!(cluster.at_once(2, 5, 2 * round + 1, unlock(None, None)), Some(Ok(Value::Done {})));
        if round % 500 == 499 {
            // The sizes are compared roughly, because a generation gets one more digit now and then.
            sizes.push(cluster.engine(2).state().encode().unwrap().len() / 16);
        }
        for node in 1..=3 {
            let (log, snapshot) = cluster.disk(node);
            assert!(log < 64 << 10 && snapshot < 8 << 10, "round {round}: log {log}, snapshot {snapshot} bytes");
        }
    }
    sizes.dedup();
    assert!(sizes.len() <= 2, "{sizes:?}");
}

#[test]
fn who_waits_goes_on_waiting_when_its_host_missed_how_it_was_dropped() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.leader();
    let (node, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    generation(cluster.at_once(other, 5, 1, lock(Mode::Ex, None, None)));
    cluster.ask(node, 5, 1, lock(Mode::Ex, None, None));
    cluster.settle();
    cluster.cut(node);
    cluster.settle();
    // Make enough changes that the node needs a snapshot to catch up.
    for _ in 0..60 {
        cluster.call(other, put("k", "v")).unwrap();
    }
    let snapshots = cluster.snapshots;
    cluster.mend(node);
    cluster.settle();
    assert!(cluster.snapshots > snapshots);
    assert_eq!(cluster.answer(node, 5, 1), None);
    cluster.ask(other, 5, 2, unlock(None, None));
    cluster.settle();
    generation(cluster.answer(node, 5, 1));
}

#[test]
fn programs_that_wait_leave_room_for_those_that_give_back() {
    let mut cluster = Cluster::new(1);
    generation(cluster.at_once(1, 1, 1, lock(Mode::Ex, None, None)));
    for connection in 2..500 {
        cluster.ask(1, connection, 1, lock(Mode::Ex, None, None));
    }
    let refused =
        |cluster: &mut Cluster, connection| cluster.answer(1, connection, 1).map(|answer| answer.unwrap_err().kind);
    assert_eq!(refused(&mut cluster, 449), None);
    assert_eq!(refused(&mut cluster, 450), Some(ErrorKind::Busy));
    assert_eq!(cluster.at_once(1, 1, 2, unlock(None, None)), Some(Ok(Value::Done {})));
    generation(cluster.answer(1, 2, 1));
}
