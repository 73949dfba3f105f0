//! Hosts, daemons and devices that fail in a cluster of three or four.

use cluster_conf::job::{Action as Do, End};
use cluster_engine::engine::Event;
use nines_proto::ctl::{Mode, Request, Value};

use crate::world::{self, Host, World, fenced};

fn cluster(ids: &[u64]) -> World {
    World::with_voters(&fenced(1, ids, ""), ids)
}

fn lock(world: &mut World, id: u64) -> Result<Value, nines_proto::ctl::Failure> {
    world.call(id, world::lock("domain", true))
}

#[test]
fn a_daemon_that_crashes_is_started_again_and_a_host_that_fails_is_fenced_at_once() {
    let mut world = cluster(&[1, 2, 3]);
    let victim = (1..=3).find(|id| world.leader() != Some(*id)).unwrap();
    lock(&mut world, victim).unwrap();
    world.end(victim);
    world.wait(4);
    assert!(world.jobs.is_empty(), "{:?}", world.jobs);
    world.start(victim);
    world.voters(&[1, 2, 3]);
    world.wait(10);
    assert!(world.jobs.is_empty(), "{:?}", world.jobs);
    // The host still has its lock.
    lock(&mut world, victim).unwrap();
    // If the daemon does not come back, its host is fenced.
    world.end(victim);
    world.wait(8);
    assert_eq!(world.jobs.len(), 1);
    let (by, job) = world.jobs.pop().unwrap();
    world.step(by, Event::Fenced { number: job.number, end: End::Done { method: "1".into(), what: "off".into() } });
    world.crash(victim);
    world.start(victim);
    world.voters(&[1, 2, 3]);
    lock(&mut world, victim).unwrap();
    world.crash(victim);
    let crashed = world.now;
    world.until("a fencing", |world| !world.jobs.is_empty());
    assert!(world.now - crashed < 2000);
}

#[test]
fn a_leader_that_cannot_fence_has_another_one_try() {
    let mut world = cluster(&[1, 2, 3]);
    let unable = world.leader().unwrap();
    let victim = unable % 3 + 1;
    lock(&mut world, victim).unwrap();
    world.crash(victim);
    for attempt in 0.. {
        world.until("a fencing", |world| !world.jobs.is_empty());
        let (by, job) = world.jobs.pop().unwrap();
        assert_eq!(matches!(job.action, Do::Fence(_)), attempt % 3 == 0, "the devices are asked in between");
        let done = End::Done { method: "1".into(), what: "off".into() };
        let end = if by == unable { End::Failed { what: "fence_x: No such file".into() } } else { done };
        world.step(by, Event::Fenced { number: job.number, end });
        if by != unable {
            assert_eq!(attempt, 3);
            break;
        }
    }
    let heir = (1..=3).find(|id| ![unable, victim].contains(id)).unwrap();
    world.until("recovery", |world| lock(world, heir).is_ok());
}

#[test]
fn of_four_one_may_leave_and_another_one_fail() {
    let mut world = cluster(&[1, 2, 3, 4]);
    world.leave(4);
    world.voters(&[1, 2, 3]);
    world.crash(3);
    world.wait(3);
    world.quorate(&[1, 2]);
    world.start(3);
    world.start(4);
    world.voters(&[1, 2, 3, 4]);
}

