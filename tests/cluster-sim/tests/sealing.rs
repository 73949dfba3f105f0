//! Hosts that seal themselves, in histories that follow a script.

use std::time::Duration;

use cluster_conf::Watchdog;
use cluster_sim::{Faults, Plan, Point, World};

/// The bound is 28 s.
fn with_watchdogs(mut plan: Plan) -> Plan {
    let timeout = Duration::from_secs(10);
    let quorum_grace = Duration::from_secs(15);
    plan.conf.watchdog = Some(Watchdog { device: "/dev/watchdog".into(), timeout, quorum_grace });
    plan.sealing()
}

/// Each of the `holders` has a lock of its own.
fn running(plan: Plan, holders: &[u64]) -> World {
    let mut world = World::scripted(with_watchdogs(plan), true);
    world.run_for(5000);
    holders.iter().for_each(|id| world.ask_for_lock(*id, &format!("r{id}")));
    world.run_for(1000);
    assert!(holders.iter().all(|id| holds(&world, *id)));
    world
}

fn holds(world: &World, id: u64) -> bool {
    world.holds_lock(id, &format!("r{id}"))
}

#[track_caller]
fn expect(world: &World, is_so: bool) {
    assert!(
        is_so && world.check.violation.is_none(),
        "{:?}\n{}",
        world.check.violation,
        world.trace.lines().join("\n")
    );
}

fn nobody_was_reset(world: &World) -> bool {
    ["watchdog resets", "nodes told to end", "agents run"].iter().all(|what| world.counts.get(what) == 0)
}

#[test]
fn the_switch_is_off_for_three_minutes_and_its_ports_come_up_one_by_one_and_flap() {
    for seed in 0..4 {
        let plan = if seed % 2 == 0 { Plan::powered(seed, 3) } else { Plan::with(seed, 3, Faults::none()) };
        let mut world = running(plan, &[1, 2, 3]);
        (1..=3).for_each(|id| world.unplug(id));
        world.run_for(180_000);
        expect(&world, (1..=3).all(|id| world.is_sealed(id)));
        (1..=3).for_each(|id| world.plug_in(id));
        world.run_for(500 + seed * 1000);
        world.unplug(3);
        world.run_for(50_000);
        expect(&world, !world.is_sealed(1) && !world.is_sealed(2) && world.is_sealed(3));
        world.plug_in(3);
        world.run_for(5000);
        expect(&world, nobody_was_reset(&world) && (1..=3).all(|id| holds(&world, id) && !world.is_sealed(id)));
    }
}

#[test]
fn a_host_that_misses_its_minute_is_fenced_and_resets_itself_when_it_learns_of_that() {
    let mut world = running(Plan::with(1, 3, Faults::none()), &[1, 2, 3]);
    (1..=3).for_each(|id| world.unplug(id));
    world.run_for(30_000);
    (1..=2).for_each(|id| world.plug_in(id));
    world.run_for(10_000);
    world.ask_for_lock(1, "r3");
    world.run_for(55_000);
    expect(&world, world.holds_lock(1, "r3") && holds(&world, 3) && world.is_sealed(3));
    world.plug_in(3);
    world.run_for(3000);
    expect(&world, !holds(&world, 3));
}

#[test]
fn the_smaller_part_of_a_split_cluster_is_fenced_at_the_bound_and_never_opens() {
    let mut world = running(Plan::with(2, 5, Faults::none()), &[4, 5]);
    (1..=3).for_each(|one| (4..=5).for_each(|other| world.cut_path(one, other)));
    world.run_for(4000);
    world.ask_for_lock(1, "r4");
    world.run_for(29_000);
    expect(&world, world.holds_lock(1, "r4") && world.is_sealed(4) && world.is_sealed(5));
    world.mend_networks();
    world.run_for(3000);
    expect(&world, !holds(&world, 4) && !holds(&world, 5) && world.counts.get("seals removed") == 0);
}

