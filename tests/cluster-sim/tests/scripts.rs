//! Histories that follow a script, for situations that random histories reach too rarely.

use cluster_sim::{Faults, Plan, World};

/// Two hosts that have formed a cluster. Each goes on alone when the other one is fenced.
fn pair(seed: u64) -> World {
    let mut world = World::scripted(Plan::pair(seed), true);
    world.run_for(5000);
    assert!(world.leads(1) || world.leads(2), "seed {seed}: the pair forms");
    world
}

fn assert_promises_kept(world: &World) {
    let violation = &world.check.violation;
    assert_eq!(*violation, None, "{}", world.trace.lines().join("\n"));
}

#[test]
fn after_a_power_failure_a_node_of_a_pair_waits_for_the_other_one() {
    for (seed, back) in (0..20).flat_map(|seed| [(seed, 1), (seed, 2)]) {
        let mut world = pair(seed);
        let other = 3 - back;
        world.ask_for_lock(other, "r");
        world.run_for(1000);
        assert!(world.holds_lock(other, "r"), "seed {seed}");
        world.cut_power(1);
        world.cut_power(2);
        world.run_for(1000);
        world.switch_on(back);
        world.run_for(1000);
        world.ask_for_lock(back, "r");
        world.run_for(60_000);
        assert!(!world.leads(back) && !world.holds_lock(back, "r"), "seed {seed}: the other node may still hold locks");
        world.switch_on(other);
        world.run_for(10_000);
        assert!(world.holds_lock(back, "r"), "seed {seed}: both nodes run, so locks are granted");
        assert_eq!(world.counts.get("forced recoveries"), 0, "seed {seed}");
        assert_promises_kept(&world);
    }
}

#[test]
fn a_node_of_a_pair_that_has_the_older_log_does_nothing_alone() {
    for (seed, stale) in (0..20).flat_map(|seed| [(seed, 1), (seed, 2)]) {
        let mut world = pair(seed);
        let other = 3 - stale;
        world.cut_power(stale);
        world.run_for(20_000);
        assert!(world.leads(other), "seed {seed}: it went on alone");
        world.ask_for_lock(other, "r");
        world.run_for(1000);
        assert!(world.holds_lock(other, "r"), "seed {seed}");
        // Now both hosts are off. Only `stale` is switched on again. It does not know what the other host did alone.
        world.cut_power(other);
        world.switch_on(stale);
        world.run_for(1000);
        world.ask_for_lock(stale, "r");
        world.run_for(60_000);
        assert!(
            !world.leads(stale) && !world.holds_lock(stale, "r"),
            "seed {seed}: its log lacks what the other node decided"
        );
        world.switch_on(other);
        world.run_for(20_000);
        assert!(world.leads(1) || world.leads(2), "seed {seed}");
        assert_eq!(world.counts.get("forced recoveries"), 1, "seed {seed}");
        // When both nodes run again, `stale` has dropped its old log and started a new run. Its earlier clients have
        // ended with the old run, so a new one asks.
        world.ask_for_lock(stale, "r");
        world.run_for(5000);
        assert!(world.holds_lock(stale, "r"), "seed {seed}: both nodes run, so locks are granted");
        assert_promises_kept(&world);
    }
}

#[test]
fn one_of_two_networks_that_fails_changes_nothing() {
    for (seed, ring) in (0..20).flat_map(|seed| [(seed, 0), (seed, 1)]) {
        let plan = Plan { two_links: true, ..Plan::with(seed, 3, Faults::none()) };
        let mut world = World::scripted(plan, true);
        world.run_for(3000);
        let elections = world.counts.get("elections");
        world.ask_for_lock(1, "r");
        world.run_for(500);
        world.cut_network(ring);
        world.ask_for_lock(2, "s");
        world.run_for(10_000);
        assert!(world.holds_lock(1, "r") && world.holds_lock(2, "s"), "seed {seed} network {ring}");
        let change = (world.counts.get("elections") - elections, world.counts.get("nodes lost"));
        assert_eq!(change, (0, 0), "seed {seed} network {ring}");
        world.cut_network(1 - ring);
        world.ask_for_lock(3, "t");
        world.run_for(10_000);
        assert!(!world.holds_lock(3, "t"), "seed {seed}: with both networks cut nothing is granted");
        world.mend_networks();
        world.run_for(10_000);
        assert!(world.holds_lock(3, "t"), "seed {seed}");
        assert_promises_kept(&world);
    }
}

