//! An administrator says that a host has the newest log. The host checks that with all hosts that it hears.

use cluster_conf::job::End;
use cluster_engine::engine::Event;
use nines_proto::ctl::{Failure, Request, Value};

use crate::world::{World, fenced, lock, plain, text};

const SHRINKS: &str = "<fence_daemon boot_delay=\"2\"/>";

/// Types `cluster-fence --ack NODE... --i-am-the-newest` on the host `at`.
fn give_up(world: &mut World, at: u64, nodes: &[u64]) -> Result<Value, Failure> {
    let members = world.status(at).members;
    let answers = members.into_iter().filter(|member| nodes.contains(&member.id)).map(|member| {
        let node = member.name;
        let incarnation = member.incarnation;
        world.call(at, Request::FenceAck { node, operation: 0, incarnation, newest: true })
    });
    answers.collect::<Vec<_>>().pop().unwrap()
}

fn commands(world: &mut World, at: u64) -> Vec<String> {
    world.status(at).notes.into_iter().filter_map(|note| note.command).collect()
}

/// Host `stale` refuses, and sends the administrator to `newest`. That host goes on, and keeps the lock `web`.
fn only_the_newest_goes_on(world: &mut World, (stale, newest): (u64, u64), dead: &[u64]) {
    assert_eq!(commands(world, stale), [format!("on n{newest}: cluster-stat")]);
    assert!(!world.status(stale).reason.unwrap().contains("--i-am-the-newest"));
    let refusal = give_up(world, stale, dead).unwrap_err();
    assert_eq!(refusal.message, format!("n{newest} has a newer log than this host: type this command there"));
    assert!(commands(world, newest).iter().any(|command| command.starts_with("cluster-fence --ack")));
    give_up(world, newest, dead).unwrap();
    world.until("both go on", |world| {
        if !world.runs(stale) {
            world.start(stale);
        }
        world.status(stale).quorate && world.status(newest).quorate
    });
    assert!(world.call(stale, lock("web", true)).is_err(), "n{newest} still has it");
}

/// Host 1 dies and loses its vote, and host 2 takes a lock. Then hosts 3 and 4 die, and host 1 returns.
fn four_with_a_stale_host() -> World {
    let mut world = World::with_voters(&fenced(1, &[1, 2, 3, 4], SHRINKS), &[1, 2, 3, 4]);
    world.crash(1);
    world.voters(&[2, 3, 4]);
    world.call(2, lock("web", true)).unwrap();
    world.crash(3);
    world.crash(4);
    world.wait(5);
    world.start(1);
    world.wait(5);
    world
}

#[test]
fn a_host_that_has_lost_its_vote_does_not_go_on_beside_a_newer_one() {
    only_the_newest_goes_on(&mut four_with_a_stale_host(), (1, 2), &[3, 4]);
}

#[test]
fn a_host_without_a_vote_can_have_the_newest_log() {
    let file = text(1, &[1, 2, 3, 4], SHRINKS, |id| if id == 4 { "votes=\"0\">" } else { ">" }.into());
    let mut world = World::with_voters(&file, &[1, 2, 3]);
    world.install(4, &file);
    world.quorate(&[4]);
    // Hosts 1 and 4 keep their session, so their greetings say nothing about the lock.
    world.cut(1, 2);
    world.cut(1, 3);
    world.wait(5);
    world.call(4, lock("web", true)).unwrap();
    world.crash(2);
    world.crash(3);
    world.wait(5);
    only_the_newest_goes_on(&mut world, (1, 4), &[2, 3]);
}

/// Three hosts, of which 1 and 2 are the last voters. Host 3 is off.
fn shrunk_pair() -> World {
    let mut world = World::with_voters(&fenced(1, &[1, 2, 3], SHRINKS), &[1, 2, 3]);
    world.crash(3);
    world.voters(&[1, 2]);
    world
}

#[test]
fn a_host_of_a_pair_does_not_go_on_beside_a_newer_third_one() {
    let mut world = shrunk_pair();
    world.crash(1);
    world.crash(2);
    let host = &world.hosts[&1];
    let old = (host.snapshot.clone(), host.log.clone());
    (1..=3).for_each(|id| world.start(id));
    world.voters(&[1, 2, 3]);
    world.crash(1);
    world.voters(&[2, 3]);
    world.call(3, lock("web", true)).unwrap();
    world.crash(2);
    world.wait(3);
    // Host 1 has lost the entries that ended its pair with host 2, as if its disk had not stored them.
    let host = world.hosts.get_mut(&1).unwrap();
    (host.snapshot, host.log) = old;
    world.start(1);
    world.wait(5);
    assert_eq!(commands(&mut world, 3), [""; 0], "its agents run");
    world.end_job(3, false);
    only_the_newest_goes_on(&mut world, (1, 3), &[2]);
}

