//! Tests that an agent's success counts only if the node was really off. The tests use old-style cluster.conf
//! attributes, and agents that report success too early.

use std::fs;
use std::time::{Duration, Instant};

use fence::Action;

use crate::lab::{Lab, REBOOTS, device, done, failed, method};

/// The script of an agent that behaves like Debian's: it ignores unknown options, reboots by default, and waits until
/// its outlet is off. With `method=cycle` it does not wait. The outlet's state is in the file `$port`.
const OUTLET: &str = "while IFS='=' read -r name value; do eval \"$name='$value'\"; done
off() { echo off >$here/$port; echo \"$port off, 1 is $(cat $here/1), 2 is $(cat $here/2)\" >>$here/log; }
case ${action-reboot} in
metadata) cat $here/metadata ;;
status) echo \"Status: $(cat $here/$port)\"; grep -q on $here/$port || exit 2 ;;
off) [ ! -e $here/no-off ] || exit 1; off ;;
on) echo on >$here/$port ;;
reboot) [ \"$method\" != cycle ] || { setsid sh -c \"$cycle\" >/dev/null 2>&1 & exit 0; }; off; echo on >$here/$port ;;
esac";

/// The metadata of [`OUTLET`].
fn outlet_metadata() -> String {
    REBOOTS
        .replace("<parameters>", "<parameters><parameter name='port'/><parameter name='power_timeout'/>")
        .replace("<actions>", "<actions><action name='status'/>")
}

fn outlets() -> Lab {
    let lab = Lab::with_agent(OUTLET);
    lab.describe(&outlet_metadata());
    for outlet in ["1", "2"] {
        fs::write(lab.path(outlet), "on\n").unwrap();
    }
    lab
}

#[test]
fn two_supplies_of_an_old_file_are_off_together() {
    for name in ["option", "operation", "action"] {
        let lab = outlets();
        let supply = |port, action| device("fence_a", &[("blade", port), (name, action)]);
        let steps = [supply("1", "off"), supply("2", "off"), supply("1", "on"), supply("2", "On ")];
        done(lab.fence(&[method("1", &steps)]));
        assert_eq!(lab.log(), "1 off, 1 is off, 2 is on\n2 off, 1 is off, 2 is off\n", "{name}");
        assert_eq!(fs::read_to_string(lab.path("2")).unwrap(), "on\n");
    }
}

#[test]
fn an_agent_that_would_reboot_instead_is_not_asked_for_a_state() {
    let lab = Lab::new();
    let ask = |agent: &str| lab.run(Action::Test(vec![method("1", &[device(agent, &[("option", "off")])])], false));
    // This agent reboots the node whatever its options are.
    lab.agent("fence_deaf", "cat >/dev/null; echo reboot >>$here/log");
    assert!(failed(ask("fence_deaf")).contains("deaf: not asked: fence_deaf is a script without metadata"));
    assert!(lab.agents.metadata("fence_deaf").is_err());
    // This agent knows the action `metadata`, and reboots the node for every other one.
    lab.agent("fence_old", "grep -q '^option=metadata' && exec cat $here/metadata; echo reboot >>$here/log");
    lab.describe(REBOOTS);
    assert!(failed(ask("fence_old")).contains("old: not asked: fence_old offers neither status nor monitor"));
    assert_eq!(lab.log(), "");
    // This agent reads the action only from `option`.
    lab.agent(
        "fence_option",
        "case $(cat) in *option=metadata*) cat $here/metadata ;; *option=status*) exit 2 ;; *) echo reboot >>$here/log ;; esac",
    );
    lab.describe(
        &REBOOTS.replace("name='action'", "name='option'").replace("<actions>", "<actions><action name='status'/>"),
    );
    assert_eq!(done(ask("fence_option")).1, "option: off");
    assert_eq!(lab.log(), "");
}

#[test]
fn a_cycle_is_replaced_by_off_and_on() {
    let lab = outlets();
    let cycle = device("fence_a", &[("port", "1"), ("method", "cycle"), ("cycle", "sleep 600")]);
    assert_eq!(done(lab.fence(&[method("1", &[cycle])])).1, "a (fence_a off)");
    assert_eq!(lab.log(), "1 off, 1 is off, 2 is on\n");
    assert_eq!(fs::read_to_string(lab.path("1")).unwrap(), "on\n");
}

#[test]
fn a_device_that_can_only_cycle_has_to_report_off() {
    let lab = outlets();
    fs::write(lab.path("no-off"), "").unwrap();
    let cycle = device("fence_a", &[("port", "1"), ("method", "cycle"), ("power_timeout", "1"), ("cycle", "true")]);
    let what = failed(lab.fence(&[method("1", std::slice::from_ref(&cycle))]));
    assert!(what.ends_with(" accepted the power cycle, but never reported off"), "{what}");
    // This thread simulates the device. A background process of the agent cannot do that, because it would be killed.
    let directory = lab.directory.path().to_owned();
    let device = std::thread::spawn(move || {
        std::thread::sleep(Duration::from_millis(300));
        fs::write(directory.join("1"), "off\n").unwrap();
    });
    assert_eq!(done(lab.fence(&[method("1", &[cycle])])).1, "a (fence_a)");
    device.join().unwrap();
}

/// The script of an agent that does not wait until the outlet is off. The test changes the outlet's state.
const EARLY: &str = "while IFS='=' read -r name value; do eval \"$name='$value'\"; done
case ${action-reboot} in
metadata) cat $here/metadata ;;
status) echo status >>$here/log; [ ! -e $here/silent ] || exit 0; read -r state <$here/1; echo \"Status: $state\"; [ $state = on ] || exit 2 ;;
*) echo $action >>$here/log ;;
esac";

#[test]
fn the_success_of_a_hasty_agent_counts_when_its_device_reports_off() {
    let lab = outlets();
    lab.agent("fence_b", EARLY);
    lab.describe(&outlet_metadata().replace("power_timeout", "colour"));
    let fence = || lab.fence(&[method("1", &[device("fence_b", &[("port", "1"), ("power_timeout", "1")])])]);
    let what = failed(fence());
    assert_eq!(what, "method 1: device b: fence_b reported success, but 1 s later the device still reports on");
    let directory = lab.directory.path().to_owned();
    let began = Instant::now();
    let device = std::thread::spawn(move || {
        std::thread::sleep(Duration::from_millis(500));
        fs::write(directory.join("1"), "off\n").unwrap();
    });
    done(fence());
    assert!(began.elapsed() >= Duration::from_millis(500));
    device.join().unwrap();
    assert!(lab.log().ends_with("status\non\n"), "{}", lab.log());
    // Exit status 0 without a state says nothing about the device: then only the agent's success counts.
    fs::write(lab.path("1"), "on\n").unwrap();
    fs::write(lab.path("silent"), "").unwrap();
    fs::remove_file(lab.path("log")).unwrap();
    done(fence());
    assert_eq!(lab.log(), "off\nstatus\non\n");
}