#[test]
fn a_leader_that_is_held_up_at_any_point_of_its_loop_does_not_open_a_fenced_host() {
    for point in Point::ALL {
        let mut world = running(Plan::with(11, 5, Faults::none()), &[]);
        let leader = (1..=5).find(|id| world.leads(*id)).unwrap();
        let holder = leader % 5 + 1;
        let heir = (leader + 1) % 5 + 1;
        world.ask_for_lock(holder, "web");
        world.run_for(1000);
        world.hold_up(leader, point, 36_000);
        for other in (1..=5).filter(|other| ![leader, holder].contains(other)) {
            world.cut_path(leader, other);
            world.cut_path(holder, other);
        }
        world.run_for(4000);
        world.ask_for_lock(heir, "web");
        world.run_for(36_000);
        expect(&world, world.holds_lock(heir, "web") && world.counts.get("seals removed") == 0);
    }
}

#[test]
fn a_host_that_is_held_up_while_it_opens_is_reset_or_stays_sealed_once_it_is_fenced() {
    // Right after a check, which comes at 11 s, the seal lets the watchdog be fed for the longest.
    for (seed, point) in (0..6).flat_map(|seed| [(seed, Point::BeforeWatchdogOrder), (seed, Point::BeforeHookCall)]) {
        let mut world = with_short_grace(seed);
        let host = (1..=3).find(|id| !world.leads(*id)).unwrap();
        let heir = host % 3 + 1;
        world.unplug(host);
        world.run_for(11_200);
        expect(&world, world.is_sealed(host));
        world.plug_in(host);
        world.hold_up(host, point, 18_400);
        world.run_for(1000);
        // Otherwise it would hear of its fencing at once, and reset itself.
        world.unplug(host);
        world.ask_for_lock(heir, &format!("r{host}"));
        world.run_for(25_000);
        expect(&world, world.holds_lock(heir, &format!("r{host}")));
    }
}

#[test]
fn a_host_is_not_sealed_for_more_than_half_an_hour() {
    let mut world = running(Plan::with(3, 2, Faults::none()), &[1]);
    world.cut_power(2);
    world.run_for(1_800_000);
    expect(&world, holds(&world, 1));
    world.run_for(60_000);
    expect(&world, !holds(&world, 1));
}

#[test]
fn both_nodes_of_a_pair_that_cannot_reach_their_devices_wait_behind_their_seals() {
    let mut plan = Plan::pair(4);
    plan.conf.nodes.iter_mut().for_each(|node| node.methods.clear());
    let mut world = running(plan, &[1, 2]);
    world.cut_path(1, 2);
    world.run_for(90_000);
    expect(&world, world.is_sealed(1) && world.is_sealed(2) && world.counts.get("forced recoveries") == 0);
    world.mend_networks();
    world.run_for(8000);
    expect(&world, (1..=2).all(|id| holds(&world, id) && !world.is_sealed(id)));
}

#[test]
fn a_device_that_fails_at_once_does_not_delay_the_failover_by_the_watchdog() {
    let mut plan = Plan::powered(5, 3);
    plan.conf.fence_daemon.override_time = Duration::from_secs(1);
    let leader = (1..=3).find(|id| running(plan.clone(), &[]).leads(*id)).unwrap();
    let lost = leader % 3 + 1;
    let other = (leader + 1) % 3 + 1;
    let mut world = running(Plan { unable_to_fence: leader, ..plan }, &[lost]);
    world.cut_power(lost);
    world.ask_for_lock(other, &format!("r{lost}"));
    world.run_for(29_000);
    expect(&world, world.leads(leader) && world.holds_lock(other, &format!("r{lost}")));
}

/// Three hosts with locks, and the times of cluster-setup.
fn with_short_grace(seed: u64) -> World {
    let mut world = running(Plan::with(seed, 3, Faults::none()), &[1, 2, 3]);
    world.set_grace(1, 5);
    world.run_for(18_000);
    world
}

#[test]
fn a_shorter_grace_counts_when_all_hosts_have_confirmed_it() {
    for id in 1..=3 {
        let mut world = with_short_grace(6);
        let other = id % 3 + 1;
        world.cut_power(id);
        world.run_for(4000);
        world.ask_for_lock(other, &format!("r{id}"));
        world.run_for(17_500);
        expect(&world, world.holds_lock(other, &format!("r{id}")));
    }
}

