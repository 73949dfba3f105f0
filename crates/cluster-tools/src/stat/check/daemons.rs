//! Findings about daemons that hang, have hung, or have crashed, on any node.

use nines_proto::ctl::{Note, NoteKind};
use nines_proto::records::daemons::Trouble;
use xen_plan::Situation;

use super::{Cause, Finding};

pub fn of_daemons(situation: &Situation) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (host, node) in &situation.nodes {
        for (daemon, trouble) in &node.daemons {
            if daemon == "xen-keeper" && *trouble == Trouble::Gone && situation.unready(host).is_some() {
                // The finding that the host starts no domain says so.
                continue;
            }
            let command = match trouble {
                Trouble::WaitsForDisk => "dmesg | tail".to_owned(),
                Trouble::WaitsForProcessor => "top -b -n 1 | head -n 20".to_owned(),
                Trouble::Gone | Trouble::Restarted { .. } | Trouble::Busy | Trouble::Other => {
                    format!("journalctl -b -n 30 -u {daemon}")
                }
            };
            let note = Note::new(NoteKind::Other, trouble.describe(daemon, host))
                .about(host)
                .with(format!("on {host}: {command}"));
            let node = host.clone();
            let daemon = daemon.clone();
            let cause = if trouble.is_ongoing() {
                Cause::DaemonDown { node, daemon }
            } else {
                Cause::DaemonHung { node, daemon }
            };
            findings.push(Finding::warning(cause, note));
        }
    }
    findings
}
