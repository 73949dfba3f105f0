//! Imitates the output of cman_tool for programs that parse it, including column widths and trailing blanks.

use std::fmt::Write;
use std::net::SocketAddr;

use cluster_conf::Conf;
use dlm_host::name;
use nines_cli::clean;
use nines_proto::ctl::{Client, Fences, LockState, Member, MemberState, Status, utc};
use nines_proto::records::dlm::{self, Spaces};
use nines_proto::records::keys;
use serde::Serialize;

/// The version of cman whose output is copied here.
pub const VERSION: &str = "6.2.0";

/// The number that cman gives to a cluster. It is a hash of the name: for each letter, the sum is doubled and the
/// letter is added. Only the lower 16 bits count.
#[must_use]
pub fn cluster_id(name: &str) -> u16 {
    name.bytes().fold(0u16, |sum, byte| sum.wrapping_mul(2).wrapping_add(byte.into()))
}

/// The configuration in force, if it is known.
pub fn conf(client: &mut Client) -> Option<Conf> {
    let text = client.conf(None).ok()?.text?;
    Conf::parse("cluster.conf", &text).ok()
}

/// The lockspaces of the kernels' DLM, if they are known.
pub fn lockspaces(client: &mut Client) -> Spaces {
    let Ok((_, entries)) = client.last_seen_keys(keys::DLM_SPACES) else { return Spaces::default() };
    dlm::read(&entries).unwrap_or_default()
}

/// The expected votes as cman shows them: 1 in a two-node cluster.
pub fn expected_votes(status: &Status, conf: Option<&Conf>) -> u32 {
    if conf.is_some_and(|conf| conf.two_node) { 1 } else { status.votes_expected }
}

/// The output of `cman_tool status`. `conf` is the configuration, if it is known, and `services` the number of
/// services.
pub fn status(status: &Status, conf: Option<&Conf>, services: usize) -> String {
    let mut out = String::new();
    for (label, value) in status_fields(status, conf, services) {
        // Writing to a string does not fail.
        let _ = writeln!(out, "{label}: {value}");
    }
    out
}

/// The label and the value of each line of [`status`].
pub fn status_fields(status: &Status, conf: Option<&Conf>, services: usize) -> Vec<(&'static str, String)> {
    let me = status.members.iter().find(|member| member.name == status.node);
    let state = match me.map(|me| me.state) {
        Some(MemberState::Member) => "Cluster-Member",
        Some(MemberState::Left) => "Not-in-Cluster",
        Some(_) => "Joining",
        None => "Starting",
    };
    let two_node = conf.is_some_and(|conf| conf.two_node);
    let present = status.members.iter().filter(|member| member.state == MemberState::Member).count();
    // cman's generation grows with each join, and is never below a node's incarnation. This sum has both properties.
    let generation = status.members.iter().fold(0u64, |sum, member| sum.saturating_add(member.incarnation));
    let held = status.members.iter().any(|member| member.state == MemberState::Held);
    let mut flags = String::new();
    if two_node {
        flags += "2node ";
    }
    if held {
        flags += "DisallowedNodes ";
    }
    let mut fields = vec![
        ("Version", VERSION.to_owned()),
        ("Config Version", status.config_version.to_string()),
        ("Cluster Name", clean(&status.cluster).into_owned()),
        ("Cluster Id", cluster_id(&status.cluster).to_string()),
        ("Cluster Member", if state == "Cluster-Member" { "Yes" } else { "No" }.into()),
        ("Cluster Generation", generation.to_string()),
        ("Membership state", state.into()),
        ("Nodes", present.to_string()),
        ("Expected votes", expected_votes(status, conf).to_string()),
        ("Total votes", status.votes.to_string()),
        ("Node votes", me.map_or(0, |me| me.votes).to_string()),
        ("Quorum", format!("{} {}", status.votes_needed, if status.quorate { " " } else { "Activity blocked" })),
        ("Active subsystems", services.to_string()),
        ("Flags", flags),
        ("Ports Bound", "0  ".into()),
        ("Node name", clean(&status.node).into_owned()),
        ("Node ID", me.map_or(0, |me| me.id).to_string()),
        // This cluster uses no multicast, so the field is empty.
        ("Multicast addresses", String::new()),
        ("Node addresses", me.map_or_else(String::new, |me| format!("{} ", address(me)))),
    ];
    if held {
        let names = status.members.iter().filter(|member| member.state == MemberState::Held);
        let names: String = names.map(|member| format!("{} ", clean(&member.name))).collect();
        fields.push(("Disallowed nodes", names));
    }
    fields
}

