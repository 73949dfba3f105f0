//! Tests when a node is fenced and by which node, and how long leases last. The engines run as in the daemon, on a
//! clock that the test controls.

mod cluster;
mod early;

use std::time::Duration;

use cluster::{Cluster, lock, lock_of, method};
use cluster_conf::{Bound, Conf, NodeId, Watchdog as WatchdogConf};
use cluster_engine::engine::{Event, Watchdog};
use cluster_engine::ms;
use nines_proto::ctl::{FenceEnd, MemberState, Request, Value};

fn usual(_: &mut Conf) {}

/// Each host has a watchdog, and no fence method.
fn watchdog(conf: &mut Conf) {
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
fn with_holder(change: impl Fn(&mut Conf)) -> (Cluster, u64, u64, u64) {
    let mut cluster = Cluster::new(3, change);
    let (leader, other, holder) = cluster.roles();
    cluster.call(holder, 1, lock(true)).unwrap();
    (cluster, leader, other, holder)
}

#[test]
fn the_leader_runs_the_agents_again_until_they_succeed_and_only_then_is_the_lock_free() {
    let (mut cluster, leader, other, victim) = with_holder(usual);
    cluster.ask(other, 2, lock(false));
    cluster.isolate(victim);
    cluster.until(3000, |cluster| !cluster.hosts[&leader].jobs.is_empty());
    assert!(cluster.hosts[&other].jobs.is_empty() && cluster.hosts[&victim].jobs.is_empty());
    assert_eq!(cluster.hosts[&leader].jobs[0].node, format!("n{victim}"));
    cluster.pass(60_000);
    assert_eq!(cluster.hosts[&leader].jobs.len(), 1, "one job at a time");
    cluster.end_job(leader, false);
    let again = cluster.until(5000, |cluster| !cluster.hosts[&leader].jobs.is_empty());
    assert!((3000..3200).contains(&again), "{again} ms instead of override_time");
    // The devices answer now. That does not mean that the node is off.
    cluster.end_job(leader, true);
    cluster.until(1100, |cluster| !cluster.hosts[&leader].jobs.is_empty());
    assert!(!cluster.answered(other, 2));
    cluster.end_job(leader, true);
    let granted = cluster.until(1000, |cluster| cluster.answered(other, 2));
    assert!(granted <= 100, "{granted} ms from the agent's success to the grant");
}

#[test]
fn a_new_leader_runs_pending_jobs_and_a_result_of_the_former_one_counts_as_well() {
    let (mut cluster, leader, other, victim) = with_holder(usual);
    cluster.isolate(victim);
    cluster.until(3000, |cluster| !cluster.hosts[&leader].jobs.is_empty());
    cluster.isolate(leader);
    cluster.pass(3000);
    // Two of three votes are needed, so the other node alone starts nothing.
    assert!(cluster.hosts[&other].jobs.is_empty());
    cluster.mend();
    cluster.isolate(victim);
    cluster.end_job(leader, true);
    cluster.until(3000, |cluster| cluster.engine(other).state().members[&NodeId(victim)].is_fenced());
}

#[test]
fn a_boot_that_was_fenced_ends_when_it_hears_of_it() {
    let (mut cluster, leader, other, victim) = with_holder(usual);
    cluster.isolate(victim);
    cluster.until(3000, |cluster| !cluster.hosts[&leader].jobs.is_empty());
    // The agent reports success although the host still runs.
    cluster.end_job(leader, true);
    cluster.pass(1000);
    cluster.mend();
    cluster.until(3000, |cluster| cluster.hosts[&victim].exit.is_some());
    assert!(cluster.hosts[&victim].exit.as_ref().unwrap().contains("has been fenced"));
    assert!(cluster.hosts[&other].exit.is_none());
    assert!(!cluster.engine(other).state().members[&NodeId(victim)].is_present());
}

#[test]
fn a_node_that_comes_back_between_two_attempts_is_a_member_again() {
    let (mut cluster, leader, _, victim) = with_holder(usual);
    cluster.isolate(victim);
    cluster.until(3000, |cluster| !cluster.hosts[&leader].jobs.is_empty());
    cluster.mend();
    cluster.pass(2000);
    assert!(
        !cluster.engine(leader).state().members[&NodeId(victim)].is_present(),
        "agents may be switching it off just now"
    );
    cluster.end_job(leader, false);
    cluster.until(2000, |cluster| cluster.engine(leader).state().members[&NodeId(victim)].is_present());
    let end = cluster.engine(leader).state().fencing.history().next_back().unwrap().end.clone();
    assert_eq!(end, Some(FenceEnd::Void));
    cluster.pass(10_000);
    assert!(cluster.hosts[&leader].jobs.is_empty());
}

#[test]
fn a_node_that_never_came_is_fenced_after_the_join_delay_unless_the_start_is_clean() {
    let mut cluster = Cluster::new(2, usual);
    let fencing = |cluster: &Cluster| (1..=2).any(|node| !cluster.hosts[&node].jobs.is_empty());
    assert!(!fencing(&cluster));
    let delay = cluster.until(10_000, fencing);
    assert!((3000..7000).contains(&delay), "{delay} ms");
    let mut cluster = Cluster::new(2, |conf| conf.fence_daemon.clean_start = true);
    cluster.pass(20_000);
    assert!(!fencing(&cluster));
    let mut cluster = Cluster::new(2, |conf| conf.fence_daemon.post_join_delay = None);
    cluster.pass(20_000);
    assert!(!fencing(&cluster));
}

#[test]
fn an_acknowledgement_is_refused_while_any_member_hears_the_node() {
    let (mut cluster, leader, other, victim) =
        with_holder(|conf| conf.nodes.iter_mut().for_each(|node| node.methods.clear()));
    cluster.isolate(victim);
    cluster.until(3000, |cluster| cluster.engine(leader).state().fencing.pending(NodeId(victim)).is_some());
    let ack = |cluster: &Cluster| {
        let operation = cluster.engine(leader).state().fencing.pending(NodeId(victim)).unwrap();
        let (operation, incarnation) = (operation.number.0, operation.incarnation.0);
        Request::FenceAck { node: format!("n{victim}"), operation, incarnation, newest: false }
    };
    let request = ack(&cluster);
    cluster.mend();
    cluster.cut(leader, victim);
    cluster.pass(700);
    let refusal = cluster.call(leader, 2, request).unwrap_err().message;
    assert_eq!(refusal, format!("n{victim}: n{other} hears it: it is not off"));
    cluster.isolate(victim);
    cluster.until(3000, |cluster| cluster.engine(leader).state().fencing.pending(NodeId(victim)).is_some());
    cluster.pass(1500);
    let request = ack(&cluster);
    assert!(matches!(cluster.call(leader, 3, request), Ok(Value::Fenced { .. })));
    let Ok(Value::Status(status)) = cluster.call(leader, 4, Request::Status) else { panic!() };
    let member = status.members.iter().find(|member| member.id == victim).unwrap();
    assert_eq!((member.state, status.notes), (MemberState::Fenced, vec![]));
}

#[test]
fn a_host_is_armed_before_it_is_granted_anything_and_disarmed_when_it_holds_nothing() {
    let mut cluster = Cluster::new(3, watchdog);
    let (_, other, node) = cluster.roles();
    cluster.pass(20_000);
    assert!(cluster.hosts.values().all(|host| host.orders.is_empty()), "nobody holds anything");
    cluster.call(node, 1, lock(true)).unwrap();
    assert!(matches!(cluster.hosts[&node].orders[0].1, Watchdog::Arm { .. }));
    assert!(cluster.engine(other).state().members[&NodeId(node)].armed);
    cluster.pass(20_000);
    let unlock = Request::Unlock { resource: "disk".into(), sticky: true, session: None, value: None };
    cluster.call(node, 2, unlock).unwrap();
    let disarmed = |cluster: &Cluster| cluster.hosts[&node].orders.last().unwrap().1 == Watchdog::Disarm;
    let after = cluster.until(12_000, disarmed);
    assert!((9900..10_500).contains(&after), "{after} ms");
    assert!(!cluster.engine(other).state().members[&NodeId(node)].armed);
    cluster.call(node, 3, lock(true)).unwrap();
    assert!(matches!(cluster.hosts[&node].orders.last().unwrap().1, Watchdog::Arm { .. } | Watchdog::Feed { .. }));
}

#[test]
fn what_an_armed_node_held_is_free_after_its_reset_and_within_the_bound() {
    for victim_leads in [false, true] {
        let mut cluster = Cluster::new(3, watchdog);
        let (leader, other, follower) = cluster.roles();
        let victim = if victim_leads { leader } else { follower };
        let bound = Bound::of(&cluster.conf).unwrap();
        cluster.call(victim, 1, lock(true)).unwrap();
        cluster.ask(other, 2, lock(false));
        cluster.pass(3000);
        let begin = cluster.now;
        cluster.isolate(victim);
        cluster.until(20_000, |cluster| cluster.answered(other, 2));
        let reset = cluster.fed_until(victim) + 5000;
        assert!(cluster.fed_until(victim) <= begin + 1000, "fed after its lease");
        assert!(reset + ms(bound.decide) <= cluster.now, "granted before the reset: {} {reset}", cluster.now);
        let most = if victim_leads { ms(bound.after_election()) + 2500 } else { ms(bound.after_lease()) + 100 };
        assert!(cluster.now <= begin + most, "{} ms", cluster.now - begin);
        let announced = cluster.hosts[&victim].reset.clone().unwrap();
        assert!(announced.why.starts_with("no lease: "), "{announced:?}");
        let history = cluster.engine(other).state().fencing.history().next_back().unwrap().end.clone();
        assert_eq!(history, Some(FenceEnd::Watchdog));
    }
}

#[test]
fn when_a_switch_is_back_nobody_is_fenced_for_being_the_last_to_be_heard() {
    let (mut cluster, _, _, victim) = with_holder(usual);
    (1..=3).for_each(|node| cluster.isolate(node));
    cluster.pass(40_000);
    cluster.mend();
    cluster.isolate(victim);
    cluster.pass(4000);
    assert!(cluster.hosts.values().all(|host| host.jobs.is_empty()));
    // A node that does not come back is fenced in the end.
    cluster.until(10_000, |cluster| cluster.hosts.values().any(|host| !host.jobs.is_empty()));
}

#[test]
fn a_daemon_that_was_told_to_end_has_the_time_to_be_started_again() {
    let (mut cluster, _, _, node) = with_holder(usual);
    cluster.step(node, Event::Stop);
    cluster.pass(200);
    assert!(!cluster.engine(node).is_ending(), "the others know");
    cluster.isolate(node);
    cluster.pass(25_000);
    assert!(cluster.hosts.values().all(|host| host.jobs.is_empty()));
    cluster.until(10_000, |cluster| cluster.hosts.values().any(|host| !host.jobs.is_empty()));
}

#[test]
fn a_host_that_went_down_is_not_shot_while_it_boots_unless_somebody_waits_for_its_lock() {
    let any_job = |cluster: &Cluster| cluster.hosts.values().any(|host| !host.jobs.is_empty());
    for waits in [true, false] {
        let (mut cluster, _, other, node) = with_holder(|conf| conf.fence_daemon.boot_delay = Duration::from_secs(60));
        cluster.shut_down(node);
        // Wait longer than a restart of the daemon may take.
        cluster.pass(40_000);
        assert!(!any_job(&cluster));
        let Ok(Value::Status(status)) = cluster.call(other, 2, Request::Status) else { panic!() };
        assert_eq!(status.notes[0].command, Some(format!("cluster-fence n{node}")));
        let most = if waits {
            cluster.ask(other, 3, lock(false));
            1000
        } else {
            25_000
        };
        let after = cluster.until(most, any_job);
        assert!(waits || after > 19_000, "{after} ms more");
    }
}

#[test]
fn the_watchdog_of_a_host_that_went_down_frees_its_locks_and_no_agent_is_asked() {
    let (mut cluster, _, other, node) = with_holder(watchdog_and_method);
    cluster.pass(1000);
    cluster.shut_down(node);
    let bound = Bound::of(&cluster.conf).unwrap();
    let after = cluster.until(60_000, |cluster| cluster.engine(other).state().members[&NodeId(node)].is_fenced());
    assert!(after + 1000 >= ms(bound.after_lease()), "{after} ms");
    assert!(cluster.hosts.values().all(|host| host.jobs.is_empty()));
    cluster.call(other, 2, lock(false)).unwrap();
}

#[test]
fn a_leader_says_that_it_is_started_again_before_it_hands_over() {
    let mut cluster = Cluster::new(3, usual);
    let (leader, _, _) = cluster.roles();
    cluster.call(leader, 1, lock(true)).unwrap();
    for node in 1..=3 {
        cluster.slow.insert(node, 150);
    }
    cluster.step(leader, Event::Stop);
    cluster.pass(500);
    cluster.isolate(leader);
    cluster.pass(10_000);
    assert!(cluster.hosts.values().all(|host| host.jobs.is_empty()));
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
        let mut cluster = Cluster::new(2, pair);
        cluster.call(1, 1, lock(true)).unwrap();
        cluster.until(3000, |cluster| cluster.engine(1).state().members[&NodeId(1)].armed);
        cluster.step(2, Event::Stop);
        cluster.pass(300);
        cluster.isolate(2);
        let waited = cluster.until(10_000, |cluster| !cluster.hosts[&1].jobs.is_empty());
        assert_eq!(waited < 2000, soon, "{waited} ms with a grace of {grace} s");
    }
}

