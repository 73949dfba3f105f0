//! Warns the administrator of the consequences of a dangerous command, before it is confirmed: which guests would stop,
//! and whether the cluster would lose its majority or its newest data.

use std::path::Path;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use cluster_conf::fence::is_manual_agent;
use nines_cli::clean;
use nines_proto::ctl::{Client, Fences, Member, Status};
use nines_proto::records;
use xen_plan::Situation;

/// The warning for giving up a host that has the only vote. When it boots, it cannot tell this from an ordinary reboot.
pub fn sole_voter(status: &Status, nodes: &[String]) -> Option<String> {
    let [node] = nodes else { return None };
    (status.votes_expected == 1).then(|| {
        format!(
            "{node} has the only vote. If it boots as usual, even without a network, it may start the guests again.\n\
             Reinstall it, or first boot it in single-user mode and empty its /var/lib/cluster."
        )
    })
}

/// What is lost if this host goes on without a majority, and without the hosts `lost`.
pub fn going_on_alone(status: &Status, lost: &[String]) -> String {
    let mut text = "You confirm that this host has the newest state of the cluster. All other hosts drop theirs.\n\
                    Changes that this host has missed are lost: where domains run, and which mirror copies are\n\
                    stale. A domain may then run twice, or start from a stale copy."
        .to_owned();
    let is_unknown = |member: &&Member| {
        member.name != status.node && !lost.contains(&member.name) && !member.links.iter().any(|link| link.up)
    };
    for Member { name, .. } in status.members.iter().filter(is_unknown) {
        text += &format!(
            "\n{name} is not heard either, and may have a newer state or run domains. First connect it and\n\
             switch it on, or make sure that it is off too."
        );
    }
    text
}

/// What would follow if `node` were fenced.
#[derive(Default)]
pub struct Warning {
    pub lines: Vec<String>,
    /// The cluster would have no majority.
    pub ends_majority: bool,
}

/// Finds out what the fencing of `node` would cost. That needs the cluster's records about its guests. A fencing must
/// not wait for them, so after a second the warning is made from the votes in `status` alone.
pub fn of_fencing(socket: Option<&Path>, status: &Status, node: &str) -> Warning {
    let socket = socket.map(Path::to_owned);
    let name = node.to_owned();
    let (sender, answer) = mpsc::channel();
    thread::spawn(move || {
        if let Some(situation) = read(socket.as_deref()) {
            // After the timeout nobody waits for the answer.
            let _ = sender.send(warning_for(&situation, &name));
        }
    });
    match answer.recv_timeout(Duration::from_secs(1)) {
        Ok(warning) => warning,
        Err(_) => warning_for(&Situation::read(status, &[], &[]), node),
    }
}

/// The warning for the test of a device in a cluster of two nodes, if `node` has no proven device yet. This host can
/// then not fence the node, and so cannot go on alone while the node boots.
pub fn of_first_trial(status: &Status, fences: &Fences, node: &str) -> Option<String> {
    let has_no_device = fences.nodes.iter().any(|known| known.node == node && known.is_manual_only(is_manual_agent));
    if !has_no_device || status.members.len() != 2 {
        return None;
    }
    Some(format!("Until {node} has booted, this host has no majority, and its mirrored guests stand still."))
}

/// Reads the state of the cluster and its guests. `None` after any error.
fn read(socket: Option<&Path>) -> Option<Situation> {
    let mut client = Client::connect(socket).ok()?;
    let (status, entries, locks) = records::snapshot(&mut client).ok()?;
    let mut situation = Situation::read(&status, &entries, &locks);
    situation.learn_fencing(&client.fences().ok()?, is_manual_agent);
    Some(situation)
}

fn warning_for(situation: &Situation, node: &str) -> Warning {
    // There is nothing to warn of if the node is away already, or if the cluster will refuse the fencing.
    if !situation.quorate || !situation.is_member(node) || node == situation.node {
        return Warning::default();
    }
    let forecast = situation.forecast_fenced(node);
    let lines = forecast.lines().iter().map(|line| format!("without {node}: {}", clean(line))).collect();
    Warning { lines, ends_majority: forecast.ends_majority }
}