/// The member's address without its port.
pub fn address(member: &Member) -> String {
    match member.address.parse::<SocketAddr>() {
        Ok(address) => address.ip().to_string(),
        Err(_) => clean(&member.address).into_owned(),
    }
}

pub fn letter(state: MemberState) -> char {
    match state {
        MemberState::Member => 'M',
        MemberState::Held => 'd',
        MemberState::Lost | MemberState::Absent | MemberState::Left | MemberState::Fenced => 'X',
    }
}

/// The output of `cman_tool nodes`; with `all`, that of `cman_tool nodes -a`. `versions` adds a column.
pub fn nodes(status: &Status, all: bool, versions: bool) -> String {
    let width = status.members.iter().map(|member| member.name.len()).fold(4, usize::max);
    let end = |name: &str, version: &str| if versions { format!("{name:width$}  {version}") } else { name.to_owned() };
    let mut out = format!("Node  Sts   Inc   Joined               {}\n", end("Name", "Version"));
    for member in &status.members {
        let joined = match member.since {
            Some(since) if member.state == MemberState::Member => utc(since),
            _ => String::new(),
        };
        let joined = joined.get(..19).unwrap_or_default();
        let Member { id, incarnation, name, .. } = member;
        let name = end(name, member.version.as_deref().unwrap_or("-"));
        // Writing to a string does not fail.
        let _ = writeln!(out, "{id:4}   {}  {incarnation:5}   {joined:19}  {}", letter(member.state), clean(&name));
        if all {
            let _ = writeln!(out, "       Addresses: {}", address(member));
        }
    }
    out
}

/// A service, as `cman_tool services` lists it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Service {
    #[serde(rename = "type")]
    pub kind: &'static str,
    pub level: u32,
    pub name: String,
    pub id: u32,
    pub state: &'static str,
    /// Node ids.
    pub members: Vec<u64>,
}

/// The services that cman would have: the fence domain, a lock space as soon as there is a lock, and the lockspaces of
/// the kernels.
pub fn services(status: &Status, locks: &[LockState], fences: &Fences, spaces: &Spaces) -> Vec<Service> {
    let present = status.members.iter().filter(|member| member.state == MemberState::Member);
    let members: Vec<u64> = present.map(|member| member.id).collect();
    let maker = members.first().and_then(|id| u16::try_from(*id).ok()).unwrap_or_default();
    let service = |number: u32, kind: &'static str, level: u32, name: &str, state: &'static str| Service {
        kind,
        level,
        name: name.into(),
        id: number << 16 | u32::from(maker),
        state,
        members: members.clone(),
    };
    let state_of = |while_fencing: &'static str| match (status.quorate, fences.pending.is_empty()) {
        (false, _) => "FAIL_STOP_WAIT",
        (true, false) => while_fencing,
        (true, true) => "none",
    };
    let mut list = vec![service(1, "fence", 0, "default", state_of("FAIL_START_WAIT"))];
    if locks.iter().any(|lock| dlm::space_of(&lock.resource).is_none()) {
        list.push(service(2, "dlm", 1, "clvmd", state_of("FAIL_ALL_STOPPED")));
    }
    for (name, space) in spaces {
        let nodes: Vec<u64> = space.0.keys().map(|node| u64::from(*node)).collect();
        let state = match (status.quorate, nodes.iter().all(|node| members.contains(node))) {
            (false, _) => "FAIL_STOP_WAIT",
            (true, false) => "FAIL_ALL_STOPPED",
            (true, true) if space.is_agreed() => "none",
            (true, true) => "JOIN_STOP_WAIT",
        };
        list.push(Service { id: name::id(name), members: nodes, ..service(0, "dlm", 1, &clean(name), state) });
    }
    list
}

/// The output of `cman_tool services`.
pub fn services_text(services: &[Service]) -> String {
    let width = services.iter().map(|service| service.name.len()).max().unwrap_or(0).max(8);
    let mut out = format!("{:16} {:5} {:width$} {:8} {:12}\n", "type", "level", "name", "id", "state");
    for Service { kind, level, name, id, state, members } in services {
        let members: Vec<String> = members.iter().map(u64::to_string).collect();
        // Writing to a string does not fail.
        let _ = writeln!(out, "{kind:16} {level:<5} {name:width$} {id:08x} {state:12}\n[{}]", members.join(" "));
    }
    out
}