#[test]
fn a_host_that_has_missed_the_change_keeps_its_longer_bound_through_an_election() {
    let mut world = running(Plan::with(7, 5, Faults::none()), &[1, 2, 3, 4, 5]);
    let leader = (1..=5).find(|id| world.leads(*id)).unwrap();
    let missing = leader % 5 + 1;
    let other = (leader + 1) % 5 + 1;
    world.unplug(missing);
    world.set_grace(other, 0);
    world.run_for(200);
    world.cut_power(leader);
    world.run_for(4000);
    world.ask_for_lock(other, &format!("r{missing}"));
    world.run_for(20_000);
    expect(&world, !world.holds_lock(other, &format!("r{missing}")));
    world.run_for(8000);
    expect(&world, world.holds_lock(other, &format!("r{missing}")));
}

#[test]
fn with_a_short_grace_a_flap_an_election_and_a_slow_restart_reset_nobody() {
    let mut world = with_short_grace(8);
    for (id, ms) in (1..=3).flat_map(|id| [3000, 8000, 14_000].map(|ms| (id, ms))) {
        world.unplug(id);
        world.run_for(ms);
        world.plug_in(id);
        world.run_for(6000);
        expect(&world, nobody_was_reset(&world) && (1..=3).all(|id| holds(&world, id) && !world.is_sealed(id)));
    }
    for id in 1..=3 {
        world.restart_daemon(id, 22_000);
        world.run_for(40_000);
        expect(&world, nobody_was_reset(&world));
    }
}

#[test]
fn an_announced_restart_has_its_time_while_the_third_node_is_off() {
    let mut plan = Plan::with(10, 3, Faults::none());
    let timeout = Duration::from_secs(10);
    let quorum_grace = Duration::from_secs(5);
    plan.conf.watchdog = Some(Watchdog { device: "/dev/watchdog".into(), timeout, quorum_grace });
    let mut world = World::scripted(plan.sealing(), true);
    world.run_for(5000);
    world.cut_power(3);
    // The daemon of the second restart has never heard the third node.
    for ms in [500, 22_000] {
        world.ask_for_lock(1, &format!("before-{ms}"));
        world.run_for(5000);
        world.restart_daemon(1, ms);
        world.run_for(ms + 8000);
    }
    expect(&world, world.counts.get("watchdogs armed") > 1 && nobody_was_reset(&world));
}

/// Three hosts with the times of cluster-setup and filters that close by themselves. Each has the lock of a guest.
fn with_filters(seed: u64) -> World {
    with_filters_and_grace(seed, Duration::from_secs(5))
}

fn with_filters_and_grace(seed: u64, quorum_grace: Duration) -> World {
    let mut plan = Plan::with(seed, 3, Faults::none());
    let timeout = Duration::from_secs(10);
    plan.conf.watchdog = Some(Watchdog { device: "/dev/watchdog".into(), timeout, quorum_grace });
    let mut world = World::scripted(Plan { has_filters: true, ..plan.sealing() }, true);
    world.run_for(5000);
    (1..=3).for_each(|id| world.ask_for_lock(id, &guest(id)));
    world.run_for(7000);
    expect(&world, (1..=3).all(|id| world.holds_lock(id, &guest(id)) && world.has_short_bound(id)));
    world
}

fn guest(id: u64) -> String {
    format!("D_guest{id}")
}

fn follower(world: &World) -> u64 {
    (1..=3).find(|id| !world.leads(*id)).unwrap()
}

fn nobody_was_fenced(world: &World) -> bool {
    nobody_was_reset(world) && world.counts.get("fenced by watchdogs") == 0
}

/// The host has just failed. Its guest's lock is still its own after `least_ms`, and another host's after `most_ms`.
#[track_caller]
fn is_taken_over_between(world: &mut World, id: u64, least_ms: u64, most_ms: u64) {
    let heir = id % 3 + 1;
    world.run_for(4000);
    world.ask_for_lock(heir, &guest(id));
    world.run_for(least_ms - 4000);
    expect(world, !world.holds_lock(heir, &guest(id)));
    world.run_for(most_ms - least_ms);
    expect(world, world.holds_lock(heir, &guest(id)));
}

#[test]
fn a_host_whose_programs_hang_is_fenced_behind_its_filters_after_7_seconds_and_a_leader_after_8() {
    for (seed, id) in (0..3).flat_map(|seed| [1, 2, 3].map(|id| (seed, id))) {
        let mut world = with_filters(seed);
        let most_ms = if world.leads(id) { 8300 } else { 7300 };
        world.unplug(id);
        world.hang_programs(id, 60_000);
        is_taken_over_between(&mut world, id, 6500, most_ms);
        expect(&world, !world.is_sealed(id));
    }
}