#[test]
fn who_leaves_is_not_reset_afterwards() {
    let (mut cluster, _, _, node) = with_holder(watchdog);
    let force = Request::Leave { remove: false, force: true };
    cluster.call(node, 2, force).unwrap();
    assert_eq!(cluster.hosts[&node].orders.last().unwrap().1, Watchdog::Disarm);
    // A call after the node has left does not arm the watchdog again.
    cluster.ask(node, 3, lock(true));
    cluster.pass(1000);
    assert_eq!(cluster.hosts[&node].orders.last().unwrap().1, Watchdog::Disarm);
}

#[test]
fn a_host_that_holds_something_is_guarded_as_soon_as_there_is_a_watchdog() {
    let (mut cluster, _, _, node) = with_holder(usual);
    let text = cluster.engine(node).state().configured.current().unwrap().text.clone();
    let text = text
        .replace("config_version=\"1\"", "config_version=\"2\"")
        .replace("<clusternodes>", "<watchdog device=\"/dev/watchdog\"/><clusternodes>");
    cluster.ask(node, 2, Request::ConfUpdate { text });
    cluster.until(5000, |cluster| !cluster.hosts[&node].orders.is_empty());
    assert!(matches!(cluster.hosts[&node].orders[0].1, Watchdog::Arm { .. }));
}

