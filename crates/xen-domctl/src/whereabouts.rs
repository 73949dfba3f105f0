//! Describes, for messages, where a domain is and whether it runs. xl's exit status does not show this, so `xl list` is
//! run each time.

use std::path::Path;

use xen_host::identity::Identity;
use xen_host::notes::RunDir;
use xen_host::row::Row;
use xen_host::xl::Xl;

use crate::cluster::Cluster;

/// A message that says where the domain is and whether it runs, and suggests a command to fix its state.
pub fn describe(xl: &Xl, socket: Option<&Path>, run: &RunDir, name: &str) -> String {
    let rows = match Identity::of(run, name).and_then(|identity| xl.find(&identity)) {
        Ok(rows) => rows,
        Err(error) => return format!("cannot tell whether it runs here; see xl list: {error:#}"),
    };
    match rows.first() {
        Some(row) => describe_row(name, row),
        None => elsewhere(socket, name).unwrap_or_else(|error| {
            format!("it is not here, and it is unknown whether another host has it: {error:#}")
        }),
    }
}

/// As [`describe`], for a domain whose row in xl's table is known.
pub fn describe_row(name: &str, row: &Row) -> String {
    let id = row.id;
    let again = format!("xen-domctl destroy {name} and create start it again");
    match Condition::of(row) {
        Condition::Ending => format!("it is ending here, with id {id}; see xl list"),
        Condition::Suspended => {
            format!("it is suspended here, as {} with id {id}, and does not run; {again}", row.name)
        }
        Condition::Crashed => format!("it has crashed here, with id {id}; {again}"),
        Condition::ShutDown => format!("it has shut down here, with id {id}; {again}"),
        Condition::HalfMoved => format!("a copy of it is here, as {} with id {id}; {again}", row.name),
        Condition::Paused => format!("it is paused here; xen-domctl unpause {name} lets it run on"),
        Condition::Runs => format!("it runs here, with id {id}"),
    }
}

/// What a row of xl's table says about its domain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    Ending,
    Suspended,
    Crashed,
    ShutDown,
    HalfMoved,
    Paused,
    Runs,
}

impl Condition {
    pub fn of(row: &Row) -> Self {
        // xl's state has six letters: the third is `p` for paused, the fourth `s` for shut down, the fifth the reason
        // for that shutdown, and the sixth `d` for dying.
        let letter = |index: usize| row.state.as_bytes().get(index).copied().unwrap_or(b'-');
        match (letter(3), letter(4)) {
            _ if letter(5) == b'd' => Self::Ending,
            (b's', b's') => Self::Suspended,
            (b's', b'c') => Self::Crashed,
            (b's', _) => Self::ShutDown,
            _ if row.is_half_moved() => Self::HalfMoved,
            _ if letter(2) == b'p' => Self::Paused,
            _ => Self::Runs,
        }
    }

    /// Whether only `xen-domctl destroy` helps, as [`describe_row`] then says.
    pub fn needs_destroy(self) -> bool {
        matches!(self, Self::Suspended | Self::Crashed | Self::ShutDown | Self::HalfMoved)
    }
}

/// Whether the cluster says that this host has the domain's lock.
pub fn is_ours(socket: Option<&Path>, name: &str) -> bool {
    Cluster::connect(socket.map(Path::to_path_buf)).is_ok_and(|mut cluster| cluster.require_ours(name).is_ok())
}

/// Says what the cluster knows of a domain that this host does not run.
fn elsewhere(socket: Option<&Path>, name: &str) -> anyhow::Result<String> {
    let mut cluster = Cluster::connect(socket.map(Path::to_path_buf))?;
    if let Some(saved) = cluster.last_seen_saved(name) {
        return Ok(format!("it is {}", saved.told()));
    }
    let node = cluster.client.status()?.node;
    Ok(match cluster.holder(name)? {
        Some(holder) if holder.node == node => format!("it has ended here; xen-domctl create {name} starts it again"),
        Some(holder) => format!("it is not here, and its lock is with {}: see xen-domctl list there", holder.node),
        None => format!("it runs nowhere; xen-domctl create {name} starts it again"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_state_of_xl_is_told_with_what_helps() {
        let told = |name: &str, state: &str| {
            let name = name.into();
            let uuid = String::new();
            let state = state.into();
            describe_row("web", &Row { name, id: 7, memory: 64, vcpus: 1, state, time: 0.0, uuid })
        };
        for state in ["r-----", "-b----", "------"] {
            assert_eq!(told("web", state), "it runs here, with id 7");
        }
        let again = "xen-domctl destroy web and create start it again";
        for (name, state, wanted) in [
            ("web", "--p---", "it is paused here; xen-domctl unpause web lets it run on".to_owned()),
            ("web", "---ss-", format!("it is suspended here, as web with id 7, and does not run; {again}")),
            ("web", "--psc-", format!("it has crashed here, with id 7; {again}")),
            ("web", "---s--", format!("it has shut down here, with id 7; {again}")),
            ("web", "--ps-d", "it is ending here, with id 7; see xl list".to_owned()),
            ("web--incoming", "--p---", format!("a copy of it is here, as web--incoming with id 7; {again}")),
        ] {
            assert_eq!(told(name, state), wanted);
        }
    }
}
