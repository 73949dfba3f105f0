//! The decisions after the loss of one of sixteen hosts with a thousand domains take less than a tenth of a second.

mod world;

use std::time::{Duration, Instant};

use nines_proto::records::Enrolment;
use xen_plan::{Here, Keeper, Outlook};

use world::{EPOCH, World};

#[test]
fn a_thousand_domains_on_sixteen_hosts_are_planned_in_a_moment() {
    let mut world = World::default();
    for number in 1..=16 {
        world.host(&format!("n{number}"), 256 << 10);
    }
    world.pass(1);
    for number in 0..1000 {
        let name = format!("domain-{number:04}");
        world.enrol(&name, &Enrolment { file: "x".repeat(500), memory: 2 << 10, ..Enrolment::default() });
        world.run(&name, &format!("n{}", number % 16 + 1));
    }
    world.fence("n16");
    let situation = world.situation("n1");
    let waiting = situation.waiting().count();
    assert_eq!(waiting, 62);
    let started = Instant::now();
    let decisions = Keeper::default().decide(Duration::ZERO, &situation, &Here { time: EPOCH, ..Here::default() });
    let took = started.elapsed();
    println!("{waiting} domains planned in {took:?}");
    assert_eq!(decisions.len(), 1, "{decisions:?}");
    // 100 ms are promised. The limit is higher here, because tests run without optimisation and beside other programs.
    assert!(took < Duration::from_millis(500), "{took:?}");
    let before = world.locks.clone();
    world.pass_slowly(60);
    assert!(before.iter().all(|(domain, holder)| world.locks.get(domain) == Some(holder)), "a domain has moved");
    assert_eq!(world.locks.len(), 1000, "all run again");
}

#[test]
fn the_rebuilds_of_a_thousand_domains_on_sixteen_hosts_are_planned_in_a_moment() {
    let mut world = World::default();
    for number in 1..=16 {
        world.host(&format!("n{number}"), 256 << 10);
        world.storage.disks.insert(format!("n{number}"), 1 << 40);
    }
    world.pass(1);
    let mut domains = Vec::new();
    for number in 0..1000 {
        let name = format!("domain-{number:04}");
        let homes = [number % 15 + 1, 16].map(|host| format!("n{host}"));
        world.enrol(&name, &Enrolment { memory: 2 << 10, rebuild_after: Some(0), ..Enrolment::default() });
        world.run(&name, &homes[0]);
        domains.push((name, homes));
    }
    for (name, [first, second]) in &domains {
        world.mirror(name, 1 << 30, &[first, second], false);
    }
    world.fence("n16");
    world.keep_copies();
    let situation = world.situation("n1");
    let started = Instant::now();
    let rebuilds = situation.rebuilds(EPOCH + 10, None);
    let took = started.elapsed();
    println!("{} rebuilds planned in {took:?}", rebuilds.len());
    let due = rebuilds.iter().filter(|one| matches!(one.outlook, Outlook::Due(_))).count();
    assert!(rebuilds.len() == 1000 && (28..=30).contains(&due), "two for each of the other hosts, and not {due}");
    assert!(took < Duration::from_millis(500), "{took:?}");
}
