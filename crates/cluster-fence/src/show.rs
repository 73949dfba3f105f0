//! Formats the output: one record per line with tabs between its fields, or one JSON object per line.

use nines_cli::record;
use nines_proto::ctl::{FenceEnd, FenceNode, FenceOperation, FenceTested, Fences, utc};
use serde_json::json;

/// Lists the pending fencings, and then every node.
pub fn list(fences: &Fences, json: bool) -> serde_json::Result<String> {
    let operation = |operation| if json { json!({ "pending": operation }).to_string() } else { pending(operation) };
    let node = |node| if json { json!({ "node": node }).to_string() } else { described(node) };
    let lines = fences.pending.iter().map(operation).chain(fences.nodes.iter().map(node));
    Ok(lines.map(|line| line + "\n").collect())
}

/// Lists the past fencings.
pub fn history(fences: &Fences, json: bool) -> serde_json::Result<String> {
    let line = |operation| if json { serde_json::to_string(operation) } else { Ok(past(operation)) };
    fences.history.iter().map(|operation| Ok(line(operation)? + "\n")).collect()
}

/// The result of a test.
pub fn tested(node: &str, tested: &FenceTested) -> String {
    record([node, verdict(tested), &tested.what])
}

fn pending(operation: &FenceOperation) -> String {
    let FenceOperation { node, operation: number, incarnation, who, why, asked, attempts, state, .. } = operation;
    record([
        "pending".into(),
        node.clone(),
        number.to_string(),
        incarnation.to_string(),
        utc(*asked),
        format!("{attempts} attempts"),
        state.clone(),
        format!("asked by {who}: {why}"),
    ])
}

fn described(node: &FenceNode) -> String {
    let bound = node.bound.map_or_else(|| "-".into(), |seconds| format!("watchdog {seconds} s"));
    let tested = node.tested.as_ref().map_or_else(
        || "never tested".into(),
        |tested| format!("{} at {}: {}", verdict(tested), utc(tested.time), tested.what),
    );
    record(["node", &node.node, node.state(), &bound, &tested, &node.methods.join("; ")])
}

fn past(operation: &FenceOperation) -> String {
    let FenceOperation { node, operation: number, incarnation, who, why, asked, ended, end, .. } = operation;
    let how = match end {
        Some(FenceEnd::Agent { method, by }) => format!("fenced by method {method}, run by {by}"),
        Some(FenceEnd::Watchdog) => "fenced by its watchdog".into(),
        Some(FenceEnd::Acknowledged { who }) => format!("acknowledged by {who}"),
        Some(FenceEnd::Returned) => "it returned in another boot".into(),
        Some(FenceEnd::Void) => "no longer needed".into(),
        None => "-".into(),
    };
    record([
        utc(ended.unwrap_or(*asked)),
        node.clone(),
        number.to_string(),
        incarnation.to_string(),
        how,
        format!("asked by {who} at {}: {why}", utc(*asked)),
    ])
}

fn verdict(tested: &FenceTested) -> &'static str {
    match (tested.good, tested.really) {
        (true, true) => "power-cycled",
        (true, false) => "answers",
        (false, _) => "failed",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn operation() -> FenceOperation {
        FenceOperation {
            operation: 17,
            node: "xen2".into(),
            incarnation: 4,
            who: "xen1".into(),
            why: "silent\tfor 1 s".into(),
            asked: 1_795_368_001,
            attempts: 2,
            state: "agent fence_x exited 1: no\nroute".into(),
            ended: None,
            end: None,
        }
    }

    #[test]
    fn a_record_is_one_line_whatever_it_contains() {
        let node = FenceNode {
            node: "xen2".into(),
            methods: vec!["1: ipmi (fence_ipmilan)".into()],
            bound: Some(9),
            short_bound: None,
            why_long: None,
            armed: true,
            held: false,
            tested: Some(FenceTested { time: 0, good: false, really: false, what: "a\tb".into() }),
        };
        let fences = Fences { pending: vec![operation()], history: vec![], nodes: vec![node] };
        assert_eq!(
            list(&fences, false).unwrap(),
            "pending\txen2\t17\t4\t2026-11-22 17:20:01 UTC\t2 attempts\tagent fence_x exited 1: no\\nroute\t\
             asked by xen1: silent\\tfor 1 s\n\
             node\txen2\tarmed\twatchdog 9 s\tfailed at 1970-01-01 00:00:00 UTC: a\\tb\t1: ipmi (fence_ipmilan)\n"
        );
        let lines = list(&fences, true).unwrap();
        let lines: Vec<serde_json::Value> = lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert_eq!((&lines[0]["pending"]["operation"], &lines[1]["node"]["bound"]), (&json!(17), &json!(9)));
    }

    #[test]
    fn history_says_how_each_ended() {
        let ended = |end: FenceEnd| FenceOperation { ended: Some(1_795_368_003), end: Some(end), ..operation() };
        let ends = [FenceEnd::Agent { method: "1".into(), by: "xen1".into() }, FenceEnd::Watchdog, FenceEnd::Void];
        let fences = Fences { history: ends.map(ended).to_vec(), ..Fences::default() };
        let text = history(&fences, false).unwrap();
        assert_eq!(
            text.lines().next().unwrap(),
            "2026-11-22 17:20:03 UTC\txen2\t17\t4\tfenced by method 1, run by xen1\t\
             asked by xen1 at 2026-11-22 17:20:01 UTC: silent\\tfor 1 s"
        );
        assert_eq!(text.lines().count(), 3);
    }
}
