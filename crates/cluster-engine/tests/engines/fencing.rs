//! Tests when a node is fenced and by which node, and how long leases last.

use std::time::Duration;

use cluster_conf::{Bound, ClusterNode, Conf, Device, Method, NodeId, Watchdog as WatchdogConf};
use cluster_engine::engine::{Event, Watchdog};
use cluster_engine::ms;
use nines_proto::ctl::{FenceEnd, MemberState, Mode, Request, Value};

use crate::world::World;

fn method() -> Method {
    let device = Device { name: "switch".into(), agent: "fence_x".into(), attributes: vec![] };
    Method { name: "power".into(), devices: vec![device] }
}

pub fn lock(sticky: bool) -> Request {
    lock_of("disk", None, sticky)
}

pub fn lock_of(resource: &str, wait_ms: Option<u64>, sticky: bool) -> Request {
    Request::Lock { resource: resource.into(), mode: Mode::Ex, wait_ms, sticky, note: String::new(), session: None }
}

/// Three nodes with one fence method each.
fn conf(change: impl Fn(&mut Conf)) -> Conf {
    let node = |id| ClusterNode { methods: vec![method()], ..ClusterNode::plain(NodeId(id), format!("n{id}")) };
    let mut conf = Conf::plain("fencing", (1..=3).map(node).collect());
    change(&mut conf);
    conf
}

pub fn cluster(present: u64, change: impl Fn(&mut Conf)) -> World {
    let mut world = World::of(conf(change), present);
    world.lingers = true;
    world.call_limit = Some(5000);
    world
}

/// The whole host goes down: first its daemon is told to end.
fn shut_down(world: &mut World, node: u64) {
    world.goes_down(node);
    world.run(300);
    world.isolate(node);
}

/// The time until which the watchdog of `node` may be fed.
fn fed_until(world: &World, node: u64) -> u64 {
    let until = world.hosts[&node].orders.iter().filter_map(|(_, order)| match order {
        Watchdog::Arm { until_ms } | Watchdog::Feed { until_ms } => Some(*until_ms),
        Watchdog::Disarm => None,
    });
    until.max().unwrap_or_default()
}

fn usual(_: &mut Conf) {}

/// Each host has a watchdog, and no fence method.
pub fn watchdog(conf: &mut Conf) {
    conf.watchdog = Some(WatchdogConf {
        device: "/dev/watchdog".into(),
        timeout: Duration::from_secs(5),
        quorum_grace: Duration::ZERO,
    });
    for node in &mut conf.nodes {
        node.methods.clear();
    }
}

fn watchdog_and_method(conf: &mut Conf) {
    watchdog(conf);
    conf.nodes.iter_mut().for_each(|node| node.methods.push(method()));
}

/// Three nodes, of which a follower holds a sticky lock. Also returns the leader, the other follower and the holder.
fn with_holder(change: impl Fn(&mut Conf)) -> (World, u64, u64, u64) {
    let mut world = cluster(3, change);
    let (leader, other, holder) = world.roles();
    world.call(holder, lock(true)).unwrap();
    (world, leader, other, holder)
}

#[test]
fn the_leader_runs_the_agents_again_until_they_succeed_and_only_then_is_the_lock_free() {
    let (mut world, leader, other, victim) = with_holder(usual);
    world.send(other, 1, 2, lock(false));
    world.isolate(victim);
    world.within(3000, |world| !world.jobs_of(leader).is_empty());
    assert!(world.jobs_of(other).is_empty() && world.jobs_of(victim).is_empty());
    assert_eq!(world.jobs_of(leader)[0].node, format!("n{victim}"));
    world.run(60_000);
    assert_eq!(world.jobs_of(leader).len(), 1, "one job at a time");
    world.end_job(leader, false);
    let again = world.within(5000, |world| !world.jobs_of(leader).is_empty());
    assert!((3000..3200).contains(&again), "{again} ms instead of override_time");
    // The devices answer now. That does not mean that the node is off.
    world.end_job(leader, true);
    world.within(1100, |world| !world.jobs_of(leader).is_empty());
    assert!(!world.answered(other, 2));
    world.end_job(leader, true);
    let granted = world.within(1000, |world| world.answered(other, 2));
    assert!(granted <= 100, "{granted} ms from the agent's success to the grant");
}

