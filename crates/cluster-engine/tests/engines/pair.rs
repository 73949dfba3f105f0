//! Tests of a pair: one of two nodes goes on without the other.

use cluster_conf::NodeId;
use cluster_conf::job::{Action as Do, End};
use cluster_engine::engine::Event;
use nines_proto::ctl::{ErrorKind, FenceOperation, KeyOwner, MemberState, Request, Role, Value};

use crate::world::{self, DEVICES, World, fenced, text};

fn pair_file(has_methods: bool) -> String {
    let cman = "<cman two_node=\"1\" expected_votes=\"1\"/>";
    if has_methods { fenced(1, &[1, 2], cman) } else { text(1, &[1, 2], &format!("{cman}{DEVICES}"), |_| ">".into()) }
}

fn second_file() -> String {
    pair_file(true).replace("config_version=\"1\"", "config_version=\"2\"")
}

fn pair(has_methods: bool) -> World {
    World::formed(&pair_file(has_methods), &[1, 2])
}

fn lock(world: &mut World, id: u64, resource: &str) -> Result<Value, nines_proto::ctl::Failure> {
    world.call(id, world::lock(resource, true))
}

fn pending(world: &mut World, id: u64) -> FenceOperation {
    match world.call(id, Request::Fences) {
        Ok(Value::Fences(fences)) => fences.pending.into_iter().next().expect("nothing is pending"),
        other => panic!("{other:?}"),
    }
}

fn acknowledge(world: &mut World, id: u64, newest: bool) -> Result<Value, nines_proto::ctl::Failure> {
    let FenceOperation { operation, node, incarnation, .. } = pending(world, id);
    world.call(id, Request::FenceAck { node, operation, incarnation, newest })
}

fn done(world: &mut World) {
    let (id, job) = world.jobs.pop().unwrap();
    assert!(matches!(job.action, Do::Fence(_)), "{job:?}");
    let end = End::Done { method: "1".into(), what: "off".into() };
    world.step(id, Event::Fenced { number: job.number, end });
}

/// The host `victim` loses power. The other node fences it, and goes on alone.
fn crash_and_fence(world: &mut World, victim: u64) {
    world.crash(victim);
    world.until("a fencing", |world| !world.jobs.is_empty());
    done(world);
    world.quorate(&[3 - victim]);
}

#[test]
fn either_node_goes_on_alone_after_the_other_was_fenced_and_takes_it_back_later() {
    for victim in [1, 2] {
        let survivor = 3 - victim;
        let mut world = pair(true);
        lock(&mut world, victim, "held").unwrap();
        lock(&mut world, survivor, "mine").unwrap();
        world.crash(victim);
        let crashed = world.now;
        world.until("a fencing", |world| !world.jobs.is_empty());
        // The node with the lower id fences at once. The other one waits first.
        let waited = world.now - crashed;
        assert!(if survivor == 1 { waited < 2000 } else { (6000..7500).contains(&waited) }, "{waited} ms");
        let reason = world.status(survivor).reason.unwrap();
        assert!(reason.contains("is being fenced"), "{reason}");
        assert_eq!(lock(&mut world, survivor, "held").unwrap_err().kind, ErrorKind::Inquorate);
        done(&mut world);
        world.quorate(&[survivor]);
        world.until("recovery", |world| lock(world, survivor, "held").is_ok());
        let kinds: Vec<String> =
            world.engine(survivor).state().audit.after(0).map(|record| record.kind.clone()).collect();
        assert!(
            ["forced", "fenced", "recovered"].iter().all(|kind| kinds.iter().any(|other| other == kind)),
            "{kinds:?}"
        );
        // A reboot of the survivor changes nothing.
        world.crash(survivor);
        world.start(survivor);
        world.quorate(&[survivor]);
        world.wait(2);
        assert!(world.jobs.is_empty());
        // The fenced node comes back with its old log, and drops it.
        world.start(victim);
        world.voters(&[1, 2]);
        assert!(world.hosts[&victim].lines.iter().any(|line| line.contains("this node drops its log")));
        assert_eq!(world.engine(1).state(), world.engine(2).state());
        assert_eq!(world.state_of(1, victim), Some(MemberState::Member));
        // Now the roles are swapped: the former victim fences the survivor and goes on alone.
        world.wait(1);
        crash_and_fence(&mut world, survivor);
        assert_eq!(world.engine(victim).state().forced, (2, NodeId(victim)));
        world.start(survivor);
        world.voters(&[1, 2]);
    }
}

