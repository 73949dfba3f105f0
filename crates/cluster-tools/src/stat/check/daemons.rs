//! Findings about daemons that hang, have hung, or have crashed, on any node.

use nines_proto::ctl::{Note, NoteKind};
use nines_proto::records::daemons::Trouble;
use xen_plan::Situation;

use super::Finding;

pub fn of_daemons(situation: &Situation) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (host, node) in &situation.nodes {
        for (daemon, trouble) in &node.daemons {
            let what = trouble.describe(daemon, host);
            if *trouble == Trouble::Gone && situation.unready(host).as_ref() == Some(&what) {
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
            let note = Note::new(NoteKind::Other, what).about(host).with(format!("on {host}: {command}"));
            let cause = if trouble.is_acute() { "daemon-down" } else { "daemon-hung" };
            findings.push(Finding::warning(format!("{cause} {host}/{daemon}"), note));
        }
    }
    findings
}
