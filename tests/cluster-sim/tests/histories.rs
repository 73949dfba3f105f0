//! Runs a few histories of each kind, for every run of the unit tests. `cluster-sim` runs thousands.

use cluster_sim::{Faults, Plan, World};

fn run(seeds: std::ops::Range<u64>, nodes: u64, faults: Faults) {
    let mut grants = 0;
    for seed in seeds {
        let mut world = World::new(Plan::with(seed, nodes, faults), false);
        world.run();
        assert_eq!(world.check.violation, None, "seed {seed}");
        grants += world.counts.get("grants");
    }
    assert!(grants > 30, "{grants} grants are too few: the histories prove too little");
}

/// The seeds below were found with sound disks. Flaws would draw random numbers, and make other histories of them.
fn without_flaws(seed: u64) -> Plan {
    Plan { flaws: false, ..Plan::kept(seed) }
}

#[test]
fn three_nodes_with_every_fault_keep_their_locks_apart() {
    run(0..10, 3, Faults::all());
}

#[test]
fn two_nodes_with_every_fault_keep_their_locks_apart() {
    run(1000..1008, 2, Faults::all());
}

#[test]
fn five_nodes_with_every_fault_keep_their_locks_apart() {
    run(2000..2002, 5, Faults::all());
}

#[test]
fn one_node_that_crashes_keeps_its_promises() {
    run(3000..3006, 1, Faults::all());
}

#[test]
fn a_network_that_only_reorders_loses_nothing() {
    run(4000..4005, 3, Faults { duplicate: true, reorder: true, broken_sessions: true, ..Faults::none() });
}

#[test]
fn nodes_that_crash_on_a_good_network_keep_their_promises() {
    run(5000..5006, 3, Faults { partition: false, drop: false, ..Faults::all() });
}

#[test]
fn a_lost_majority_is_given_up_only_on_the_host_with_the_newest_log() {
    let mut given_up = 0;
    for seed in 0..6 {
        let mut world = World::new(Plan::with(seed, 4 + seed % 2, Faults::all()).losing_majority(), false);
        world.run();
        assert_eq!(world.check.violation, None, "seed {seed}");
        given_up += world.counts.get("lost majorities given up");
    }
    assert!(given_up > 2, "{given_up} are too few: the histories prove too little");
}

#[test]
fn a_host_that_is_split_off_with_a_held_leader_is_fenced_behind_its_seal() {
    let mut fenced = 0;
    for seed in 0..4 {
        let mut world = World::new(Plan::with(seed, 5, Faults::all()).splitting_off_leader(), false);
        world.run();
        assert_eq!(world.check.violation, None, "seed {seed}");
        assert!(world.counts.get("held leaders split off") > 0, "seed {seed}");
        fenced += world.counts.get("sealed hosts fenced");
    }
    assert!(fenced > 1, "{fenced} are too few: the histories prove too little");
}

#[test]
fn histories_of_domains_that_once_broke_a_promise_keep_it() {
    for (seed, rule) in [
        (41603, "a domain that comes before a keeper's first look shows that its host works again"),
        (43870, "a guest that stands still adds its new disk afterwards"),
        (44217, "a host does not leave by force while a domain moves to it"),
        (88949, "a host does not leave by force while a domain moves to it"),
        (50377, "an old lock table does not give a domain to its destination"),
        (66173, "a leader that has stood still runs no agents before it hears its majority again"),
        (78704, "messages that have waited for such a leader do not count"),
    ] {
        let mut world = World::new(without_flaws(seed), false);
        world.run();
        assert_eq!(world.check.violation, None, "seed {seed}: {rule}");
    }
}

#[test]
fn one_seed_is_one_history() {
    let history = |plan| {
        let mut world = World::new(plan, true);
        world.run();
        (world.trace.lines().to_vec(), world.counts.clone())
    };
    for plan in [Plan::from_seed, Plan::kept] {
        for seed in [7, 8, 9] {
            assert_eq!(history(plan(seed)), history(plan(seed)));
        }
        assert_ne!(history(plan(7)), history(plan(8)));
    }
}