#[test]
fn a_failed_or_missing_fence_leaves_it_to_a_person() {
    let mut world = pair(true);
    world.crash(2);
    for _ in 0..3 {
        world.until("a fencing", |world| !world.jobs.is_empty());
        let (id, job) = world.jobs.pop().unwrap();
        world.step(id, Event::Fenced { number: job.number, end: End::Failed { what: "fence_x exited 1".into() } });
    }
    let reason = world.status(1).reason.unwrap();
    assert!(reason.contains("not fenced after attempt 3 (fence_x exited 1)"), "{reason}");
    assert!(reason.contains("cluster-fence --ack n2"), "{reason}");
    let operation = pending(&mut world, 1);
    assert_eq!((operation.attempts, operation.state.as_str()), (3, "fence_x exited 1"));
    let wrong = Request::FenceAck { node: "n2".into(), operation: operation.operation, incarnation: 7, newest: false };
    assert_eq!(world.call(1, wrong).unwrap_err().kind, ErrorKind::Changed);
    acknowledge(&mut world, 1, false).unwrap();
    world.quorate(&[1]);

    let mut world = pair(false);
    world.crash(1);
    world.wait(10);
    assert!(world.jobs.is_empty());
    assert!(world.status(2).reason.unwrap().contains("has no fence method"));
    acknowledge(&mut world, 2, false).unwrap();
    world.quorate(&[2]);
}

#[test]
fn a_node_that_starts_alone_goes_on_only_by_a_persons_word() {
    let mut world = pair(true);
    lock(&mut world, 1, "held").unwrap();
    world.crash(1);
    world.crash(2);
    world.start(2);
    world.wait(30);
    assert!(world.jobs.is_empty() && !world.status(2).quorate);
    assert!(world.status(2).reason.unwrap().contains("it may have gone on without this node"));
    let failure = acknowledge(&mut world, 2, false).unwrap_err();
    assert!(failure.message.contains("--i-am-the-newest"), "{}", failure.message);
    acknowledge(&mut world, 2, true).unwrap();
    world.quorate(&[2]);
    world.until("recovery", |world| lock(world, 2, "held").is_ok());
}

#[test]
fn a_stale_node_that_starts_alone_gets_nowhere_and_follows_when_the_other_is_back() {
    for late_ends in [false, true] {
        stale_node_returns(late_ends);
    }
}

fn stale_node_returns(late_ends: bool) {
    let mut world = pair(true);
    world.late_ends = late_ends;
    crash_and_fence(&mut world, 2);
    let key = "since".to_owned();
    let value = "alone".to_owned();
    world.call(1, Request::Put { key, value, if_revision: None, owner: KeyOwner::Cluster }).unwrap();
    world.crash(1);
    world.start(2);
    world.wait(20);
    assert!(!world.status(2).quorate && world.jobs.is_empty());
    world.start(1);
    world.voters(&[1, 2]);
    assert!(world.hosts[&2].lines.iter().any(|line| line.contains("this node drops its log")));
    let found = world.call(2, Request::Get { key: "since".into(), stale: false }).unwrap();
    assert!(matches!(found, Value::Key { entry: Some(entry), .. } if entry.value == "alone"));
}

/// A leader sends an entry before it has written it. Both hosts lose power then, while the other one is catching up.
#[test]
fn a_node_without_a_vote_elects_its_peer_although_its_own_log_is_longer() {
    let mut world = pair(true);
    let leader = world.leader().unwrap();
    let other = 3 - leader;
    let written = world.hosts[&leader].log.clone();
    let before = world.hosts[&other].log.len();
    world.post(leader, 5, 1, world::lock("unwritten", true));
    world.unplug_after_sending(leader);
    assert!(world.hosts[&other].log.len() > before, "the entry has arrived");
    world.crash(1);
    world.crash(2);
    world.mend();
    world.hosts.get_mut(&leader).unwrap().log = written;
    world.hosts.get_mut(&other).unwrap().identity.as_mut().unwrap().catching_up = true;
    world.start(1);
    world.start(2);
    world.quorate(&[1, 2]);
    assert!(world.jobs.is_empty());
    lock(&mut world, other, "unwritten").unwrap();
}

#[test]
fn a_peer_that_is_heard_again_before_it_was_fenced_is_a_member_as_before() {
    let mut world = pair(true);
    world.cut(1, 2);
    world.until("a fencing", |world| !world.jobs.is_empty());
    world.mend();
    world.quorate(&[1, 2]);
    done(&mut world);
    world.wait(3);
    world.voters(&[1, 2]);
    assert_eq!(world.engine(1).state().forced, (0, NodeId::NONE));
}

