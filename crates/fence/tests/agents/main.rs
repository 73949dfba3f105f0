//! Runs jobs with agents that misbehave.

mod certain;
mod lab;

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use cluster_conf::Device;
use fence::{Action, Job};
use lab::{Lab, REBOOTS, RECORD, device, done, failed, method};

fn alive(pid: &str) -> bool {
    // A zombie counts as dead: it has exited, and is only waiting to be reaped.
    let state = fs::read_to_string(format!("/proc/{}/stat", pid.trim())).unwrap_or_default();
    !state.is_empty() && !state.contains(") Z ")
}

#[test]
fn an_agent_gets_its_options_on_stdin_and_nothing_else() {
    let lab =
        Lab::with_agent("[ $# = 0 ] || exit 9\nenv | sed 's/=.*//' | sort | tr '\\n' ' ' >$here/env\ncat >$here/in");
    let device = device("fence_a", &[("ipaddr", "10.0.0.1"), ("passwd", "a=b c"), ("port", "3")]);
    let (name, what) = done(lab.fence(&[method("power", &[device])]));
    assert_eq!((name.as_str(), what.as_str()), ("power", "a (fence_a)"));
    let input = fs::read_to_string(lab.path("in")).unwrap();
    assert_eq!(input, "ipaddr=10.0.0.1\npasswd=a=b c\nport=3\nnodename=xen1\nagent=fence_a\n");
    assert_eq!(fs::read_to_string(lab.path("env")).unwrap(), "HOME LC_ALL NINES_CALL PATH PWD ");
}

#[test]
fn only_exit_status_0_is_a_success() {
    let lab = Lab::with_agent("eval \"$(grep ^code)\"\necho 'Unable to connect' >&2\nexit \"$code\"");
    for code in (1..=11).chain([126, 127, 255]) {
        let device = device("fence_a", &[("code", &code.to_string())]);
        let what = failed(lab.fence(&[method("1", &[device])]));
        assert_eq!(what, format!("method 1: device a: fence_a exited {code}: Unable to connect"));
    }
    done(lab.fence(&[method("1", &[device("fence_a", &[("code", "0")])])]));
}

#[test]
fn an_agent_that_is_killed_missing_or_not_a_program_has_failed() {
    let lab = Lab::with_agent("kill -9 $$");
    fs::write(lab.path("fence_b"), "not executable").unwrap();
    lab.agent("fence_c", "");
    let mut broken = Command::new("sed");
    assert!(broken.arg("-i").arg("1s,.*,#!/no/such/shell,").arg(lab.path("fence_c")).status().unwrap().success());
    let directory = lab.directory.path().display();
    let missing = format!("is not in {directory}: is the package with it installed?");
    for (agent, wanted) in [
        ("fence_a", "fence_a was ended by signal 9".to_owned()),
        ("fence_b", format!("fence_b {missing}")),
        ("fence_c", "fence_c: cannot be started: No such file or directory (os error 2)".to_owned()),
        ("../fence_a", format!("../fence_a {missing}")),
        ("..", format!(".. {missing}")),
    ] {
        let what = failed(lab.fence(&[method("1", &[device(agent, &[])])]));
        assert!(what.ends_with(&wanted), "{what}");
    }
}

#[test]
fn an_agent_that_hangs_is_killed_with_everything_it_started() {
    let lab = Lab::new();
    let script = "sleep 600 & echo $! >>$here/pids
setsid sleep 601 & setsid sh -c 'echo $$ >>'$here'/pids; sleep 602 & echo $! >>'$here'/pids; wait' &
(setsid sh -c 'echo $$ >>'$here'/pids; exec sleep 603' & ) ; echo $$ >>$here/pids
trap '' TERM HUP; echo 'still connecting'; sleep 604; sleep 605";
    lab.agent("fence_a", script);
    let started = Instant::now();
    let what = failed(lab.fence(&[method("1", &[device("fence_a", &[("timeout", "2")])])]));
    assert_eq!(
        what,
        "method 1: device a: fence_a has not ended within 2 s and was killed; its last line was: still connecting"
    );
    assert!(started.elapsed() < Duration::from_secs(10), "{:?}", started.elapsed());
    let pids = fs::read_to_string(lab.path("pids")).unwrap();
    assert_eq!(pids.lines().count(), 5, "{pids}");
    for pid in pids.lines() {
        assert!(!alive(pid), "{pid} is alive");
    }
}

