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

/// A path breaks, and in the same second the third node's pings are lost too. To the leader, the node looks dead.
#[test]
fn a_node_is_fenced_safely_if_the_proof_that_it_lives_is_lost() {
    let mut world = World::new(without_flaws(36404), true);
    world.run();
    assert_eq!(world.check.violation, None);
    assert!(world.trace.lines().iter().any(|line| line.contains("node n2 is to be fenced (operation 1)")));
}

/// Both hosts of a pair lose power while one is catching up. That host has an entry that the leader had not written.
#[test]
fn a_node_without_a_vote_elects_its_peer_although_its_own_log_is_longer() {
    let mut world = World::new(Plan::from_seed(56347), true);
    world.run();
    assert_eq!(world.check.violation, None);
    assert!(world.trace.lines().iter().any(|line| line.contains("n2 leads in term 5")));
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

/// Seeds of histories that broke a promise in an earlier version, each with the rule that was missing then. The engine
/// and the random choices have changed since, so each seed now gives another history. These seeds still run, but prove
/// no more than other seeds.
const BROKEN_ONCE: &[(u64, &str)] = &[
    (77, "a fenced host that still runs does not get its disks back"),
    (100, "a node with an empty log is not taken for its earlier run"),
    (135, "a leader that is the only voter sends nothing before its term is on disk"),
    (174, "a leader that is the only voter sends nothing before its term is on disk"),
    (883, "a node keeps its vote while the other voters are not members"),
    (1240, "a removed node goes on running while its vote may be needed"),
    (1590, "a run of a node does not get the answers to calls of an earlier run"),
    (1759, "the fencing of a node ends when the node is removed"),
    (2680, "a crash between the writes of a snapshot and its log does no damage"),
    (3449, "a host gets no locks before its own unfence agents have ended"),
    (3632, "a request to fence the only voter is refused"),
    (4642, "a leader can lose its vote while it hands over the lead"),
    (4746, "a node finds the leader even if no node knew it when their sessions opened"),
    (5227, "a fenced host asks for its disks again, even if an old answer arrives late"),
    (9647, "nodes that have never joined do not get all votes"),
    (11039, "a node keeps its vote while the other voters have empty logs"),
    (12876, "a node that was fenced before it first joined has no log to remove"),
    (14656, "no client waits for a daemon that had ended before the call"),
    (18750, "a removed node can start again while it still has a vote"),
    (19674, "a removed node is not added again while it still has a vote"),
    (23081, "a node gets a vote only when it can vote"),
    (27496, "after the loss of one log a majority still has a log"),
    (42820, "a request to fence a node that was just removed is refused"),
    (55438, "the runs of a node that was removed and added again are counted from 1"),
    (58767, "a node with an empty log does not vote, even if it has heard of its earlier run"),
    (60583, "an acknowledgement has no effect on an operation that began later"),
    (93753, "the log of a node that votes is not emptied again"),
    (104_418, "the runs of a node that was removed and added again are counted from 1"),
    (113_919, "a change of the voters is durable before the removed voter hears of it"),
    (132_088, "a removed node that was cut off for a long time can still vote"),
    (146_672, "the end of an old session of a node does not end its new session"),
    (157_708, "a permission to join with leftovers is valid for one boot"),
    (252_671, "log entries that contradict a snapshot do not count"),
    (275_441, "a daemon that waits for its disk does not cause a fencing"),
    (324_738, "new nodes that cannot reach the members do not form a cluster of their own"),
    (440_264, "a host that did not join after its unfencing asks for its disks in its next boot"),
    (564_032, "a disk is replaced only while the other nodes know of a committed entry"),
    (864_831, "nothing is lost when the directory of a voter is emptied"),
    (953_203, "no host starts a domain whose lock is offered to another host"),
];

#[test]
fn seeds_that_once_broke_a_promise_keep_them_all() {
    let mut changes = 0;
    for (seed, what) in BROKEN_ONCE {
        for plan in [Plan::from_seed(*seed), Plan::with_fixed_configuration(*seed)] {
            let mut world = World::new(plan, false);
            world.run();
            assert_eq!(world.check.violation, None, "seed {seed}: {what}");
            changes += world.counts.get("configurations changed");
        }
    }
    assert!(changes > 0, "no cluster changed");
}