#[test]
fn who_crashes_after_the_decision_and_before_its_effect_carries_it_out_at_its_next_start() {
    let mut world = pair(true);
    world.crash(2);
    world.until("a fencing", |world| !world.jobs.is_empty());
    let before = (world.hosts[&1].snapshot.clone(), world.hosts[&1].log.clone());
    done(&mut world);
    world.crash(1);
    // Simulate a crash after the identity was written, but before the snapshot and the log were.
    let host = world.hosts.get_mut(&1).unwrap();
    assert_eq!(host.identity.as_ref().map(|identity| identity.forced.epoch), Some(1));
    (host.snapshot, host.log) = before;
    world.start(1);
    world.quorate(&[1]);
    assert_eq!(world.engine(1).state().forced, (1, NodeId(1)));
}

#[test]
fn one_of_two_leaves_and_the_other_goes_on_at_once() {
    for leaver in [1, 2] {
        let mut world = pair(true);
        world.leave(leaver);
        let other = 3 - leaver;
        world.voters(&[other]);
        lock(&mut world, other, "r").unwrap();
        world.wait(10);
        assert!(world.jobs.is_empty());
        world.start(leaver);
        world.voters(&[1, 2]);
    }
}

#[test]
fn who_left_goes_on_by_a_persons_word_when_the_other_one_has_failed() {
    let mut world = pair(true);
    world.leave(1);
    world.voters(&[2]);
    lock(&mut world, 2, "held").unwrap();
    world.crash(2);
    world.start(1);
    world.wait(10);
    assert!(world.jobs.is_empty() && !world.status(1).quorate);
    let notes = world.status(1).notes;
    assert!(notes.iter().any(|note| note.command.as_deref() == Some("cluster-fence --ack n2 --i-am-the-newest")));
    assert!(acknowledge(&mut world, 1, false).unwrap_err().message.contains("--i-am-the-newest"));
    acknowledge(&mut world, 1, true).unwrap();
    world.quorate(&[1]);
    lock(&mut world, 1, "held").unwrap();
    world.start(2);
    world.voters(&[1, 2]);
    assert_eq!(world.engine(1).state(), world.engine(2).state());
}

#[test]
fn a_switch_that_is_away_for_long_has_nobody_fenced_when_it_is_back() {
    let mut world = pair(true);
    world.cut(1, 2);
    world.until("a fencing", |world| !world.jobs.is_empty());
    let failed = || End::Failed { what: "fence_x: No route to host".into() };
    for _ in 0..3 {
        world.until("a fencing", |world| !world.jobs.is_empty());
        let (id, job) = world.jobs.pop().unwrap();
        world.step(id, Event::Fenced { number: job.number, end: failed() });
    }
    // The fence devices answer again a moment before the nodes hear each other again.
    world.until("a question", |world| !world.jobs.is_empty());
    for (id, job) in std::mem::take(&mut world.jobs) {
        assert!(matches!(job.action, Do::Test(_, false)), "{job:?}");
        let end = End::Done { method: "status".into(), what: "on".into() };
        world.step(id, Event::Fenced { number: job.number, end });
    }
    world.mend();
    world.quorate(&[1, 2]);
    world.wait(10);
    assert!(world.jobs.is_empty(), "{:?}", world.jobs);
}

#[test]
fn a_daemon_that_waits_for_its_disk_fences_nobody() {
    for slow in [1, 2] {
        let mut world = pair(true);
        lock(&mut world, 3 - slow, "held").unwrap();
        // If two pauses follow each other closely, the second one counts as silence.
        for pauses in [[200, 1300], [1300, 1300]] {
            pauses.into_iter().for_each(|ms| world.hold(slow, ms));
            world.jobs.retain(|(by, _)| *by == slow);
            assert!(world.jobs.is_empty(), "{slow}: {:?}", world.jobs);
            world.quorate(&[1, 2]);
            world.wait(2);
        }
    }
}

#[test]
fn both_went_on_alone_and_neither_believes_the_other() {
    let mut world = pair(false);
    world.cut(1, 2);
    world.wait(10);
    acknowledge(&mut world, 1, false).unwrap();
    acknowledge(&mut world, 2, false).unwrap();
    world.quorate(&[1, 2]);
    world.mend();
    world.wait(5);
    assert!(world.refused[&(1, 2)].contains("went on alone, and so did this node"), "{:?}", world.refused);
}

#[test]
fn who_went_on_alone_and_lost_its_log_since_is_taken_back() {
    let mut world = pair(true);
    crash_and_fence(&mut world, 2);
    world.start(2);
    world.voters(&[1, 2]);
    world.leave(1);
    world.quorate(&[2]);
    for number in 0..100 {
        lock(&mut world, 2, &format!("r{number}")).unwrap();
    }
    world.install(1, &pair_file(true));
    world.voters(&[1, 2]);
}

