//! Tests of calls that arrive before a host may hold locks or keys.

use cluster_conf::job::Action;
use cluster_conf::{Conf, Device};
use cluster_engine::engine::Watchdog;
use nines_proto::ctl::{ErrorKind, Request, Value};

use crate::cluster::{Cluster, lock, lock_of};
use crate::watchdog;

/// Every host has a watchdog, and a port on a storage switch.
fn unfencing(conf: &mut Conf) {
    watchdog(conf);
    ports(conf);
}

fn ports(conf: &mut Conf) {
    let port = Device { name: "port".into(), agent: "fence_port".into(), attributes: vec![] };
    conf.nodes.iter_mut().for_each(|node| node.unfence = vec![port.clone()]);
}

fn waits(wait_ms: u64) -> Request {
    lock_of("disk", Some(wait_ms), true)
}

fn notes(cluster: &mut Cluster, node: u64) -> Vec<(String, Option<String>)> {
    let Ok(Value::Status(status)) = cluster.call(node, 99, Request::Status) else { panic!() };
    status.notes.into_iter().map(|note| (note.what, note.command)).collect()
}

#[test]
fn a_host_unfences_itself_when_it_has_joined_and_is_granted_nothing_before_that() {
    let mut cluster = Cluster::new(3, unfencing);
    let (_, other, node) = cluster.roles();
    let job = cluster.hosts[&node].jobs[0].clone();
    assert!(matches!(job.action, Action::Unfence(_)) && job.node == format!("n{node}"), "{job:?}");
    cluster.ask(node, 1, lock(true));
    let refusal = cluster.call(node, 2, waits(0)).unwrap_err();
    assert_eq!(
        (refusal.kind, refusal.message.as_str()),
        (ErrorKind::Busy, "disk: this host is not unfenced: its agents run")
    );
    cluster.pass(30_000);
    assert_eq!(cluster.hosts[&node].jobs.len(), 1, "one job at a time");
    assert!(notes(&mut cluster, node).is_empty());
    cluster.end_job(node, false);
    let (what, command) = notes(&mut cluster, node).remove(0);
    assert_eq!(what, "this host is not unfenced, so nothing is granted to it: said so");
    assert_eq!(command, Some(format!("on another member: cluster-fence unfence n{node}")));
    let again = cluster.until(5000, |cluster| !cluster.hosts[&node].jobs.is_empty());
    assert!((2900..3200).contains(&again), "{again} ms instead of override_time");
    assert!(!cluster.answered(node, 1) && cluster.hosts[&node].orders.is_empty(), "armed for nothing");
    cluster.end_job(node, true);
    cluster.until(1000, |cluster| cluster.answered(node, 1));
    assert!(matches!(cluster.hosts[&node].orders[0].1, Watchdog::Arm { .. }));
    assert!(notes(&mut cluster, node).is_empty());
    let log: Vec<_> = cluster.engine(other).state().audit.after(0).map(|record| record.kind.clone()).collect();
    assert!(log.contains(&"unfenced".to_owned()), "{log:?}");
    cluster.pass(30_000);
    assert!(cluster.hosts[&node].jobs.is_empty());
}

#[test]
fn a_host_that_another_one_unfences_is_granted_locks_as_well() {
    let mut cluster = Cluster::new(3, unfencing);
    let (_, other, node) = cluster.roles();
    cluster.end_job(other, true);
    cluster.end_job(node, false);
    cluster.ask(node, 1, lock(true));
    cluster.ask(other, 2, Request::Unfence { node: format!("n{node}") });
    cluster.until(1000, |cluster| !cluster.hosts[&other].jobs.is_empty());
    cluster.end_job(other, true);
    cluster.until(1000, |cluster| cluster.answered(node, 1) && cluster.answered(other, 2));
    cluster.pass(10_000);
    assert!(cluster.hosts[&node].jobs.is_empty(), "it has its access already");
}

#[test]
fn a_host_whose_fencing_came_to_nothing_asks_for_its_access_again() {
    let mut cluster = Cluster::new(3, ports);
    let (leader, other, node) = cluster.roles();
    for host in [leader, other, node] {
        cluster.end_job(host, true);
    }
    cluster.call(node, 1, lock(true)).unwrap();
    cluster.isolate(node);
    cluster.until(3000, |cluster| !cluster.hosts[&leader].jobs.is_empty());
    // The agent may have closed the port, but the host still runs.
    cluster.end_job(leader, false);
    cluster.mend();
    cluster.until(5000, |cluster| !cluster.hosts[&node].jobs.is_empty());
    assert!(matches!(cluster.hosts[&node].jobs[0].action, Action::Unfence(_)));
    let other_disk = lock_of("other", Some(0), true);
    let refusal = cluster.call(node, 2, other_disk.clone()).unwrap_err();
    assert_eq!(refusal.message, "other: this host is not unfenced: its agents run");
    cluster.end_job(node, true);
    cluster.call(node, 3, other_disk).unwrap();
}

#[test]
fn who_waits_for_a_host_to_be_unfenced_waits_no_longer_than_it_said() {
    let mut cluster = Cluster::new(3, unfencing);
    let (_, _, node) = cluster.roles();
    cluster.ask(node, 1, waits(2000));
    let waited = cluster.until(3000, |cluster| cluster.answered(node, 1));
    assert!((1900..2300).contains(&waited), "{waited} ms");
    cluster.ask(node, 2, waits(60_000));
    let cancelled = cluster.call(node, 3, Request::Cancel { call: 2 });
    assert!(matches!(cancelled, Ok(Value::Done {})), "{cancelled:?}");
    assert!(cluster.answered(node, 2));
}

#[test]
fn who_waits_for_a_lease_waits_no_longer_than_it_said() {
    let mut cluster = Cluster::new(3, watchdog);
    let (_, _, node) = cluster.roles();
    cluster.isolate(node);
    cluster.pass(3000);
    cluster.ask(node, 1, waits(2000));
    let waited = cluster.until(3000, |cluster| cluster.answered(node, 1));
    assert!((1900..2300).contains(&waited), "{waited} ms");
}

#[test]
fn a_host_that_says_quorate_grants_its_first_lock() {
    // The host's start time decides whether a ping is answered between its join and its first call.
    let has_waited = |later: &u64| {
        let mut cluster = Cluster::new(2, watchdog);
        cluster.slow.extend([1, 2, 3].map(|node| (node, 10)));
        cluster.pass(*later);
        cluster.start(3);
        let is_quorate = (0..500).any(|_| {
            cluster.pass(10);
            matches!(cluster.call(3, 99, Request::Status), Ok(Value::Status(status)) if status.quorate)
        });
        assert!(is_quorate);
        let asked = cluster.now;
        cluster.call(3, 1, waits(0)).unwrap();
        cluster.hosts[&3].orders[0].0 > asked
    };
    assert!((0..300).step_by(30).filter(has_waited).count() > 0, "each had its lease already");
}