#[test]
fn a_new_leader_runs_pending_jobs_and_a_result_of_the_former_one_counts_as_well() {
    let (mut world, leader, other, victim) = with_holder(usual);
    world.isolate(victim);
    world.within(3000, |world| !world.jobs_of(leader).is_empty());
    world.isolate(leader);
    world.run(3000);
    // Two of three votes are needed, so the other node alone starts nothing.
    assert!(world.jobs_of(other).is_empty());
    world.mend();
    world.isolate(victim);
    world.end_job(leader, true);
    world.within(3000, |world| world.engine(other).state().members[&NodeId(victim)].is_fenced());
}

#[test]
fn a_boot_that_was_fenced_ends_when_it_hears_of_it() {
    let (mut world, leader, other, victim) = with_holder(usual);
    world.isolate(victim);
    world.within(3000, |world| !world.jobs_of(leader).is_empty());
    // The agent reports success although the host still runs.
    world.end_job(leader, true);
    world.run(1000);
    world.mend();
    world.within(3000, |world| world.hosts[&victim].exit.is_some());
    assert!(world.hosts[&victim].exit.as_ref().unwrap().contains("has been fenced"));
    assert!(world.hosts[&other].exit.is_none());
    assert!(!world.engine(other).state().members[&NodeId(victim)].is_present());
}

#[test]
fn a_node_that_comes_back_between_two_attempts_is_a_member_again() {
    let (mut world, leader, _, victim) = with_holder(usual);
    world.isolate(victim);
    world.within(3000, |world| !world.jobs_of(leader).is_empty());
    world.mend();
    world.run(2000);
    assert!(
        !world.engine(leader).state().members[&NodeId(victim)].is_present(),
        "agents may be switching it off just now"
    );
    world.end_job(leader, false);
    world.within(2000, |world| world.engine(leader).state().members[&NodeId(victim)].is_present());
    let end = world.engine(leader).state().fencing.history().next_back().unwrap().end.clone();
    assert_eq!(end, Some(FenceEnd::Void));
    world.run(10_000);
    assert!(world.jobs_of(leader).is_empty());
}

#[test]
fn a_node_that_never_came_is_fenced_after_the_join_delay_unless_the_start_is_clean() {
    let mut world = cluster(2, usual);
    let fencing = |world: &World| (1..=2).any(|node| !world.jobs_of(node).is_empty());
    assert!(!fencing(&world));
    let delay = world.within(10_000, fencing);
    assert!((3000..7000).contains(&delay), "{delay} ms");
    let mut world = cluster(2, |conf| conf.fence_daemon.clean_start = true);
    world.run(20_000);
    assert!(!fencing(&world));
    let mut world = cluster(2, |conf| conf.fence_daemon.post_join_delay = None);
    world.run(20_000);
    assert!(!fencing(&world));
}

#[test]
fn an_acknowledgement_is_advised_only_if_nothing_else_will_end_the_fencing() {
    let advice = |change: fn(&mut Conf)| {
        let (mut world, leader, other, victim) = with_holder(change);
        world.isolate(victim);
        world.within(30_000, |world| world.engine(leader).state().fencing.pending(NodeId(victim)).is_some());
        world.run(1500);
        [leader, other].map(|node| {
            let note = world.status(node).notes.remove(0);
            assert!(note.what.starts_with(&format!("n{victim} has died or is cut off")), "{note:?}");
            note.command.is_some()
        })
    };
    assert_eq!(advice(watchdog), [false; 2]);
    assert_eq!(advice(|_| ()), [false; 2], "the agents run");
    assert_eq!(advice(|conf| conf.nodes.iter_mut().for_each(|node| node.methods.clear())), [true; 2]);
}