/// A cluster of `nodes` nodes that can be fenced, and the id of its leader.
fn powered(seed: u64, nodes: u64) -> (World, u64) {
    let mut world = World::scripted(Plan::powered(seed, nodes), true);
    world.run_for(5000);
    let leader = (1..=nodes).find(|id| world.leads(*id));
    (world, leader.unwrap_or_else(|| panic!("seed {seed}: nobody leads")))
}

#[test]
fn if_a_host_does_not_reach_the_leader_another_node_leads_and_nobody_is_fenced() {
    for seed in 0..20 {
        let (mut world, leader) = powered(seed, 3);
        let host = leader % 3 + 1;
        let third = (leader + 1) % 3 + 1;
        world.ask_for_lock(host, "r");
        world.run_for(500);
        world.cut_path(leader, host);
        world.run_for(3000);
        assert!(world.leads(third), "seed {seed}: {}", world.trace.lines().join("\n"));
        world.ask_for_lock(host, "s");
        world.ask_for_lock(leader, "t");
        world.run_for(10_000);
        assert!(
            world.holds_lock(host, "r") && world.holds_lock(host, "s") && world.holds_lock(leader, "t"),
            "seed {seed}"
        );
        assert!(world.leads(third), "seed {seed}: the node that hears all others goes on leading");
        // Now the new leader loses a path too. Only `host` still hears both other nodes.
        world.mend_networks();
        world.run_for(2000);
        world.cut_path(third, leader);
        world.run_for(5000);
        assert!(world.leads(host), "seed {seed}: {}", world.trace.lines().join("\n"));
        assert_eq!(world.counts.get("agents run"), 0, "seed {seed}");
        assert_promises_kept(&world);
    }
}

#[test]
fn if_no_node_hears_all_others_the_leader_stays_and_nobody_is_fenced() {
    for seed in 0..20 {
        let (mut world, leader) = powered(seed, 5);
        for id in 1..=5 {
            world.ask_for_lock(id, &format!("r{id}"));
        }
        world.run_for(1000);
        let elections = world.counts.get("elections");
        // Each node hears only its two neighbours.
        for id in 1..=5 {
            world.cut_path(id, (id + 1) % 5 + 1);
        }
        world.run_for(60_000);
        assert!(world.leads(leader), "seed {seed}: {}", world.trace.lines().join("\n"));
        assert_eq!(world.counts.get("elections"), elections, "seed {seed}");
        assert_eq!(world.counts.get("agents run"), 0, "seed {seed}");
        world.mend_networks();
        world.run_for(5000);
        for id in 1..=5 {
            world.ask_for_lock(id, &format!("s{id}"));
        }
        world.run_for(5000);
        assert!((1..=5).all(|id| world.holds_lock(id, &format!("s{id}"))), "seed {seed}");
        assert_promises_kept(&world);
    }
}

#[test]
fn a_host_without_power_is_fenced_as_soon_as_it_is_silent() {
    for seed in 0..20 {
        let (mut world, leader) = powered(seed, 3);
        let host = leader % 3 + 1;
        world.ask_for_lock(host, "r");
        world.run_for(500);
        world.cut_power(host);
        // This is enough for a token time, one interval of the timer, and the commit of two entries.
        world.run_for(1300);
        assert_eq!(world.counts.get("agents run"), 1, "seed {seed}: {}", world.trace.lines().join("\n"));
        assert!(world.leads(leader), "seed {seed}");
        assert_promises_kept(&world);
    }
}
