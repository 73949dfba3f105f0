//! Runs the command against a socket that gives fixed answers and records the requests.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixListener;
use std::process::{Command, Output, Stdio};
use std::sync::{Arc, Mutex};
use std::thread;

use nines_proto::ctl::{
    Answer, Call, ErrorKind, Failure, FenceOperation, FenceTested, Fences, Outcome, Request, Status, Value,
};
use tempfile::TempDir;

struct Daemon {
    directory: TempDir,
    asked: Arc<Mutex<Vec<Request>>>,
}

impl Daemon {
    fn new(pending: Vec<FenceOperation>, outcome: Outcome) -> Self {
        Self::with(status(3), pending, outcome)
    }

    /// Answers `Status` with this status, `Fences` with these operations, and every change with `outcome`.
    fn with(status: Status, pending: Vec<FenceOperation>, outcome: Outcome) -> Self {
        let directory = TempDir::new().unwrap();
        let listener = UnixListener::bind(directory.path().join("sock")).unwrap();
        let asked = Arc::new(Mutex::new(Vec::new()));
        let heard = asked.clone();
        thread::spawn(move || {
            for stream in listener.incoming() {
                let mut stream = stream.unwrap();
                let heard = heard.clone();
                let fences = Fences { pending: pending.clone(), ..Fences::default() };
                let status = Box::new(status.clone());
                let outcome = outcome.clone();
                thread::spawn(move || {
                    for line in BufReader::new(stream.try_clone().unwrap()).lines() {
                        let call: Call = serde_json::from_str(&line.unwrap()).unwrap();
                        heard.lock().unwrap().push(call.request.clone());
                        let outcome = match call.request {
                            Request::Fences => Ok(Value::Fences(fences.clone())).into(),
                            Request::Status => Ok(Value::Status(status.clone())).into(),
                            Request::Locks => Ok(Value::Locks(vec![])).into(),
                            Request::Keys { .. } => Ok(Value::Keys { revision: 1, entries: vec![] }).into(),
                            _ => outcome.clone(),
                        };
                        let mut line = serde_json::to_vec(&Answer { id: call.id, outcome }).unwrap();
                        line.push(b'\n');
                        stream.write_all(&line).unwrap();
                    }
                });
            }
        });
        Self { directory, asked }
    }

    fn run(&self, words: &[&str]) -> Output {
        let mut command = Command::new(env!("CARGO_BIN_EXE_cluster-fence"));
        command.arg("--socket").arg(self.directory.path().join("sock")).args(words).stdin(Stdio::null());
        command.output().unwrap()
    }

    /// The requests except those that only read.
    fn asked(&self) -> Vec<Request> {
        let asked = self.asked.lock().unwrap();
        asked
            .iter()
            .filter(|request| {
                !matches!(request, Request::Fences | Request::Status | Request::Locks | Request::Keys { .. })
            })
            .cloned()
            .collect()
    }
}

/// The status on xen1 of three voters, of which the first `here` are heard.
fn status(here: u32) -> Status {
    let member = |id: u32| {
        serde_json::json!({
            "id": id, "name": format!("xen{id}"), "address": "", "votes": 1, "incarnation": 4,
            "state": if id <= here { "member" } else { "lost" }, "links": [{"address": "", "up": id <= here}]
        })
    };
    let status = serde_json::json!({
        "version": 1, "cluster": "c", "config_version": 1, "node": "xen1", "quorate": here > 1, "votes": here,
        "votes_needed": 2, "votes_expected": 3, "term": 1, "applied": 1, "members": ([1, 2, 3].map(member))
    });
    serde_json::from_value(status).unwrap()
}

fn pending(node: &str, operation: u64, incarnation: u64) -> FenceOperation {
    FenceOperation {
        operation,
        node: node.into(),
        incarnation,
        who: "xen1".into(),
        why: "silent for 1.0 s".into(),
        asked: 1_795_368_001,
        attempts: 3,
        state: "agent fence_x exited 1".into(),
        ended: None,
        end: None,
    }
}

fn texts(output: &Output) -> (Option<i32>, String, String) {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.code(), text(&output.stdout), text(&output.stderr))
}

fn refusal(kind: ErrorKind, message: &str) -> Outcome {
    Outcome::Error(Failure { kind, message: message.into(), holders: Vec::new() })
}

#[test]
fn fencing_is_asked_for_and_waited_for() {
    let daemon = Daemon::new(vec![], Outcome::Ok(Value::Fenced { operation: 5 }));
    let (code, out, _) = texts(&daemon.run(&["--why", "smokes", "--", "list"]));
    assert_eq!((code, out.as_str()), (Some(0), "list\tfenced\t5\n"));
    assert_eq!(daemon.asked(), [Request::Fence { node: "list".into(), why: "smokes".into() }]);
    let (_, out, _) = texts(&daemon.run(&["--json", "xen1"]));
    assert_eq!(out, "{\"fenced\":{\"operation\":5}}\n");
}