#[test]
fn a_child_that_an_agent_leaves_behind_is_killed_without_a_delay() {
    let lab = Lab::with_agent("sleep 600 & echo $! >$here/pids");
    let started = Instant::now();
    done(lab.fence(&[method("1", &[device("fence_a", &[])])]));
    assert!(started.elapsed() < Duration::from_secs(10), "{:?}", started.elapsed());
    let pid = fs::read_to_string(lab.path("pids")).unwrap();
    let until = Instant::now() + Duration::from_secs(10);
    while alive(&pid) {
        assert!(Instant::now() < until, "{pid} is alive");
        std::thread::yield_now();
    }
}

#[test]
fn endless_output_is_read_and_cut_off() {
    let lab = Lab::with_agent(
        "head -c 8000000 /dev/zero | tr '\\0' x; echo; printf 'the \\033[1m\\377reason\\n\\n' >&2; exit 1",
    );
    let what = failed(lab.fence(&[method("1", &[device("fence_a", &[])])]));
    assert_eq!(what, "method 1: device a: fence_a exited 1: the  [1m\u{fffd}reason");
    lab.agent("fence_b", "head -c 100000 /dev/zero | tr '\\0' y; exit 1");
    let what = failed(lab.fence(&[method("1", &[device("fence_b", &[])])]));
    assert!(what.ends_with("yyy") && what.len() < 300, "{what}");
    lab.agent("fence_c", "head -c 20000000 /dev/urandom; cat /dev/zero >&2");
    let what = failed(lab.fence(&[method("1", &[device("fence_c", &[("timeout", "3")])])]));
    assert!(what.contains("has not ended within 3 s and was killed"), "{what}");
    lab.agent("fence_d", "head -c 2000000 /dev/zero # metadata");
    let error = lab.agents.metadata("fence_d").unwrap_err();
    assert_eq!(error.to_string(), "fence_d: metadata: it is longer than 524288 bytes");
}

#[test]
fn an_agent_need_not_read_its_options() {
    let lab = Lab::with_agent("exec <&-; exit 0");
    let big = "x".repeat(1 << 20);
    let (_, what) = done(lab.fence(&[method("1", &[device("fence_a", &[("big", &big)])])]));
    assert_eq!(what, "a (fence_a)");
    lab.agent("fence_b", "sleep 1; wc -c >$here/count");
    done(lab.fence(&[method("1", &[device("fence_b", &[("big", &big)])])]));
    assert!(fs::read_to_string(lab.path("count")).unwrap().trim().parse::<usize>().unwrap() > 1 << 20);
}

#[test]
fn a_value_with_a_line_end_is_refused() {
    let lab = Lab::with_agent("exit 0");
    let what = failed(lab.fence(&[method("1", &[device("fence_a", &[("port", "1\naction=on")])])]));
    assert_eq!(
        what,
        "method 1: device a: fence_a: option `port' has characters that cannot be passed to a fence agent"
    );
}

#[test]
fn methods_are_tried_in_order_and_all_devices_of_one_must_succeed() {
    let lab = Lab::new();
    lab.agent("fence_good", RECORD);
    lab.agent("fence_bad", &format!("{RECORD}\nexit 1"));
    lab.describe(REBOOTS);
    let pair = method("pair", &[device("fence_good", &[("port", "1")]), device("fence_bad", &[("port", "2")])]);
    let (name, _) = done(lab.fence(&[pair.clone(), method("third", &[device("fence_good", &[("port", "3")])])]));
    assert_eq!(name, "third");
    let tail = |agent: &str| format!("nodename=xen1 agent=fence_{agent}");
    let wanted = [
        format!("port=1 {} action=off", tail("good")),
        format!("port=2 {} action=off", tail("bad")),
        format!("port=3 {}", tail("good")),
        format!("port=1 {} action=on", tail("good")),
    ];
    assert_eq!(lab.log().lines().collect::<Vec<_>>(), wanted);
    let what = failed(lab.fence(&[pair, method("none", &[])]));
    assert_eq!(what, "method pair: device bad: fence_bad exited 1; method none: it has no devices");
}

