use nines_proto::ctl::{Request, Value};

use crate::keys::cluster;
use crate::world::lock;

#[test]
fn a_node_whose_log_lags_hands_its_vote_over_all_the_same() {
    let mut world = cluster(3);
    let (leader, heir, departing) = world.roles();
    world.slow.insert(departing, 200);
    world.call(heir, lock("D_web", true)).unwrap();
    world.crash(leader);
    world.slow.clear();

    world.shut_down(departing);

    world.voters(&[heir]);
}

#[test]
fn a_node_that_has_just_died_is_not_counted_on() {
    for leader_departs in [false, true] {
        let mut world = cluster(3);
        let (leader, follower, dead) = world.roles();
        let (departing, heir) = if leader_departs { (leader, follower) } else { (follower, leader) };
        world.call(heir, lock("D_web", true)).unwrap();
        world.wait(1);
        world.crash(dead);

        world.shut_down(departing);

        world.voters(&[heir]);
    }
}

#[test]
fn without_an_heir_a_node_keeps_its_vote_and_is_not_delayed() {
    let mut world = cluster(3);
    let (leader, absent, departing) = world.roles();
    world.crash(absent);
    world.wait(10);

    let waited_ms = world.shut_down(departing);

    assert!(waited_ms <= 100, "{waited_ms} ms");
    assert_eq!(world.engine(leader).conf_state().voters.len(), 3);
}

#[test]
fn a_shutdown_is_told_from_a_death() {
    let mut world = cluster(5);
    world.shut_down(4);
    world.crash(5);
    world.wait(10);

    let notes: Vec<String> = world.status(1).notes.into_iter().map(|note| note.what).collect();
    assert_eq!(notes, ["n4 has shut down, and is not back yet"]);
}

#[test]
fn the_announcement_has_its_golden_bytes() {
    let mut world = cluster(3);
    world.shut_down(2);
    world.quorate(&[1, 3]);
    let keys = world.call(1, Request::Keys { prefix: String::new(), stale: false });
    let Ok(Value::Keys { entries, .. }) = keys else { panic!("{keys:?}") };
    let stored: Vec<String> = entries.iter().map(|entry| format!("{}\n{}\n", entry.key, entry.value)).collect();
    assert_eq!(stored, [include_str!("../../../../tests/golden/cluster/departure.txt")]);
}