#[test]
fn a_device_that_waits_for_either_decides_who_is_fenced_first() {
    let file = pair_file(true).replacen("<device name=\"power\"/>", "<device name=\"power\" delay=\"5\"/>", 2);
    let file = file.replacen("<device name=\"power\" delay=\"5\"/>", "<device name=\"power\"/>", 1);
    let mut world = World::formed(&file, &[1, 2]);
    // The device that fences node 2 has a delay, so node 2 should survive. Node 2 fences without a delay.
    world.cut(1, 2);
    world.wait(3);
    assert!(world.jobs.iter().any(|(by, _)| *by == 2), "{:?}", world.jobs);
}

#[test]
fn a_shorter_token_has_nobody_fenced() {
    for offset in 0..15 {
        let long = pair_file(true).replace("<cman", "<totem token=\"30000\"/><cman");
        let mut world = World::formed(&long, &[1, 2]);
        (0..5 * offset).for_each(|_| world.pass());
        world.update(1, second_file()).unwrap();
        world.wait(3);
        assert!(world.jobs.is_empty(), "{offset}: {:?}", world.jobs);
    }
}

#[test]
fn an_idle_node_of_a_pair_is_started_again() {
    for idle in [1, 2] {
        let mut world = pair(true);
        world.step(idle, Event::Stop);
        world.wait(1);
        world.end(idle);
        world.wait(10);
        world.start(idle);
        world.quorate(&[1, 2]);
        world.wait(10);
        assert!(world.jobs.is_empty(), "{:?}", world.jobs);
    }
}

/// A pair whose new configuration has a third node, which is not there yet.
fn growing() -> World {
    let mut world = pair(true);
    let three = second_file()
        .replace("<cman two_node=\"1\" expected_votes=\"1\"/>", "")
        .replace("</clusternodes>", "<clusternode name=\"n3\" nodeid=\"3\"/></clusternodes>");
    world.update(1, three).unwrap();
    world.wait(1);
    world
}

#[test]
fn a_pair_that_grows_is_one_until_another_node_joins() {
    for starts_again in [false, true] {
        let mut world = growing();
        if starts_again {
            world.end(1);
            world.start(1);
            world.quorate(&[1, 2]);
            world.wait(2);
        }
        crash_and_fence(&mut world, 2);
    }
}

#[test]
fn a_pair_that_grows_is_one_while_the_third_node_is_not_let_in() {
    let mut world = growing();
    let file = world.hosts[&1].file.clone();
    world.install(3, &file);
    world.leaves_over(3, "domain web");
    let learns =
        |world: &mut World| world.status(1).members.iter().any(|node| node.id == 3 && node.role == Role::Learner);
    world.until("it follows", learns);
    world.wait(5);
    crash_and_fence(&mut world, 2);
}

#[test]
fn who_leaves_a_pair_that_grows_is_not_fenced() {
    let mut world = growing();
    world.leave(2);
    world.voters(&[1]);
    world.wait(10);
    assert!(world.jobs.is_empty(), "{:?}", world.jobs);
}

#[test]
fn three_become_a_pair_of_which_one_has_left() {
    let mut world = World::with_voters(&fenced(1, &[1, 2, 3], ""), &[1, 2, 3]);
    world.leave(2);
    world.update(1, second_file()).unwrap();
    world.until("the third ends", |world| !world.runs(3));
    world.voters(&[1]);
    lock(&mut world, 1, "r").unwrap();
}

#[test]
fn who_is_left_in_the_middle_of_a_change_to_two_goes_on_by_a_persons_word() {
    let mut world = World::with_voters(&fenced(1, &[1, 2, 3], ""), &[1, 2, 3]);
    world.wait(1);
    let dies = if world.leader() == Some(2) { 1 } else { 2 };
    let stays = 3 - dies;
    world.crash(dies);
    // The other voters have not heard of this update yet.
    world.ask(stays, Request::ConfUpdate { text: second_file() });
    world.wait(20);
    assert!(!world.status(stays).quorate && world.jobs.is_empty());
    assert_eq!(acknowledge(&mut world, stays, false).unwrap_err().kind, ErrorKind::Invalid);
    acknowledge(&mut world, stays, true).unwrap();
    world.quorate(&[stays]);
    world.until("the third one goes", |world| !world.runs(3));
    world.start(dies);
    world.voters(&[1, 2]);
}
