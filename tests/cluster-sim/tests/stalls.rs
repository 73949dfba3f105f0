//! Disks that stall, in histories that follow a script. The times are those of cluster-setup.

use std::time::Duration;

use cluster_conf::Watchdog;
use cluster_sim::{Faults, Plan, World};

/// Each of the first `holders` hosts has a lock of its own.
fn running(mut plan: Plan, grace: u64, holders: u64) -> World {
    let timeout = Duration::from_secs(10);
    let quorum_grace = Duration::from_secs(grace);
    plan.conf.watchdog = Some(Watchdog { device: "/dev/watchdog".into(), timeout, quorum_grace });
    let mut world = World::scripted(plan.sealing(), true);
    world.run_for(5000);
    (1..=holders).for_each(|id| world.ask_for_lock(id, &format!("r{id}")));
    world.run_for(1000);
    world
}

/// The cluster, its leader, and the two other hosts.
fn three(seed: u64) -> (World, [u64; 3]) {
    let world = running(Plan::with(seed, 3, Faults::none()), 5, 3);
    let leader = (1..=3).find(|id| world.leads(*id)).unwrap();
    (world, [leader, leader % 3 + 1, (leader + 1) % 3 + 1])
}

fn holds(world: &World, id: u64) -> bool {
    world.holds_lock(id, &format!("r{id}"))
}

fn logged(world: &World, text: &str) -> bool {
    world.trace.lines().iter().any(|line| line.contains(text))
}

#[track_caller]
fn expect(world: &World, is_so: bool) {
    let violation = &world.check.violation;
    assert!(is_so && violation.is_none(), "{violation:?}\n{}", world.trace.lines().join("\n"));
}

fn no_lease_has_ended(world: &World) -> bool {
    !logged(world, "resets itself")
}

#[test]
fn a_stall_of_40_seconds_costs_no_lease_and_the_others_go_on_deciding() {
    for (seed, slow) in (0..4).flat_map(|seed| [(seed, 0), (seed, 1)]) {
        let (mut world, hosts) = three(seed);
        world.stall_disk(hosts[slow], 40_000);
        world.ask_for_lock(hosts[2], "first");
        world.run_for(2000);
        world.ask_for_lock(hosts[2], "second");
        world.run_for(500);
        expect(&world, world.holds_lock(hosts[2], "first") && world.holds_lock(hosts[2], "second"));
        world.ask_for_lock(hosts[slow], "own");
        world.run_for(40_000);
        expect(&world, no_lease_has_ended(&world) && world.holds_lock(hosts[slow], "own"));
        expect(&world, logged(&world, &format!("n{}: n{} has waited for its system disk", hosts[2], hosts[slow])));
    }
}

#[test]
fn without_the_third_vote_a_stall_commits_nothing_and_costs_no_lease() {
    for slow in [&[0][..], &[1], &[0, 1]] {
        let (mut world, hosts) = three(5);
        world.cut_power(hosts[2]);
        world.run_for(30_000);
        slow.iter().for_each(|at| world.stall_disk(hosts[*at], 40_000));
        world.ask_for_lock(hosts[0], "new");
        world.run_for(39_000);
        expect(&world, !world.holds_lock(hosts[0], "new"));
        world.run_for(3000);
        expect(&world, no_lease_has_ended(&world) && world.holds_lock(hosts[0], "new"));
    }
}

#[test]
fn the_third_vote_may_die_after_a_stalled_leader_has_handed_over() {
    let (mut world, [slow, one, other]) = three(6);
    world.stall_disk(slow, 40_000);
    world.ask_for_lock(one, "new");
    world.run_for(3000);
    let (leader, third) = if world.leads(one) { (one, other) } else { (other, one) };
    world.cut_power(third);
    world.run_for(45_000);
    expect(&world, no_lease_has_ended(&world) && holds(&world, slow) && holds(&world, leader));
}

