//! Hosts that die for good: the majority shrinks, or a person lets the last host go on.

use cluster_sim::{Plan, World};

fn formed(plan: Plan) -> World {
    let mut world = World::scripted(plan, true);
    world.run_for(5000);
    world
}

/// All permutations of three hosts, each with a few seeds.
fn orders() -> impl Iterator<Item = (u64, [u64; 3])> {
    let orders = [[1, 2, 3], [1, 3, 2], [2, 1, 3], [2, 3, 1], [3, 1, 2], [3, 2, 1]];
    (0..3).flat_map(move |seed| orders.map(|order| (seed, order)))
}

fn takes(world: &mut World, id: u64, resource: &str, within_ms: u64) -> bool {
    world.ask_for_lock(id, resource);
    world.run_for(within_ms);
    assert_eq!(world.check.violation, None, "{}", world.trace.lines().join("\n"));
    world.holds_lock(id, resource)
}

#[test]
fn three_hosts_survive_two_deaths_in_turn_and_the_dead_form_no_second_cluster() {
    for (seed, [first, second, last]) in orders() {
        let mut world = formed(Plan::powered(seed, 3).shrinking());
        assert!(takes(&mut world, first, "r", 1000));
        world.cut_power(first);
        assert!(takes(&mut world, second, "r", 20_000), "seed {seed}");
        assert_eq!(world.voters(last).len(), 2, "seed {seed}");
        world.cut_power(second);
        assert!(takes(&mut world, last, "r", 25_000), "seed {seed}: it goes on alone");
        for dead in [first, second] {
            world.cut_path(dead, last);
            world.switch_on(dead);
        }
        world.run_for(2000);
        assert!(!takes(&mut world, first, "s", 15_000) && !takes(&mut world, second, "t", 15_000), "seed {seed}");
        world.mend_networks();
        world.run_for(30_000);
        assert_eq!(world.voters(last), [1, 2, 3], "seed {seed}: both vote again");
        assert!(world.holds_lock(last, "r") && takes(&mut world, first, "u", 2000), "seed {seed}");
    }
}

#[test]
fn a_host_with_an_empty_log_does_not_elect_one_that_it_had_left_behind() {
    let mut world = formed(Plan::powered(1, 3).shrinking());
    world.cut_power(1);
    world.run_for(20_000);
    world.cut_power(2);
    assert!(takes(&mut world, 3, "r", 25_000));
    world.switch_on(1);
    world.run_for(15_000);
    assert!(takes(&mut world, 1, "s", 5000));
    world.reinstall(3);
    assert!(takes(&mut world, 1, "r", 25_000), "the first host goes on alone");
    for other in [2, 3] {
        world.cut_path(1, other);
        world.switch_on(other);
    }
    world.run_for(2000);
    assert!(!takes(&mut world, 2, "s", 20_000) && !world.leads(2));
}

#[test]
fn two_of_five_go_on_from_the_newer_log() {
    for seed in 0..4 {
        let mut world = formed(Plan::powered(seed, 5));
        assert!((3..=5).all(|id| takes(&mut world, id, &format!("of-{id}"), 1000)));
        (2..=5).for_each(|other| world.cut_path(1, other));
        assert!(takes(&mut world, 2, "r", 8000), "seed {seed}");
        (3..=5).for_each(|id| world.cut_power(id));
        world.run_for(5000);
        world.mend_networks();
        world.run_for(5000);
        for host in [1, 2] {
            assert_eq!(world.counts.get("forced recoveries"), 0, "seed {seed}");
            for dead in 3..=5 {
                world.give_up(host, dead);
                world.run_for(100);
            }
            world.run_for(5000);
        }
        assert!((3..=5).all(|id| takes(&mut world, 2, &format!("of-{id}"), 500)), "seed {seed}");
        assert!(world.holds_lock(2, "r"), "seed {seed}");
    }
}

#[test]
fn five_hosts_survive_four_deaths_in_turn() {
    let mut world = formed(Plan::powered(1, 5).shrinking());
    for dead in 1..5 {
        world.cut_power(dead);
        assert!(takes(&mut world, dead + 1, "r", 25_000), "after the death of {dead}");
    }
}

#[test]
fn two_voters_that_could_not_go_on_alone_keep_the_third() {
    let changes: [fn(&mut Plan); 3] = [
        |plan| plan.conf.nodes[1].methods.clear(),
        |plan| plan.conf.nodes[1].witness = true,
        |plan| plan.conf.nodes[1].methods[0].devices[0].attributes.push(("delay".into(), "0.1".into())),
    ];
    for change in changes {
        let mut plan = Plan::powered(1, 3).shrinking();
        change(&mut plan);
        plan.conf.text = cluster_sim::conffile::text(&plan.conf);
        let mut world = formed(plan);
        world.cut_power(3);
        world.run_for(20_000);
        assert_eq!(world.voters(1), [1, 2, 3]);
    }
}

#[test]
fn the_last_of_three_goes_on_when_a_person_has_named_both_others() {
    for (seed, [first, second, last]) in orders() {
        let mut world = formed(Plan::powered(seed, 3));
        assert!(takes(&mut world, first, "r", 1000) && takes(&mut world, second, "s", 1000));
        assert!(takes(&mut world, last, "own", 1000));
        world.cut_power(first);
        world.cut_power(second);
        world.run_for(5000);
        world.give_up(last, first);
        world.run_for(5000);
        assert!(!world.leads(last), "seed {seed}: one is not enough");
        world.give_up(last, second);
        world.run_for(3000);
        assert!(takes(&mut world, last, "r", 500) && takes(&mut world, last, "s", 500), "seed {seed}");
        assert!(world.holds_lock(last, "own") && world.counts.get("agents run") == 0, "seed {seed}");
        for dead in [first, second] {
            world.switch_on(dead);
            world.run_for(15_000);
        }
        assert_eq!(world.voters(last), [1, 2, 3], "seed {seed}");
        assert!(takes(&mut world, first, "t", 2000), "seed {seed}");
    }
}

#[test]
fn no_person_takes_a_host_out_of_a_cluster_that_has_its_majority() {
    let mut world = formed(Plan::powered(1, 3));
    world.cut_power(3);
    world.run_for(5000);
    for node in [2, 3] {
        world.give_up(1, node);
    }
    world.run_for(5000);
    assert_eq!((world.voters(1), world.counts.get("forced recoveries")), (vec![1, 2, 3], 0));
}