#[test]
fn an_acknowledgement_is_refused_while_any_member_hears_the_node() {
    let (mut world, leader, other, victim) =
        with_holder(|conf| conf.nodes.iter_mut().for_each(|node| node.methods.clear()));
    world.isolate(victim);
    world.within(3000, |world| world.engine(leader).state().fencing.pending(NodeId(victim)).is_some());
    let ack = |world: &World| {
        let operation = world.engine(leader).state().fencing.pending(NodeId(victim)).unwrap();
        let (operation, incarnation) = (operation.number.0, operation.incarnation.0);
        Request::FenceAck { node: format!("n{victim}"), operation, incarnation, newest: false }
    };
    let request = ack(&world);
    world.mend();
    world.cut(leader, victim);
    world.run(700);
    let refusal = world.call(leader, request).unwrap_err().message;
    assert_eq!(refusal, format!("n{victim} is not off: n{other} still hears it"));
    world.isolate(victim);
    world.within(3000, |world| world.engine(leader).state().fencing.pending(NodeId(victim)).is_some());
    world.run(1500);
    let request = ack(&world);
    assert!(matches!(world.call(leader, request), Ok(Value::Fenced { .. })));
    let Ok(Value::Status(status)) = world.call(leader, Request::Status) else { panic!() };
    let member = status.members.iter().find(|member| member.id == victim).unwrap();
    assert_eq!((member.state, status.notes), (MemberState::Fenced, vec![]));
}

#[test]
fn a_host_is_armed_before_it_is_granted_anything_and_disarmed_when_it_holds_nothing() {
    let mut world = cluster(3, watchdog);
    let (_, other, node) = world.roles();
    world.run(20_000);
    assert!(world.hosts.values().all(|host| host.orders.is_empty()), "nobody holds anything");
    world.call(node, lock(true)).unwrap();
    assert!(matches!(world.hosts[&node].orders[0].1, Watchdog::Arm { .. }));
    assert!(world.engine(other).state().members[&NodeId(node)].armed);
    world.run(20_000);
    let unlock = Request::Unlock { resource: "disk".into(), sticky: true, session: None, value: None };
    world.call(node, unlock).unwrap();
    let disarmed = |world: &World| world.hosts[&node].orders.last().unwrap().1 == Watchdog::Disarm;
    let after = world.within(12_000, disarmed);
    assert!((9900..10_500).contains(&after), "{after} ms");
    assert!(!world.engine(other).state().members[&NodeId(node)].armed);
    world.call(node, lock(true)).unwrap();
    assert!(matches!(world.hosts[&node].orders.last().unwrap().1, Watchdog::Arm { .. } | Watchdog::Feed { .. }));
}

#[test]
fn what_an_armed_node_held_is_free_after_its_reset_and_within_the_bound() {
    for victim_leads in [false, true] {
        let mut world = cluster(3, watchdog);
        let (leader, other, follower) = world.roles();
        let victim = if victim_leads { leader } else { follower };
        let bound = Bound::of(&conf(watchdog)).unwrap();
        world.call(victim, lock(true)).unwrap();
        world.send(other, 1, 2, lock(false));
        world.run(3000);
        let begin = world.now;
        world.isolate(victim);
        world.within(20_000, |world| world.answered(other, 2));
        let reset = fed_until(&world, victim) + 5000;
        assert!(fed_until(&world, victim) <= begin + 1000, "fed after its lease");
        assert!(reset + ms(bound.decide) <= world.now, "granted before the reset: {} {reset}", world.now);
        let most = if victim_leads { ms(bound.after_election()) + 2500 } else { ms(bound.after_lease()) + 100 };
        assert!(world.now <= begin + most, "{} ms", world.now - begin);
        let announced = world.hosts[&victim].reset.clone().unwrap();
        assert!(announced.why.starts_with("no lease: "), "{announced:?}");
        let history = world.engine(other).state().fencing.history().next_back().unwrap().end.clone();
        assert_eq!(history, Some(FenceEnd::Watchdog));
    }
}

#[test]
fn when_a_switch_is_back_nobody_is_fenced_for_being_the_last_to_be_heard() {
    let (mut world, _, _, victim) = with_holder(usual);
    (1..=3).for_each(|node| world.isolate(node));
    world.run(40_000);
    world.mend();
    world.isolate(victim);
    world.run(55_000);
    assert!(world.jobs.is_empty());
    // A node that does not come back is fenced in the end.
    world.within(10_000, |world| !world.jobs.is_empty());
}

#[test]
fn a_daemon_that_was_told_to_end_has_the_time_to_be_started_again() {
    let (mut world, _, _, node) = with_holder(usual);
    world.step(node, Event::Stop);
    world.run(200);
    assert!(!world.engine(node).is_ending(), "the others know");
    world.isolate(node);
    world.run(25_000);
    assert!(world.jobs.is_empty());
    world.within(10_000, |world| !world.jobs.is_empty());
}