#[test]
fn when_all_disks_stall_the_leader_stays() {
    let (mut world, hosts) = three(7);
    hosts.iter().for_each(|id| world.stall_disk(*id, 40_000));
    world.ask_for_lock(hosts[1], "new");
    world.run_for(43_000);
    expect(&world, no_lease_has_ended(&world) && world.leads(hosts[0]) && world.holds_lock(hosts[1], "new"));
}

#[test]
fn a_disk_that_stays_stalled_costs_its_host_45_seconds_more_than_a_power_cut() {
    for slow in 0..2 {
        let (mut world, hosts) = three(8);
        let wanted = format!("r{}", hosts[slow]);
        world.stall_disk(hosts[slow], 1_000_000);
        world.ask_for_lock(hosts[2], &wanted);
        world.run_for(45_000);
        expect(&world, no_lease_has_ended(&world));
        world.run_for(20_000);
        expect(&world, world.holds_lock(hosts[2], &wanted) && world.counts.get("seals") == 0);
    }
}

#[test]
fn a_node_of_a_pair_is_fenced_after_a_quarter_of_its_peers_time() {
    for (slow, other) in [(1, 2), (2, 1)] {
        let mut world = running(Plan::pair(9), 30, 2);
        world.stall_disk(slow, 1_000_000);
        world.ask_for_lock(other, &format!("r{slow}"));
        world.run_for(10_000);
        expect(&world, holds(&world, slow));
        world.run_for(12_000);
        expect(&world, world.holds_lock(other, &format!("r{slow}")) && holds(&world, other));
    }
}

#[test]
fn a_pair_without_fence_devices_keeps_its_leases_through_any_stall() {
    for (slow, other) in [(1, 2), (2, 1)] {
        let mut plan = Plan::pair(11);
        plan.conf.nodes.iter_mut().for_each(|node| node.methods.clear());
        let mut world = running(plan, 30, 2);
        world.stall_disk(slow, 120_000);
        world.ask_for_lock(other, "new");
        world.run_for(125_000);
        expect(&world, no_lease_has_ended(&world) && holds(&world, slow) && world.holds_lock(other, "new"));
    }
}

#[test]
fn the_idle_node_of_such_a_pair_takes_over_after_45_seconds() {
    let mut plan = Plan::pair(12);
    plan.conf.nodes.iter_mut().for_each(|node| node.methods.clear());
    let mut world = running(plan, 30, 1);
    world.stall_disk(1, 1_000_000);
    world.ask_for_lock(1, "new");
    world.run_for(44_000);
    expect(&world, !logged(&world, "falls silent"));
    world.run_for(30_000);
    expect(&world, logged(&world, "falls silent"));
    // Such a host does not boot again.
    world.cut_power(1);
    world.run_for(20_000);
    world.ask_for_lock(2, "r1");
    world.run_for(3000);
    expect(&world, world.holds_lock(2, "r1"));
}

#[test]
fn without_the_third_vote_a_stalled_node_falls_silent_only_when_that_vote_is_back() {
    for slow in 0..2 {
        let (mut world, hosts) = three(13);
        let wanted = format!("r{}", hosts[slow]);
        world.cut_power(hosts[2]);
        world.run_for(30_000);
        world.stall_disk(hosts[slow], 1_000_000);
        world.ask_for_lock(hosts[1 - slow], &wanted);
        world.run_for(120_000);
        expect(&world, no_lease_has_ended(&world) && holds(&world, hosts[slow]));
        world.switch_on(hosts[2]);
        world.run_for(30_000);
        expect(&world, world.holds_lock(hosts[1 - slow], &wanted));
    }
}

#[test]
fn a_stalled_leader_hands_over_when_the_third_vote_is_back() {
    let (mut world, [slow, other, third]) = three(10);
    world.cut_power(third);
    world.run_for(30_000);
    world.stall_disk(slow, 40_000);
    world.ask_for_lock(other, "new");
    world.run_for(3000);
    world.switch_on(third);
    world.run_for(10_000);
    expect(&world, world.holds_lock(other, "new"));
    world.run_for(30_000);
    expect(&world, no_lease_has_ended(&world) && holds(&world, slow));
}