#[test]
fn a_host_that_had_the_only_vote_must_not_boot_with_its_log() {
    let warns = |status: Status| {
        let daemon = Daemon::with(status, vec![], Outcome::Ok(Value::Done {}));
        let (_, _, error) = texts(&daemon.run(&["--ack", "xen2", "--i-am-the-newest", "--yes"]));
        error.contains("empty its /var/lib/cluster")
    };
    assert!(warns(Status { votes: 0, votes_needed: 1, votes_expected: 1, ..status(1) }));
    assert!(!warns(status(1)));
}

#[test]
fn a_refusal_exits_1_and_a_missing_permission_2() {
    for (kind, wanted) in [(ErrorKind::Inquorate, 1), (ErrorKind::Unknown, 1), (ErrorKind::Denied, 2)] {
        let daemon = Daemon::new(vec![], refusal(kind, "xen1: because"));
        for words in [&["xen1"][..], &["test", "xen1"], &["unfence", "xen1"]] {
            let (code, _, error) = texts(&daemon.run(words));
            assert_eq!((code, error.as_str()), (Some(wanted), "cluster-fence: xen1: because\n"), "{words:?}");
        }
    }
}

#[test]
fn an_acknowledgement_names_the_pending_fencing() {
    let daemon = Daemon::new(vec![pending("xen2", 17, 4), pending("xen3", 18, 2)], Outcome::Ok(Value::Done {}));
    let (code, _, error) = texts(&daemon.run(&["--ack", "xen2"]));
    assert_eq!((code, daemon.asked()), (Some(2), vec![]));
    assert!(error.contains("fencing 17 of run 4") && error.contains("add --yes"), "{error}");
    let (code, out, _) = texts(&daemon.run(&["--ack", "xen2", "--yes", "--operation", "17", "--incarnation", "4"]));
    assert_eq!((code, out.as_str()), (Some(0), "xen2\tacknowledged\t17\n"));
    let ack = Request::FenceAck { node: "xen2".into(), operation: 17, incarnation: 4, newest: false };
    assert_eq!(daemon.asked(), [ack]);
}

#[test]
fn an_acknowledgement_of_another_fencing_is_not_sent() {
    let daemon = Daemon::new(vec![pending("xen2", 17, 4)], Outcome::Ok(Value::Done {}));
    for (words, wanted) in [
        (&["--operation", "16"][..], "the cluster waits for fencing 17 of run 4"),
        (&["--incarnation", "3"], "the cluster waits for fencing 17 of run 4"),
    ] {
        let (code, _, error) = texts(&daemon.run(&[&["--ack", "xen2", "--yes"], words].concat()));
        assert_eq!(code, Some(1));
        assert!(error.contains(wanted), "{error}");
    }
    let (code, _, error) = texts(&daemon.run(&["--ack", "xen3", "--yes"]));
    assert_eq!((code, daemon.asked()), (Some(1), vec![]));
    assert!(error.contains("that of xen2"), "{error}");
}

#[test]
fn going_on_alone_says_what_is_lost_and_which_hosts_were_not_asked() {
    let daemon = Daemon::with(status(1), vec![pending("xen2", 17, 4)], Outcome::Ok(Value::Done {}));
    let (code, _, error) = texts(&daemon.run(&["--ack", "xen2", "--i-am-the-newest"]));
    assert_eq!((code, daemon.asked()), (Some(2), vec![]));
    assert!(error.contains("start from a stale copy") && error.contains("xen3 is not heard either"), "{error}");
    assert!(!error.contains("xen2 is not heard"), "{error}");
}

#[test]
fn switching_off_a_host_that_the_majority_needs_is_warned_of() {
    for (here, node, is_needed) in [(2, "xen2", true), (2, "xen3", false), (3, "xen2", false)] {
        let daemon = Daemon::with(status(here), vec![], Outcome::Ok(Value::Fenced { operation: 5 }));
        for (words, wanted) in [(&[node][..], 0), (&["test", "--really", node], 2)] {
            let (code, _, error) = texts(&daemon.run(words));
            assert_eq!((code, error.contains("have no majority")), (Some(wanted), is_needed), "{words:?}: {error}");
        }
    }
}

#[test]
fn a_test_prints_the_answers_of_the_devices() {
    let tested = FenceTested { time: 1, good: false, really: false, what: "ipmi: fence_x exited 1".into() };
    let daemon = Daemon::new(vec![], Outcome::Ok(Value::Tested(tested)));
    let (code, out, _) = texts(&daemon.run(&["test", "xen2"]));
    assert_eq!((code, out.as_str()), (Some(1), "xen2\tfailed\tipmi: fence_x exited 1\n"));
    let (code, _, error) = texts(&daemon.run(&["test", "--really", "xen2"]));
    assert!(code == Some(2) && error.contains("add --yes"), "{error}");
    assert_eq!(daemon.asked(), [Request::FenceTest { node: "xen2".into(), really: false }]);
}

#[test]
fn without_a_daemon_the_error_says_so() {
    let output = Command::new(env!("CARGO_BIN_EXE_cluster-fence")).args(["--socket", "/no/such", "list"]).output();
    let (code, _, error) = texts(&output.unwrap());
    assert_eq!(code, Some(2));
    assert!(error.contains("is cluster-join running?"), "{error}");
}
