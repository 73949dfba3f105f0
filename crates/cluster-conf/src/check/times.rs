//! The part of the check of cluster.conf that finds timeouts and delays which contradict each other. For example, a
//! watchdog timeout that is too short would reset healthy hosts during the election of a leader.

use std::time::Duration;

use roxmltree::Node;

use super::{Findings, Severity, child, clusternodes, devices, methods};
use crate::fence::AGENT_TIMEOUT;
use crate::{Bound, Conf};

pub fn check<'a>(root: Node<'a, '_>, conf: &Conf, findings: &mut Findings<'a, '_>) {
    let bound = Bound::of(conf);
    check_joining(root, conf, findings);
    if let Some(bound) = bound {
        check_watchdog(root, conf, &bound, findings);
    }
    for device in clusternodes(root).flat_map(methods).flat_map(devices) {
        check_agent(device, bound.as_ref(), findings);
    }
}

fn check_joining<'a>(root: Node<'a, '_>, conf: &Conf, findings: &mut Findings<'a, '_>) {
    let at = child(root, "fence_daemon").unwrap_or(root);
    let daemon = &conf.fence_daemon;
    // An election and the first message of a new member take about two token times.
    let can_fence =
        !daemon.clean_start && conf.nodes.len() > 2 && conf.nodes.iter().any(|node| !node.methods.is_empty());
    if can_fence
        && let Some(delay) = daemon.post_join_delay
        && delay <= conf.token * 2
    {
        let what = format!(
            "post_join_delay {} is not longer than two tokens of {}: a node that starts that much after the first \
             majority is fenced",
            seconds(delay),
            seconds(conf.token)
        );
        findings.add_at_attribute(Severity::Warning, at, "post_join_delay", what);
    }

    if daemon.clean_start {
        let what = "clean_start=\"1\": nodes that were never seen count as off; use it only after you have checked that \
                    they are";
        findings.add_at_attribute(Severity::Warning, at, "clean_start", what);
    }
    if daemon.override_time.is_zero() {
        let what = "override_time=\"0\": failed fence methods are tried again without a pause";
        findings.add_at_attribute(Severity::Warning, at, "override_time", what);
    }
}

fn check_watchdog<'a>(root: Node<'a, '_>, conf: &Conf, bound: &Bound, findings: &mut Findings<'a, '_>) {
    let Some(at) = child(root, "watchdog") else { return };
    // The watchdog is fed four times per timeout, so a pause of over three quarters of the timeout can reset the host.
    let pause = bound.watchdog * 3 / 4;
    if pause <= conf.token {
        let what = format!(
            "watchdog timeout {} and token {}: a pause of {}, in which the node is not lost yet, resets the host",
            seconds(bound.watchdog),
            seconds(conf.token),
            seconds(pause)
        );
        let severity = if bound.watchdog <= conf.token { Severity::Error } else { Severity::Warning };
        findings.add_at_attribute(severity, at, "timeout", what);
    } else if bound.watchdog + bound.grace < conf.token * 3 {
        let what = format!(
            "watchdog timeout {} and token {}: when the leader's host fails, the next leader may be elected only after \
             three tokens, and healthy hosts are reset before that",
            seconds(bound.watchdog),
            seconds(conf.token)
        );
        findings.add_at_attribute(Severity::Warning, at, "timeout", what);
    }

    let after = bound.after_lease();
    let daemon = &conf.fence_daemon;
    if daemon.post_fail_delay >= after {
        let what = format!(
            "post_fail_delay {} is longer than the {} after which a lost host has reset itself: no fence agent ever runs",
            seconds(daemon.post_fail_delay),
            seconds(after)
        );
        let at = child(root, "fence_daemon").unwrap_or(root);
        findings.add_at_attribute(Severity::Warning, at, "post_fail_delay", what);
    }

    if bound.grace > bound.watchdog + bound.lease && bound.grace > Duration::from_secs(60) {
        let what = format!(
            "quorum_grace {}: unless a fence agent is faster, the locks of a lost host wait {}",
            seconds(bound.grace),
            seconds(after)
        );
        findings.add_at_attribute(Severity::Warning, at, "quorum_grace", what);
    }

    // A starting cluster fences nodes that have not joined after `post_join_delay`. A host without a majority can still
    // join while `quorum_grace` lasts, so it should not be fenced during that time.
    if !daemon.clean_start
        && let Some(delay) = daemon.post_join_delay
        && bound.grace > delay
    {
        let what = format!(
            "quorum_grace {} is longer than post_join_delay {}: a starting cluster may fence a host that is frozen and \
             about to come back",
            seconds(bound.grace),
            seconds(delay)
        );
        findings.add_at_attribute(Severity::Warning, at, "quorum_grace", what);
    }
}

/// Compares the pauses in the agent's options with the time after which the agent is killed.
fn check_agent<'a>(device: Node<'a, '_>, bound: Option<&Bound>, findings: &mut Findings<'a, '_>) {
    let name = device.attribute("name").unwrap_or_default();
    let number = |names: &[&str]| findings.option(device, names).map(str::parse::<f64>);
    for names in [["timeout"], ["delay"], ["power_wait"], ["power_timeout"]] {
        if let Some(Err(_)) = number(&names) {
            let what = format!("fence device `{name}': {} is not a number of seconds", names[0]);
            findings.add_at_attribute(Severity::Error, device, names[0], what);
            return;
        }
    }

    // A missing or infinite value counts as 0.
    let seconds_of = |name: &str| match number(&[name]) {
        Some(Ok(seconds)) if seconds.is_finite() => seconds,
        _ => 0.0,
    };
    let pauses = seconds_of("delay") + seconds_of("power_wait");
    let given = match findings.option(device, &["timeout"]) {
        Some(_) => seconds_of("timeout"),
        None => AGENT_TIMEOUT.as_secs_f64() + pauses,
    };
    if given <= pauses {
        let what = format!(
            "fence device `{name}' pauses {pauses} s (delay, power_wait) and is stopped after {given} s: it can never succeed"
        );
        findings.add_at_attribute(Severity::Error, device, "timeout", what);
    } else if given < pauses + seconds_of("power_timeout") {
        let what = format!(
            "fence device `{name}' is stopped after {given} s, before its own {} s (delay, power_wait, power_timeout) are over",
            pauses + seconds_of("power_timeout")
        );
        findings.add_at_attribute(Severity::Warning, device, "timeout", what);
    }

    if let Some(after) = bound.map(Bound::after_lease)
        && pauses >= after.as_secs_f64()
    {
        let what =
            format!("fence device `{name}' pauses {pauses} s; a lost host has reset itself after {}", seconds(after));
        findings.add_at_attribute(Severity::Warning, device, "delay", what);
    }
}

/// Formats a time like `1.5 s`.
fn seconds(time: Duration) -> String {
    let text = format!("{:.3}", time.as_secs_f64());
    format!("{} s", text.trim_end_matches('0').trim_end_matches('.'))
}