#[test]
fn a_switch_that_is_back_has_nobody_fenced_who_was_behind_it_with_his_devices() {
    let mut world = cluster(&[1, 2, 3]);
    let victim = (1..=3).find(|id| world.leader() != Some(*id)).unwrap();
    lock(&mut world, victim).unwrap();
    let others: Vec<u64> = (1..=3).filter(|id| *id != victim).collect();
    others.iter().for_each(|other| world.cut(victim, *other));
    world.until("a fencing", |world| !world.jobs.is_empty());
    let (by, job) = world.jobs.pop().unwrap();
    assert!(matches!(job.action, Do::Fence(_)), "{job:?}");
    world.step(by, Event::Fenced { number: job.number, end: End::Failed { what: "fence_x: no route to host".into() } });
    world.until("a question", |world| !world.jobs.is_empty());
    let (by, job) = world.jobs.pop().unwrap();
    assert!(matches!(job.action, Do::Test(_, false)), "{job:?}");
    // The fence device answers again a moment before the nodes hear each other again.
    let on = || End::Done { method: "1".into(), what: "on".into() };
    world.step(by, Event::Fenced { number: job.number, end: on() });
    world.mend();
    world.quorate(&[1, 2, 3]);
    world.wait(10);
    assert!(world.jobs.is_empty(), "{:?}", world.jobs);
    assert_eq!(lock(&mut world, others[0]).unwrap_err().holders[0].node, format!("n{victim}"));
    // A node that stays silent is switched off.
    world.crash(victim);
    for asks in [false, true, false] {
        world.until("a job", |world| !world.jobs.is_empty());
        let (by, job) = world.jobs.pop().unwrap();
        assert_eq!(matches!(job.action, Do::Test(..)), asks);
        let end = if asks { on() } else { End::Failed { what: "busy".into() } };
        world.step(by, Event::Fenced { number: job.number, end });
    }
}

#[test]
fn what_a_host_asks_for_while_it_is_being_fenced_does_not_fill_the_log() {
    let mut world = cluster(&[1, 2, 3]);
    let victim = (1..=3).find(|id| world.leader() != Some(*id)).unwrap();
    let other = (1..=3).find(|id| *id != victim && world.leader() != Some(*id)).unwrap();
    lock(&mut world, victim).unwrap();
    world.cut(victim, other);
    world.cut(victim, world.leader().unwrap());
    world.until("a fencing", |world| !world.jobs.is_empty());
    world.mend();
    world.wait(1);
    let resource = "another".to_owned();
    world.ask(
        victim,
        Request::Lock { resource, mode: Mode::Ex, wait_ms: None, sticky: true, session: None, note: String::new() },
    );
    world.wait(1);
    let before = world.status(other).applied;
    world.wait(5);
    assert!(world.status(other).applied < before + 10, "{before} to {}", world.status(other).applied);
}

#[test]
fn a_log_that_lacks_what_was_acknowledged_gives_its_node_no_vote() {
    let mut world = cluster(&[1, 2, 3]);
    let leader = world.leader().unwrap();
    let node = leader % 3 + 1;
    // Copy the state directory as a backup would, while the daemon runs.
    let copy = |host: &Host| (host.identity.clone(), host.snapshot.clone(), host.log.clone());
    let copied = copy(&world.hosts[&node]);
    lock(&mut world, leader).unwrap();
    world.until("what it acknowledges", |world| world.hosts[&node].log.len() > copied.2.len());
    world.end(node);
    let host = world.hosts.get_mut(&node).unwrap();
    (host.identity, host.snapshot, host.log) = copied;
    world.start(node);
    world.until("it knows", |world| world.hosts[&node].lines.iter().any(|line| line.contains("is an old copy")));
    world.until("it is a voter again", |world| !world.hosts[&node].identity.as_ref().unwrap().catching_up);
    assert_eq!(world.hosts[&node].exit, None);
}

#[test]
fn a_later_run_that_is_only_in_the_log_takes_the_vote_of_an_old_copy() {
    let mut world = cluster(&[1, 2, 3]);
    let leader = world.leader().unwrap();
    let node = leader % 3 + 1;
    let other = (leader + 1) % 3 + 1;
    let copy = |host: &Host| (host.identity.clone(), host.snapshot.clone(), host.log.clone());
    let copied = copy(&world.hosts[&node]);
    world.crash(node);
    world.start(node);
    let joined = "joined (incarnation 2)";
    world.until("a second run", |world| world.hosts[&other].lines.iter().any(|line| line.ends_with(joined)));
    world.crash(leader);
    world.crash(other);
    world.crash(node);
    let host = world.hosts.get_mut(&node).unwrap();
    (host.identity, host.snapshot, host.log) = copied;
    // The other node starts with the second run in its log, but cannot know whether that entry is committed.
    world.start(other);
    world.start(node);
    for _ in 0..500 {
        world.pass();
        assert_eq!(world.leader(), None);
    }
    world.start(leader);
    world.voters(&[1, 2, 3]);
    assert!(world.hosts[&node].lines.iter().any(|line| line.contains("is an old copy")));
}