#[test]
fn a_fence_device_gives_an_announced_restart_the_grace_of_the_watchdog() {
    let (mut world, _, _, node) = with_holder(|conf| {
        watchdog_and_method(conf);
        conf.watchdog.as_mut().unwrap().quorum_grace = Duration::from_secs(25);
    });
    world.run(1000);
    world.step(node, Event::Stop);
    world.run(200);
    world.isolate(node);
    world.run(24_000);
    assert!(world.jobs.is_empty());
    world.within(5000, |world| !world.jobs.is_empty());
}

#[test]
fn a_host_that_went_down_is_not_shot_while_it_boots_unless_somebody_waits_for_its_lock() {
    let any_job = |world: &World| !world.jobs.is_empty();
    for waits in [true, false] {
        let (mut world, _, other, node) = with_holder(|conf| conf.fence_daemon.boot_delay = Duration::from_secs(60));
        shut_down(&mut world, node);
        // Wait longer than a restart of the daemon may take.
        world.run(40_000);
        assert!(!any_job(&world));
        let Ok(Value::Status(status)) = world.call(other, Request::Status) else { panic!() };
        assert!(status.notes[0].what.contains("expected to boot"), "{:?}", status.notes);
        assert_eq!(status.notes[0].command, None, "a fencing would cut the boot short");
        let most = if waits {
            world.send(other, 1, 3, lock(false));
            1000
        } else {
            25_000
        };
        let after = world.within(most, any_job);
        assert!(waits || after > 19_000, "{after} ms more");
    }
}

#[test]
fn the_watchdog_of_a_host_that_went_down_frees_its_locks_and_no_agent_is_asked() {
    let (mut world, _, other, node) = with_holder(watchdog_and_method);
    world.run(1000);
    shut_down(&mut world, node);
    let bound = Bound::of(&conf(watchdog)).unwrap();
    let after = world.within(60_000, |world| world.engine(other).state().members[&NodeId(node)].is_fenced());
    assert!(after + 1000 >= ms(bound.after_lease()), "{after} ms");
    assert!(world.jobs.is_empty());
    world.call(other, lock(false)).unwrap();
}

#[test]
fn a_leader_says_that_it_is_started_again_before_it_hands_over() {
    let mut world = cluster(3, usual);
    let (leader, _, _) = world.roles();
    world.call(leader, lock(true)).unwrap();
    for node in 1..=3 {
        world.slow.insert(node, 150);
    }
    world.step(leader, Event::Stop);
    world.run(500);
    world.isolate(leader);
    world.run(10_000);
    assert!(world.jobs.is_empty());
}

#[test]
fn who_is_left_of_a_pair_waits_as_long_as_its_own_watchdog_allows() {
    for (grace, soon) in [(0, true), (20, false)] {
        let pair = |conf: &mut Conf| {
            conf.two_node = true;
            conf.nodes.truncate(2);
            watchdog_and_method(conf);
            conf.watchdog.as_mut().unwrap().quorum_grace = Duration::from_secs(grace);
        };
        let mut world = cluster(2, pair);
        world.call(1, lock(true)).unwrap();
        world.within(3000, |world| world.engine(1).state().members[&NodeId(1)].armed);
        world.step(2, Event::Stop);
        world.run(300);
        world.isolate(2);
        let waited = world.within(10_000, |world| !world.jobs_of(1).is_empty());
        assert_eq!(waited < 2000, soon, "{waited} ms with a grace of {grace} s");
    }
}

#[test]
fn who_leaves_is_not_reset_afterwards() {
    let (mut world, _, _, node) = with_holder(watchdog);
    let force = Request::Leave { remove: false, force: true };
    world.call(node, force).unwrap();
    assert_eq!(world.hosts[&node].orders.last().unwrap().1, Watchdog::Disarm);
    // A call after the node has left does not arm the watchdog again.
    world.send(node, 1, 3, lock(true));
    world.run(1000);
    assert_eq!(world.hosts[&node].orders.last().unwrap().1, Watchdog::Disarm);
}