#[test]
fn an_answer_that_was_long_under_way_prolongs_nothing() {
    let (mut cluster, _, _, node) = with_holder(watchdog);
    cluster.slow.insert(node, 400);
    cluster.pass(5000);
    // The lease counts from when the ping was sent, and the answer took 400 ms to arrive.
    assert!(cluster.fed_until(node) <= cluster.now + 1000 - 400, "{} {}", cluster.fed_until(node), cluster.now);
    assert!(cluster.fed_until(node) > cluster.now);
}

#[test]
fn a_lease_that_is_back_in_time_takes_back_the_announced_reset() {
    let (mut cluster, leader, other, node) = with_holder(watchdog);
    for one in [leader, other, node] {
        cluster.isolate(one);
    }
    cluster.until(3000, |cluster| cluster.hosts[&node].reset.is_some());
    cluster.mend();
    cluster.until(4000, |cluster| cluster.hosts[&node].reset.is_none());
    assert!(cluster.engine(node).state().members[&NodeId(node)].armed);
}

#[test]
fn a_node_is_switched_off_for_a_test_by_a_majority_and_on_record_first() {
    let mut cluster = Cluster::new(3, usual);
    let (leader, other, victim) = cluster.roles();
    let test = || Request::FenceTest { node: format!("n{victim}"), really: true };
    cluster.isolate(other);
    cluster.pass(3000);
    let refusal = cluster.call(other, 1, test()).unwrap_err();
    assert!(refusal.message.contains("not quorate") && cluster.hosts[&other].jobs.is_empty(), "{refusal:?}");
    cluster.mend();
    cluster.pass(3000);
    cluster.ask(other, 2, test());
    cluster.until(1000, |cluster| !cluster.hosts[&other].jobs.is_empty());
    let record = cluster.engine(leader).state().audit.after(0).last().unwrap().clone();
    assert_eq!((record.kind.as_str(), record.subject), ("fence-test", format!("n{victim}")));
    // The caller has gone, but the result is still recorded.
    cluster.step(other, Event::Closed { connection: 1 });
    cluster.end_job(other, true);
    cluster.until(1000, |cluster| cluster.engine(leader).state().fencing.tested(NodeId(victim)).is_some());
    // A node that holds something is not switched off for a test.
    cluster.call(victim, 3, lock(true)).unwrap();
    let refusal = cluster.call(other, 4, test()).unwrap_err();
    assert!(refusal.message.contains("it holds locks") && cluster.hosts[&other].jobs.is_empty(), "{refusal:?}");
}