#[test]
fn the_other_of_a_pair_is_not_off_while_a_third_host_hears_it() {
    let mut world = shrunk_pair();
    world.cut(1, 2);
    world.start(3);
    world.until("a fencing", |world| !world.jobs.is_empty());
    let (id, job) = world.jobs.pop().unwrap();
    world.step(id, Event::Fenced { number: job.number, end: End::Failed { what: "no route".into() } });
    world.wait(3);
    assert_eq!(give_up(&mut world, 1, &[2]).unwrap_err().message, "n2 is not off: n3 still hears it");
    assert!(!commands(&mut world, 1).iter().any(|command| command.contains("--ack")));
}

#[test]
fn a_host_listens_for_the_others_before_it_goes_on() {
    let mut world = shrunk_pair();
    world.crash(1);
    world.crash(2);
    world.start(1);
    assert!(give_up(&mut world, 1, &[2]).unwrap_err().message.contains("has just started"));
    world.wait(2);
    give_up(&mut world, 1, &[2]).unwrap();
}

fn notes(world: &mut World, at: u64) -> String {
    world.status(at).notes.into_iter().map(|note| note.what + "\n").collect()
}

#[test]
fn the_host_with_the_log_names_the_way_on_beside_a_reinstalled_one() {
    for (mut world, lost, acks) in [
        (shrunk_pair(), &[2][..], "--ack n2"),
        (World::with_voters(&fenced(1, &[1, 2, 3], ""), &[1, 2, 3]), &[2, 3], "--ack n2 --ack n3"),
    ] {
        world.call(1, lock("web", true)).unwrap();
        (1..=3).for_each(|id| world.crash(id));
        world.start(1);
        world.reinstall(2);
        world.wait(8);
        assert_eq!(commands(&mut world, 2), ["on n1: cluster-stat"]);
        assert_eq!(commands(&mut world, 1), [format!("cluster-fence {acks} --i-am-the-newest")]);
        let said = notes(&mut world, 1);
        assert!(said.contains("n2 is empty, so it cannot vote; first try to start n3;"), "{said}");
        assert!(said.contains("type on n1:"), "{said}");
        assert!(give_up(&mut world, 2, &[1]).is_err());
        give_up(&mut world, 1, lost).unwrap();
        world.quorate(&[1, 2]);
        assert_eq!(world.engine(1).state(), world.engine(2).state());
    }
}

#[test]
fn a_host_without_its_log_is_not_given_up_while_it_runs_a_guest() {
    for (mut world, lost) in
        [(shrunk_pair(), &[2][..]), (World::with_voters(&fenced(1, &[1, 2, 3], ""), &[1, 2, 3]), &[2, 3])]
    {
        (1..=3).for_each(|id| world.crash(id));
        world.start(1);
        world.reinstall(2);
        world.leaves_over(2, "the domain web");
        world.wait(8);
        let refusal = give_up(&mut world, 1, lost).unwrap_err().message;
        assert!(refusal.starts_with("n2 has lost its log, but still has the domain web: "), "{refusal}");
        assert_eq!(commands(&mut world, 1), ["on n2: cluster-stat"]);
        world.crash(2);
        world.start(2);
        world.wait(8);
        give_up(&mut world, 1, lost).unwrap();
        world.quorate(&[1]);
    }
}

#[test]
fn a_host_that_was_off_for_long_names_the_host_that_knows_more() {
    let mut world = shrunk_pair();
    world.crash(1);
    world.crash(2);
    world.start(1);
    world.start(3);
    world.wait(8);
    assert_eq!(commands(&mut world, 3), ["on n1: cluster-stat"]);
    assert!(notes(&mut world, 1).contains("type on n1: cluster-fence --ack n2 --i-am-the-newest"));
    give_up(&mut world, 1, &[2]).unwrap();
    world.quorate(&[1]);
}

#[test]
fn a_host_without_quorum_answers_at_once_however_the_others_have_ended() {
    for gap in (0..1000).step_by(200) {
        let mut world = World::with_voters(&plain(1, &[1, 2, 3]), &[1, 2, 3]);
        let (leader, first, last) = world.roles();
        world.end(first);
        world.run(gap);
        world.end(leader);
        for call in 0..100 {
            world.run(50);
            let status = world.status(last);
            let incarnation = status.members.iter().find(|member| member.id == first).unwrap().incarnation;
            let request = Request::FenceAck { node: format!("n{first}"), operation: 0, incarnation, newest: true };
            assert!(status.quorate || world.at_once(last, 77, call, request).is_some(), "gap {gap}, look {call}");
        }
    }
}