#[test]
fn a_host_that_holds_something_is_guarded_as_soon_as_there_is_a_watchdog() {
    let (mut world, _, _, node) = with_holder(usual);
    let text = world.engine(node).state().configured.current().unwrap().text.clone();
    let text = text
        .replace("config_version=\"1\"", "config_version=\"2\"")
        .replace("<clusternodes>", "<watchdog device=\"/dev/watchdog\"/><clusternodes>");
    world.send(node, 1, 2, Request::ConfUpdate { text });
    world.within(5000, |world| !world.hosts[&node].orders.is_empty());
    assert!(matches!(world.hosts[&node].orders[0].1, Watchdog::Arm { .. }));
}

#[test]
fn an_answer_that_was_long_under_way_prolongs_nothing() {
    let (mut world, _, _, node) = with_holder(watchdog);
    world.slow.insert(node, 400);
    world.run(5000);
    // The lease counts from when the ping was sent, and the answer took 400 ms to arrive.
    assert!(fed_until(&world, node) <= world.now + 1000 - 400, "{} {}", fed_until(&world, node), world.now);
    assert!(fed_until(&world, node) > world.now);
}

#[test]
fn a_lease_that_is_back_in_time_takes_back_the_announced_reset() {
    let (mut world, leader, other, node) = with_holder(watchdog);
    for one in [leader, other, node] {
        world.isolate(one);
    }
    world.within(3000, |world| world.hosts[&node].reset.is_some());
    world.mend();
    world.within(4000, |world| world.hosts[&node].reset.is_none());
    assert!(world.engine(node).state().members[&NodeId(node)].armed);
}

#[test]
fn a_node_is_switched_off_for_a_test_by_a_majority_and_on_record_first() {
    let mut world = cluster(3, usual);
    let (leader, other, victim) = world.roles();
    let test = || Request::FenceTest { node: format!("n{victim}"), really: true };
    world.isolate(other);
    world.run(3000);
    let refusal = world.call(other, test()).unwrap_err();
    assert!(refusal.message.contains("not quorate") && world.jobs_of(other).is_empty(), "{refusal:?}");
    world.mend();
    world.run(3000);
    world.send(other, 1, 2, test());
    world.within(1000, |world| !world.jobs_of(other).is_empty());
    let record = world.engine(leader).state().audit.after(0).last().unwrap().clone();
    assert_eq!((record.kind.as_str(), record.subject), ("fence-test", format!("n{victim}")));
    // The caller has gone, but the result is still recorded.
    world.step(other, Event::Closed { connection: 1 });
    world.end_job(other, true);
    world.within(1000, |world| world.engine(leader).state().fencing.tested(NodeId(victim)).is_some());
    // A node that holds something is not switched off for a test.
    world.call(victim, lock(true)).unwrap();
    let refusal = world.call(other, test()).unwrap_err();
    assert!(refusal.message.contains("the node holds locks") && world.jobs_of(other).is_empty(), "{refusal:?}");
}

#[test]
fn the_lead_moves_before_a_host_is_fenced_that_another_member_hears() {
    let (mut world, leader, other, victim) = with_holder(usual);
    world.cut(leader, victim);
    let took = world.within(3000, |world| world.engine(other).leads());
    assert!((900..1500).contains(&took), "{took} ms");
    world.run(5000);
    assert!(world.engine(other).leads() && world.jobs.is_empty());
    world.call(victim, Request::Status).unwrap();
    let Ok(Value::Status(status)) = world.call(other, Request::Status) else { panic!() };
    assert!(status.members.iter().all(|member| member.state == MemberState::Member));
    let notes: Vec<&str> = status.notes.iter().map(|note| note.what.as_str()).collect();
    assert!(matches!(notes[..], [what] if what.contains("do not hear each other")), "{notes:?}");
}

#[test]
fn whom_only_a_leaving_member_hears_is_not_fenced_while_that_is_there() {
    let mut world = cluster(3, |_| {});
    let (leader, other, victim) = world.roles();
    // Both nodes hold a lock. So whichever leads next would want to fence the other.
    for node in [leader, victim] {
        world.call(node, lock_of(&format!("of-{node}"), None, true)).unwrap();
    }
    world.cut(leader, victim);
    world.within(3000, |world| world.engine(other).leads());
    world.call(other, Request::Leave { remove: false, force: false }).unwrap();
    world.within(3000, |world| !world.engine(other).leads());
    world.run(3000);
    assert!(world.jobs.is_empty());
}
