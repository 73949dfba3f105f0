//! Explains to an administrator why this node cannot connect to another node, and suggests a command. cluster-stat
//! shows these explanations as notes.

use std::net::SocketAddr;
use std::path::Path;

use cluster_conf::NodeId;
use nines_proto::ctl::{Member, MemberState, Note, NoteKind};

use super::{Net, locked};

/// Why the last attempt to open a session has failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Why {
    /// The connection was not answered.
    Silent,
    /// The connection was refused.
    NotListening,
    /// The connection was accepted, but no greeting came.
    Mute,
    /// The connection was closed after this node's greeting. That happens if the nodes have different keys.
    Key,
    /// The two greetings are incompatible. The text gives the reason.
    Refused(String),
}

/// One end of a connection.
#[derive(Clone, Copy)]
struct Endpoint<'a> {
    name: &'a str,
    address: SocketAddr,
}

impl Net {
    /// A note for each node that has never joined, or that runs but cannot rejoin. `key` is the key file.
    pub fn absences(&self, me: &str, members: &[Member], key: &Path) -> Vec<Note> {
        let own_address = locked(&self.shared.own)[0];
        let note = |member: &Member| {
            let node = NodeId(member.id);
            let is_reached = locked(&self.shared.sessions).reaches(node);
            if is_reached {
                return None;
            }
            let dialer = self.dialers.get(&(node, 0))?;
            let why = dialer.why()?;
            let start = match (member.state, &why) {
                (MemberState::Absent, _) => "has not joined",
                (MemberState::Lost | MemberState::Fenced | MemberState::Left, Why::Key | Why::Refused(_)) => {
                    "is not in"
                }
                _ => return None,
            };
            let ours = Endpoint { name: me, address: own_address? };
            let theirs = Endpoint { name: &member.name, address: dialer.address };
            let (what, command) = explain(&why, ours, theirs, key);
            let note = Note::new(NoteKind::Network, format!("{} {start}: {what}", member.name)).about(&member.name);
            Some(Note { command, ..note })
        };
        members.iter().filter_map(note).collect()
    }
}

/// Returns the explanation, and a command that helps if there is one.
fn explain(why: &Why, ours: Endpoint<'_>, theirs: Endpoint<'_>, key: &Path) -> (String, Option<String>) {
    let Endpoint { name, address } = theirs;
    let ip = address.ip();
    let port = address.port();
    if ours.address.ip().is_loopback() != ip.is_loopback() {
        let Endpoint { name, address } = if ip.is_loopback() { theirs } else { ours };
        let ip = address.ip();
        let what =
            format!("{name} is {ip} on this host, where no other host is: give it its real address in /etc/hosts");
        return (what, Some(format!("getent hosts {name}")));
    }

    let (what, command) = match why {
        Why::Silent => (
            format!(
                "nothing answers at {address}: the host is off, has another address, or a firewall drops TCP port {port}"
            ),
            format!("ping -c 3 {ip}"),
        ),
        Why::NotListening => (
            format!(
                "nothing listens at {address}: cluster-join does not run there, or finds another address for its name"
            ),
            format!("on {name}: cluster-stat"),
        ),
        Why::Mute => (
            format!(
                "{address} takes connections and does not answer: a daemon hangs there, or packets get lost on the way"
            ),
            format!("on {name}: cluster-stat"),
        ),
        Why::Key => {
            ("it has another key than this host".to_owned(), format!("on both hosts: sha256sum {}", key.display()))
        }
        Why::Refused(why) => return (why.clone(), None),
    };
    (what, Some(command))
}
