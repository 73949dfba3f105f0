//! Findings about fence methods without a *proof*: no trial has shown yet that the method resets its own machine. A method
//! with a wrong address would switch off another machine, and report success.

use cluster_conf::{ClusterNode, Conf};
use nines_proto::ctl::{Client, Note, NoteKind};

use super::{Cause, Finding};

/// There are none if the daemon does not tell its configuration. Other findings then say what is wrong with it.
pub fn of_proofs(client: &mut Client) -> Vec<Finding> {
    let Ok(entry) = client.conf(None) else { return Vec::new() };
    let Some(text) = entry.text else { return Vec::new() };
    let Ok(conf) = Conf::parse("cluster.conf", &text) else { return Vec::new() };
    conf.nodes.iter().filter_map(|node| of_node(&conf, node)).collect()
}

fn of_node(conf: &Conf, node: &ClusterNode) -> Option<Finding> {
    if node.witness || conf.nodes.len() == 1 {
        return None;
    }
    let name = &node.name;
    let method = node.next_to_prove()?;
    let effect = if !node.unproven.contains(method) {
        "it counts, and may switch another machine"
    } else if conf.watchdog.is_some() && !conf.two_node && node.methods.is_empty() {
        "the watchdog decides until then"
    } else {
        "it does not count until then"
    };
    let what = format!(
        "the fence method {} has not been seen to reset {name}, and {effect}; the trial, typed on another host, \
         cuts the power of {name}",
        method.name
    );
    let note = Note::new(NoteKind::Devices, what).about(name).with(format!("cluster-fence test --really {name}"));
    Some(Finding::warning(Cause::Unproven { node: name.to_string() }, note))
}
