//! Random histories of several hosts that mount, unmount, lose their power and their network, and whose daemons are
//! killed. `World::start` checks the invariants at each start of a lockspace. `HISTORIES` sets the number of histories.

mod kernel;
mod world;

use cluster_dlm::decide::Phase;
use world::World;

const NAMES: [&str; 2] = ["home", "mail"];

fn disturb(world: &mut World, id: u32) {
    match world.below(16) {
        0..=4 => {
            let name = NAMES[world.below(2)];
            world.use_lockspace(id, name);
        }
        5 | 6 => world.remove_released(id),
        7 => world.restart(id),
        8 => world.cut_power(id),
        9 | 10 => world.boot(id),
        11 => world.node(id).is_cut_off = world.below(3) == 0,
        12 | 13 => world.notice(id),
        _ => world.fence(id),
    }
}

/// Ends all faults. Each lockspace must then soon run with the hosts that have it, and no other key may be left.
fn calm_down(world: &mut World, count: u32) {
    for id in 1..=count {
        world.node(id).is_cut_off = false;
        world.notice(id);
        world.fence(id);
    }
    let has_changed = |world: &mut World| (1..=count).filter(|id| world.run(*id, false)).count() > 0;
    assert!((0..500).any(|_| !has_changed(world)), "the daemons never come to rest");
    for name in NAMES {
        let spaces = world.nodes.values().filter_map(|node| node.dlm.spaces.get(name));
        let spaces: Vec<_> = spaces.filter(|space| space.phase != Phase::Gone).collect();
        let members = world.keys().get(name).map(|space| space.members()).unwrap_or_default();
        assert_eq!(members.len(), spaces.len(), "{name}: keys and lockspaces differ");
        for space in spaces {
            assert!(space.phase == Phase::Joined && space.started.is_some(), "{name} stands still");
            assert_eq!(space.who(), members.iter().collect());
        }
    }
}

/// Returns how often a dead member was recovered.
fn history(seed: u64) -> u32 {
    let count = 2 + u32::try_from(seed % 3).unwrap();
    let mut world = World::new(seed, count);
    let calm = [3, 8, 20][world.below(3)];
    for _ in 0..4 {
        for id in 1..=count {
            world.boot(id);
            world.use_lockspace(id, NAMES[0]);
        }
        for _ in 0..200 {
            let id = 1 + u32::try_from(world.below(count as usize)).unwrap();
            if world.below(calm) == 0 {
                disturb(&mut world, id);
            } else {
                world.run(id, true);
            }
        }
        calm_down(&mut world, count);
    }
    world.recoveries
}

#[test]
fn no_host_loses_its_locks_before_it_is_off_and_all_go_on_after_the_trouble() {
    let count: u32 = std::env::var("HISTORIES").map_or(300, |count| count.parse().unwrap());
    let run = |seed| std::panic::catch_unwind(|| history(seed)).unwrap_or_else(|_| panic!("seed {seed}"));
    let recoveries: u32 = (0..count.into()).map(run).sum();
    assert!(recoveries > count / 2, "only {recoveries} recoveries: the histories prove little");
}
