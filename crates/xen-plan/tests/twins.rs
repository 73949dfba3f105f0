//! A paused twin takes its memory once, and its domain fails over to it.

mod world;

use nines_proto::records::{Enrolment, Wanted, keys};
use xen_plan::{Board, Gap};

use world::World;

/// Three hosts with room for one domain each. `web` runs on a, prefers b, and has its twin on c.
fn world() -> World {
    let mut world = World::default();
    ["a", "b", "c"].into_iter().for_each(|host| world.host(host, 1500));
    world.pass(1);
    world.enrol("web", &Enrolment { memory: 1000, standby: true, prefer: vec!["b".into()], ..Enrolment::default() });
    world.run("web", "a");
    assert_eq!(world.situation("a").twin_host("web"), Ok("b"));
    world.put(&keys::twin("web"), Some(r#"{"host":"c","id":"1","lag_ms":0}"#.into()), None);
    world
}

#[test]
fn a_domain_fails_over_to_its_twin_although_that_host_has_no_room_left() {
    let mut world = world();
    assert!(Board::new(&world.situation("b")).free("c") < 500);
    world.fence("a");
    world.pass(10);
    assert!(world.situation("b").is_on("web", "c"));
}

#[test]
fn the_memory_of_a_twin_is_missing_for_the_failover_of_other_domains() {
    let mut world = world();
    world.enrol("db", &Enrolment { memory: 1000, ..Enrolment::default() });
    world.run("db", "b");
    let homeless = world.situation("a").exposures().into_iter().filter(|exposure| exposure.gap == Gap::Host);
    assert_eq!(homeless.map(|exposure| exposure.domain).collect::<Vec<_>>(), ["db"]);
}

#[test]
fn the_record_of_a_twin_is_deleted_when_its_lost_domain_is_stopped() {
    let mut world = world();
    world.set_state("web", Wanted::Stopped);
    world.pass(5);
    assert!(world.situation("b").twins.contains_key("web"));
    world.fence("a");
    world.pass(5);
    assert!(world.situation("b").twins.is_empty());
}