#[test]
fn a_flap_and_a_slow_port_after_the_switchs_reboot_cost_no_guest() {
    let mut world = with_filters(1);
    for id in 1..=3 {
        world.unplug(id);
        world.run_for(4000);
        world.plug_in(id);
        world.run_for(6000);
    }
    for off_ms in [3000, 10_000, 180_000] {
        (1..=3).for_each(|id| world.unplug(id));
        world.run_for(off_ms);
        (1..=2).for_each(|id| world.plug_in(id));
        world.run_for(14_000);
        world.plug_in(3);
        world.run_for(8000);
        expect(&world, nobody_was_fenced(&world) && (1..=3).all(|id| !world.are_filters_closed(id)));
    }
}

#[test]
fn a_killed_daemon_closes_the_filters_but_keeps_the_long_bound() {
    for id in 1..=3 {
        let mut world = with_filters(2);
        world.kill_daemon(id, 7200);
        world.run_for(7000);
        expect(&world, world.are_filters_closed(id));
        world.run_for(400);
        expect(&world, world.counts.get("fenced by watchdogs") == 0);
        world.run_for(5000);
        expect(&world, world.counts.get("fenced by watchdogs") == 0 && !world.are_filters_closed(id));
    }
}

#[test]
fn an_announced_restart_and_a_stalled_disk_close_no_filter() {
    let mut world = with_filters(3);
    for id in 1..=3 {
        world.stall_disk(id, 30_000);
        world.ask_for_lock(id % 3 + 1, &format!("V_group{id}"));
        world.run_for(29_000);
        expect(&world, !world.are_filters_closed(id));
        world.run_for(5000);
    }
    world.restart_daemon(1, 22_000);
    world.run_for(21_000);
    expect(&world, !world.has_short_bound(1) && !world.are_filters_closed(1));
    world.run_for(10_000);
    expect(&world, nobody_was_fenced(&world));
}

#[test]
fn the_lock_of_a_script_and_a_nic_without_a_filter_give_the_long_bound() {
    let causes: [fn(&mut World, u64); 2] = [
        |world, id| world.ask_for_lock(id, "nightly"),
        |world, id| {
            world.add_leak(id);
            world.run_for(5500);
        },
    ];
    for cause in causes {
        let mut world = with_filters(4);
        let id = follower(&world);
        cause(&mut world, id);
        world.run_for(100);
        expect(&world, !world.has_short_bound(id));
        world.unplug(id);
        is_taken_over_between(&mut world, id, 17_000, 19_000);
    }
}

#[test]
fn a_host_that_finds_a_leak_too_late_to_say_so_is_reset_before_the_short_bound() {
    let mut world = with_filters(5);
    let id = follower(&world);
    world.unplug(id);
    world.add_leak(id);
    is_taken_over_between(&mut world, id, 6500, 7300);
    expect(&world, world.counts.get("nodes told to end") == 1 && world.counts.get("watchdog resets") == 1);
}

#[test]
fn a_daemon_without_a_grace_waits_for_slow_disks_to_open_its_filters_before_it_ends() {
    let mut world = with_filters_and_grace(6, Duration::ZERO);
    let id = follower(&world);
    (1..=3).filter(|other| *other != id).for_each(|other| world.stall_disk(other, 800));
    world.stop_daemon(id);
    world.run_for(6500);
    expect(&world, nobody_was_reset(&world) && !world.are_filters_closed(id));
}

#[test]
fn a_stall_before_a_new_leaders_first_commit_does_not_close_its_filters() {
    for seed in 0..3 {
        let mut world = with_filters(seed);
        let former = (1..=3).find(|id| world.leads(*id)).unwrap();
        world.cut_power(former);
        let elected = (0..5000).find_map(|_| {
            world.run_for(1);
            (1..=3).find(|id| world.leads(*id))
        });
        let leader = elected.unwrap();
        world.stall_disk(6 - former - leader, 30_000);
        world.run_for(20_000);
        expect(&world, world.leads(leader) && !world.are_filters_closed(leader));
    }
}
