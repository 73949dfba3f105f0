//! Orderly shutdowns that would end the majority.

use cluster_sim::{Faults, Plan, World};

const WITNESS: u64 = 3;

fn formed(plan: Plan) -> World {
    let mut world = World::scripted(plan, true);
    world.run_for(5000);
    world
}

/// Two hosts and a witness, with watchdogs and no other fencing.
fn with_witness(seed: u64) -> World {
    let mut plan = Plan::with(seed, 3, Faults::none());
    plan.conf.nodes[2].witness = true;
    formed(plan.sealing())
}

fn takes(world: &mut World, id: u64, resource: &str, within_ms: u64) -> bool {
    world.ask_for_lock(id, resource);
    world.run_for(within_ms);
    assert_eq!(world.check.violation, None, "{}", world.trace.lines().join("\n"));
    world.holds_lock(id, resource)
}

/// Host `busy` has a guest, and node `absent` has died.
fn degraded(seed: u64, busy: u64, absent: u64) -> World {
    let mut world = with_witness(seed);
    world.cut_power(absent);
    world.run_for(5000);
    assert!(takes(&mut world, busy, "guest", 2000), "seed {seed}");
    world
}

#[test]
fn the_last_host_keeps_its_guest_and_the_votes_come_back_as_they_were() {
    for seed in 0..4 {
        for [busy, absent, rebooted] in [[1, WITNESS, 2], [2, WITNESS, 1], [1, 2, WITNESS], [2, 1, WITNESS]] {
            let mut world = degraded(seed, busy, absent);
            world.shut_down(rebooted);
            world.run_for(1000);
            assert!(!world.is_on(rebooted), "seed {seed}: the shutdown waits");
            assert_eq!(world.voters(busy), [busy], "seed {seed}");
            assert!(takes(&mut world, busy, "more", 20_000) && world.holds_lock(busy, "guest"), "seed {seed}");
            world.switch_on(rebooted);
            assert!(takes(&mut world, busy, "later", 5000), "seed {seed}");
            assert_eq!(world.voters(busy), [1, 2, 3], "seed {seed}");
        }
    }
}

#[test]
fn two_nodes_that_shut_down_at_once_leave_the_third_its_guest() {
    for seed in 0..8 {
        let mut world = with_witness(seed);
        assert!(takes(&mut world, 1, "guest", 2000));
        world.shut_down(2);
        world.run_for(seed * 3);
        world.shut_down(WITNESS);
        world.run_for(20_000);
        assert!(world.holds_lock(1, "guest") && takes(&mut world, 1, "more", 500), "seed {seed}");
    }
}

#[test]
fn many_nodes_shut_down_one_by_one() {
    for nodes in [5, 16] {
        let mut world = formed(Plan::with(1, nodes, Faults::none()));
        assert!(takes(&mut world, nodes, "guest", 2000));
        for id in 1..nodes {
            world.shut_down(id);
            world.run_for(1000);
            assert!(takes(&mut world, nodes, &format!("after-{id}"), 1000), "{id} of {nodes}");
        }
        assert_eq!(world.voters(nodes), [nodes]);
    }
}

#[test]
fn no_vote_is_given_up_without_need_or_to_a_witness_or_an_idle_host() {
    let mut world = with_witness(1);
    assert!(takes(&mut world, 1, "guest", 2000));
    for id in [2, 1] {
        world.shut_down(id);
        world.run_for(1000);
        assert!(!world.is_on(id));
        assert_eq!(world.voters(WITNESS), [1, 2, 3]);
    }

    let mut world = with_witness(1);
    for id in [WITNESS, 2] {
        world.shut_down(id);
        world.run_for(1000);
    }
    assert_eq!(world.voters(1), [1, 2, 3]);
}

#[test]
fn after_a_crash_at_any_step_there_is_at_most_one_majority() {
    let mut handed_over = 0;
    let steps = || (0..60).step_by(2).chain([1000]);
    for (victim, ms) in [1, 2].into_iter().flat_map(|victim| steps().map(move |ms| (victim, ms))) {
        let mut world = degraded(ms, 1, WITNESS);
        world.shut_down(2);
        world.run_for(ms);
        world.cut_power(victim);
        world.run_for(100);
        world.cut_power(2);
        for other in [2, WITNESS] {
            world.cut_path(1, other);
        }
        (1..=3).for_each(|id| world.switch_on(id));
        world.run_for(8000);
        let is_alone = takes(&mut world, 1, "here", 2000);
        let others_go_on = takes(&mut world, 2, "there", 2000);
        assert!(!is_alone || !others_go_on, "host {victim} after {ms} ms");
        handed_over += u32::from(is_alone);
        world.mend_networks();
        world.run_for(15_000);
        assert!(takes(&mut world, 2, "again", 2000), "host {victim} after {ms} ms");
        assert_eq!(world.voters(2), [1, 2, 3], "host {victim} after {ms} ms");
    }
    assert!(handed_over > 0);
}

#[test]
fn if_the_last_host_dies_the_others_wait_for_a_person() {
    let mut world = degraded(1, 1, WITNESS);
    world.shut_down(2);
    world.run_for(1000);
    world.cut_power(1);
    world.switch_on(2);
    world.switch_on(WITNESS);
    world.run_for(20_000);
    assert!(!world.leads(2) && !world.leads(WITNESS));
    world.give_up(2, 1);
    world.run_for(5000);
    assert!(takes(&mut world, 2, "guest", 5000));
}

#[test]
fn an_armed_leader_waits_for_a_slow_disk_although_its_lease_lapses() {
    for ms in (0..40).step_by(2) {
        let mut world = degraded(ms, 1, WITNESS);
        assert!(takes(&mut world, 2, "other", 3000));
        let leader = if world.leads(1) { 1 } else { 2 };
        let heir = 3 - leader;
        world.shut_down(leader);
        world.run_for(ms);
        world.stall_disk(heir, 300);
        world.run_for(3000);
        assert!(!world.is_on(leader), "a stall after {ms} ms");
        assert!(takes(&mut world, heir, "more", 2000), "a stall after {ms} ms");
    }
}

#[test]
fn a_host_whose_last_guest_has_just_stopped_gets_no_votes() {
    let mut world = degraded(1, 1, WITNESS);
    world.release_lock(1, "guest");
    world.run_for(100);
    assert!(world.is_armed(1) && !world.holds_lock(1, "guest"));
    world.shut_down(2);
    world.run_for(1000);
    assert_eq!(world.voters(1), [1, 2, 3]);
}

#[test]
fn random_reboots_among_all_other_faults_keep_the_locks_apart() {
    let mut given_up = 0;
    for seed in 0..12 {
        let plan = Plan::with(seed, 3 + seed % 3, Faults { bit_rot: false, ..Faults::all() });
        let mut world = World::new(Plan { reboots: true, length_ms: 30_000, ..plan }, false);
        world.run();
        assert_eq!(world.check.violation, None, "seed {seed}");
        given_up += world.counts.get("shutdowns without a vote");
    }
    assert!(given_up > 0, "the histories prove too little");
}