#[test]
fn the_lead_moves_before_a_host_is_fenced_that_another_member_hears() {
    let (mut cluster, leader, other, victim) = with_holder(usual);
    cluster.cut(leader, victim);
    let took = cluster.until(3000, |cluster| cluster.engine(other).leads());
    assert!((900..1500).contains(&took), "{took} ms");
    cluster.pass(5000);
    assert!(cluster.engine(other).leads() && cluster.hosts.values().all(|host| host.jobs.is_empty()));
    cluster.call(victim, 2, Request::Status).unwrap();
    let Ok(Value::Status(status)) = cluster.call(other, 3, Request::Status) else { panic!() };
    assert!(status.members.iter().all(|member| member.state == MemberState::Member));
    let notes: Vec<&str> = status.notes.iter().map(|note| note.what.as_str()).collect();
    assert!(matches!(notes[..], [what] if what.contains("do not hear each other")), "{notes:?}");
}

#[test]
fn whom_only_a_leaving_member_hears_is_not_fenced_while_that_is_there() {
    let mut cluster = Cluster::new(3, |_| {});
    let (leader, other, victim) = cluster.roles();
    // Both nodes hold a lock. So whichever leads next would want to fence the other.
    for node in [leader, victim] {
        cluster.call(node, 1, lock_of(&format!("of-{node}"), None, true)).unwrap();
    }
    cluster.cut(leader, victim);
    cluster.until(3000, |cluster| cluster.engine(other).leads());
    cluster.call(other, 2, Request::Leave { remove: false, force: false }).unwrap();
    cluster.until(3000, |cluster| !cluster.engine(other).leads());
    cluster.pass(3000);
    assert!(cluster.hosts.values().all(|host| host.jobs.is_empty()));
}