#[test]
fn two_supplies_are_off_together_and_the_result_does_not_wait_until_they_are_on() {
    let lab = Lab::with_agent(&format!("{RECORD}\ncase $asked in *action=on*) echo 'stuck' >&2; exit 1 ;; esac"));
    lab.describe(REBOOTS);
    let devices = [device("fence_a", &[("port", "1")]), device("fence_a", &[("port", "2"), ("action", "reboot")])];
    let methods = vec![method("both", &devices)];
    let job = Job { number: 1, node: "xen1".into(), action: Action::Fence(methods) };
    let (end, rest) = lab.agents.begin(&job);
    done(end);
    let asked = |log: &str| -> Vec<String> {
        let word =
            |line: &str, name: &str| line.split(' ').rfind(|word| word.starts_with(name)).unwrap_or("-").to_owned();
        log.lines().map(|line| format!("{} {}", word(line, "port="), word(line, "action="))).collect()
    };
    assert_eq!(asked(&lab.log()), ["port=1 action=off", "port=2 action=off"]);
    assert_eq!(rest.finish(), ["not switched on again: device a: fence_a exited 1: stuck"; 2]);
    assert_eq!(asked(&lab.log())[2..], ["port=2 action=on", "port=1 action=on"]);
}

#[test]
fn fencing_does_not_restore_access_to_storage() {
    let lab = Lab::with_agent(RECORD);
    lab.describe(&REBOOTS.replace("default='reboot'", "default='off'"));
    let devices = [device("fence_a", &[("port", "1")]), device("fence_a", &[("port", "2")])];
    done(lab.fence(&[method("fabric", &devices)]));
    assert!(!lab.log().contains("action=on"), "{}", lab.log());
    lab.describe("garbage");
    let (_, what) = done(lab.fence(&[method("fabric", &devices)]));
    assert!(what.contains("a stays off: ") && !lab.log().contains("action=on"), "{what}");
}

#[test]
fn fence_manual_means_a_person() {
    let lab = Lab::new();
    lab.agent("fence_manual", "exit 0");
    let what = failed(lab.fence(&[method("single", &[device("fence_manual", &[("ipaddr", "xen1")])])]));
    assert!(what.contains("type `cluster-fence --ack xen1'"), "{what}");
    assert!(failed(lab.fence(&[])).contains("type `cluster-fence --ack xen1'"));
    assert!(failed(lab.run(Action::Test(vec![], true))).contains("has no fence method"));
}

#[test]
fn a_test_reads_the_state_of_every_device() {
    let lab =
        Lab::with_agent(&format!("{RECORD}\ncase $asked in *port=1*) exit 0 ;; *port=2*) exit 2 ;; esac; exit 1"));
    lab.describe(&REBOOTS.replace("<actions>", "<actions><action name='status'/>"));
    let one = device("fence_a", &[("port", "1")]);
    let two = device("fence_a", &[("port", "2"), ("action", "off")]);
    let on = device("fence_a", &[("port", "2"), ("action", "on")]);
    let manual = Device { name: "human".into(), ..device("fence_manual", &[]) };
    let methods = vec![method("1", &[one, two, on]), method("2", &[manual])];
    let (_, what) = done(lab.run(Action::Test(methods.clone(), false)));
    assert_eq!(what, "a: on; a: off; human: a person");
    assert_eq!(lab.log().lines().filter(|line| line.contains("action=status")).count(), 2, "{}", lab.log());
    assert_eq!(lab.log().lines().count(), 2, "{}", lab.log());
    let broken = method("3", &[device("fence_a", &[("port", "3")])]);
    let what = failed(lab.run(Action::Test(methods.into_iter().chain([broken]).collect(), false)));
    assert_eq!(what, "a: on; a: off; human: a person; a: fence_a exited 1");
}

