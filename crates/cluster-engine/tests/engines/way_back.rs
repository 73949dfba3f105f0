//! After an outage no step waits for a timer that the token sets.

use cluster_engine::engine::Event;

use crate::world::{World, lock, text};

const TOKEN: u64 = 5000;

/// Hosts with armed watchdogs. The first node is a witness.
fn cluster(ids: &[u64]) -> World {
    let extra =
        format!("<totem token=\"{TOKEN}\"/><watchdog device=\"/dev/dog\" timeout=\"600\" quorum_grace=\"600\"/>");
    let file = text(1, ids, &extra, |id| if id == 1 { "witness=\"1\">" } else { ">" }.into());
    let mut world = World::with_voters(&file, ids);
    for id in &ids[1..] {
        world.until("a lock", |world| world.call(*id, lock(&format!("guest{id}"), true)).is_ok());
    }
    world
}

/// Cuts these nodes off for a while, and then gives all hosts a tenth of a token to get their leases.
fn outage(world: &mut World, ids: &[u64], cut: &[u64], ms: u64) {
    cut.iter().for_each(|id| world.isolate(*id));
    world.run(ms);
    assert!(cut.iter().all(|id| *id == 1 || world.hosts[id].reset.is_some()));
    world.mend_from_leader();
    world.within(TOKEN / 10, |world| ids.iter().all(|id| world.hosts[id].reset.is_none()));
}

#[test]
fn all_hosts_have_leases_as_soon_as_the_switch_is_back() {
    for ids in [&[1, 2, 3][..], &[1, 2, 3, 4, 5]] {
        let mut world = cluster(ids);
        for round in 0..10 {
            outage(&mut world, ids, ids, 3 * TOKEN + round * 340);
            assert_ne!(world.leader(), Some(1), "the witness leads");
            world.run(2 * TOKEN);
        }
    }
}

#[test]
fn a_host_that_was_lost_has_a_lease_as_soon_as_it_is_back() {
    let ids = [1, 2, 3];
    let mut world = cluster(&ids);
    for round in 0..10 {
        outage(&mut world, &ids, &[2 + round / 2 % 2], 4 * TOKEN + round * 340);
        world.run(2 * TOKEN);
    }
}

#[test]
fn a_leader_that_passes_the_lead_on_announces_no_reset() {
    let mut world = cluster(&[1, 2, 3, 4, 5]);
    // The second leader has had a lease as a follower, long ago.
    for _ in 0..2 {
        world.run(3 * TOKEN);
        let leader = world.leader().unwrap();
        world.step(leader, Event::Stop);
        world.within(TOKEN, |world| world.leader().is_some_and(|next| next != leader));
        world.run(TOKEN);
        let lines = &world.hosts[&leader].lines;
        assert!(!lines.iter().any(|line| line.contains("resets itself")), "{lines:#?}");
    }
}