#[test]
fn a_real_test_leaves_everything_on() {
    let lab = Lab::with_agent(RECORD);
    lab.describe(&REBOOTS.replace("default='reboot'", "default='off'"));
    done(lab.run(Action::Test(vec![method("fabric", &[device("fence_a", &[])])], true)));
    let last = |log: &str| log.lines().last().unwrap_or_default().to_owned();
    assert_eq!(last(&lab.log()), "nodename=xen1 agent=fence_a action=on");
    lab.describe(REBOOTS);
    let calls = lab.log().lines().count();
    done(lab.run(Action::Test(vec![method("power", &[device("fence_a", &[("option", "reboot")])])], true)));
    assert_eq!(lab.log().lines().count(), calls + 1, "{}", lab.log());
    lab.agent("fence_b", &format!("{RECORD}\ncase $asked in *action=on*) exit 3 ;; esac"));
    let what = failed(lab.run(Action::Test(vec![method("off", &[device("fence_b", &[("action", "off")])])], true)));
    assert!(what.contains("not switched on again: device b: fence_b exited 3"), "{what}");
    // If a power-cycle test fails half-way, all devices of the method are switched on again, too.
    lab.agent("fence_c", &format!("{RECORD}\ncase $asked in *port=2*action=off*) exit 1 ;; esac"));
    let supply = |port| device("fence_c", &[("port", port)]);
    let what = failed(lab.run(Action::Test(vec![method("power", &[supply("1"), supply("2")])], true)));
    assert_eq!(what, "method power: device c: fence_c exited 1");
    let log = lab.log();
    let on: Vec<_> = log.lines().filter(|line| line.contains("fence_c action=on")).collect();
    assert!(on.len() == 2 && on[0].contains("port=1"), "{log}");
}

#[test]
fn a_supply_that_a_failed_method_switched_off_comes_on_again() {
    // Once with the action in the file, and once with the agent's default action.
    for action in [&[("action", "reboot")][..], &[]] {
        let lab = Lab::with_agent(&format!("{RECORD}\ncase $asked in *port=2*) exit 1 ;; esac"));
        lab.describe(REBOOTS);
        let supply = |port| device("fence_a", &[&[("port", port)], action].concat());
        let methods = [method("pdu", &[supply("1"), supply("2")]), method("bmc", &[supply("3")])];
        done(lab.fence(&methods));
        let log = lab.log();
        assert!(log.lines().last().unwrap().contains("port=1 ") && log.ends_with("action=on\n"), "{log}");
    }
}

#[test]
fn the_method_that_succeeds_decides_whether_its_devices_stay_off() {
    let lab = Lab::with_agent(&format!("{RECORD}\ncase $asked in *port=2*) exit 1 ;; esac"));
    lab.describe(REBOOTS);
    let supply = |port, action| device("fence_a", &[("port", port), ("action", action)]);
    let both = method("both", &[supply("1", "reboot"), supply("2", "reboot")]);
    done(lab.fence(&[both, method("one", &[supply("1", "off")])]));
    assert!(!lab.log().contains("action=on"), "{}", lab.log());
}

#[test]
fn unfencing_switches_every_device_on() {
    let lab = Lab::with_agent(&format!("{RECORD}\ncase $asked in *port=2*) exit 1 ;; esac"));
    let one = device("fence_a", &[("port", "1"), ("action", "on")]);
    let two = device("fence_a", &[("port", "2")]);
    let (name, what) = done(lab.run(Action::Unfence(vec![one.clone()])));
    assert_eq!((name.as_str(), what.as_str()), ("unfence", "a (fence_a on)"));
    assert_eq!(failed(lab.run(Action::Unfence(vec![one, two]))), "device a: fence_a exited 1");
    assert!(lab.log().lines().all(|line| line.ends_with("action=on")), "{}", lab.log());
    done(lab.run(Action::Unfence(vec![])));
}

#[test]
fn metadata_are_requested_on_stdin_then_on_the_command_line() {
    let lab = Lab::new();
    lab.describe(REBOOTS);
    lab.agent("fence_a", RECORD);
    lab.agent("fence_b", "[ \"$*\" = '-o metadata' ] && exec cat $here/metadata\nexit 2");
    for agent in ["fence_a", "fence_b"] {
        assert!(lab.agents.metadata(agent).unwrap().reboots());
    }
    lab.agent("fence_c", "echo no metadata >&2; exit 4");
    assert_eq!(lab.agents.metadata("fence_c").unwrap_err().to_string(), "fence_c exited 4: no metadata");
    assert!(
        Path::new("/usr/sbin/fence_no_such").exists() || fence::Agents::from_env().metadata("fence_no_such").is_err()
    );
}
