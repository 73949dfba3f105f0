//! The protocol between nodes: a greeting in JSON when a session opens ([`Hello`]), then small binary messages
//! ([`Peer`]).

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, bail, ensure};
use cluster_conf::{MAX_FILE, MAX_NODES, NodeId};
use protobuf::{CodedOutputStream, Message as _};
use raft::eraftpb::{ConfChangeV2, ConfState, EntryType, Message, MessageType};
use serde::{Deserialize, Serialize};

use crate::Incarnation;

/// Version of the protocol between nodes.
pub const PROTOCOL: u32 = 1;
/// The oldest release that may be in one cluster with this one, as its major and its minor number. The packages refuse to
/// be installed beside an older member: see `scripts/dist/older-members.sh`.
const OLDEST_PEER: (u32, u32) = (0, 6);
/// Stands for the version of a node whose greeting has none.
const UNNUMBERED: &str = "<0.4.0";
/// Both ends of a session must send this text, so that neither mistakes the session for that of another service.
pub const PURPOSE: &str = "fivenines cluster";
/// The largest number of networks between two nodes: cluster.conf has a node's name and its altname.
pub const RINGS: usize = 2;
/// The longest message, in bytes. A snapshot of the largest state fits.
pub const MAX_MESSAGE: usize = 64 << 20;

/// The largest number of leftovers (see [`Hello::leftovers`]) in a greeting, and the longest name in bytes.
pub const MAX_LEFTOVERS: usize = 16;
pub const MAX_LEFTOVER: usize = 128;
/// The largest number of nodes that a ping names.
const MAX_HEARD: usize = 64;

/// How a node introduces itself when a session opens.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    pub protocol: u32,
    pub cluster: String,
    pub config_version: u32,
    pub node: NodeId,
    pub incarnation: Incarnation,
    /// How often this run has changed its greeting. An older greeting that arrives late is ignored.
    #[serde(default)]
    pub greeting: u64,
    /// This flag and the next five are sent, but never tested. 0.6.0 reads a missing one as false, and then does without
    /// the feature or refuses the sender.
    #[serde(default)]
    pub both_ways: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shrinks: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tells_log: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub changes_grace: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_changed_grace: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub hears_stalls: bool,
    /// The sender's release of fivenines.
    #[serde(default = "unnumbered")]
    pub version: String,
    /// The boot id of the sender's host.
    pub boot: String,
    /// The random name of the sender's log on disk.
    pub store: String,
    /// Descriptions of things on the sender's host that only a member may have, such as active volumes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub leftovers: Vec<String>,
    /// Descriptions of the sender's programs that still use locks of a former run of its daemon.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outliving: Vec<String>,
    /// The voters and learners before the first entry of the sender's log. If the log is empty: those with which the
    /// sender would begin a log.
    pub voters: Vec<NodeId>,
    pub learners: Vec<NodeId>,
    /// The nodes that the sender has sessions with: those of its configuration, and those that still vote.
    pub nodes: Vec<NodeId>,
    /// The voters, according to the sender's log.
    pub voting: Vec<NodeId>,
    /// How often a node of a two-node cluster has gone on without the other one, and which node did so last.
    pub forced: (u64, NodeId),
    /// The last entry of the sender's log, and the last one that it knows to be committed.
    pub last: u64,
    pub commit: u64,
    /// The last log entry that `nodes` and `voting` take into account.
    #[serde(default)]
    pub applied: u64,
    /// The incarnation and the name of the log of each node that the sender knows.
    pub known: BTreeMap<NodeId, (Incarnation, String)>,
    /// The boot id of each incarnation in `known`. The incarnation alone is not unique: a state directory that was
    /// restored from an old copy can reach the same number again.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub boots: BTreeMap<NodeId, String>,
}

fn unnumbered() -> String {
    UNNUMBERED.into()
}

/// The first two numbers of a version such as `0.7.0`.
fn major_and_minor(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.split('.');
    let major = numbers.next()?.parse().ok()?;
    let minor = numbers.next()?.parse().ok()?;
    Some((major, minor))
}

impl Hello {
    /// # Errors
    /// `bytes` are not a greeting.
    pub fn decode(bytes: &[u8]) -> anyhow::Result<Self> {
        let hello: Self = serde_json::from_slice(bytes).context("malformed greeting")?;
        let fits = |text: &String| text.len() <= MAX_LEFTOVER && !text.chars().any(char::is_control);
        let lists = [&hello.leftovers, &hello.outliving];
        ensure!(
            lists.into_iter().all(|list| list.len() <= MAX_LEFTOVERS && list.iter().all(fits)),
            "malformed greeting: invalid list of leftovers"
        );
        ensure!(fits(&hello.version), "malformed greeting: invalid version");
        Ok(hello)
    }

    /// Whether the sender reads [`Peer::LastSupport`]. 0.6.0 would log it as malformed.
    #[must_use]
    pub fn reads_last_support(&self) -> bool {
        major_and_minor(&self.version).is_some_and(|release| release >= (0, 7))
    }

    /// Whether the sender of the greeting `theirs` has dropped this node: its configuration lacks this node, and
    /// according to its log this node's vote is not needed.
    #[must_use]
    pub fn is_dropped_by(&self, theirs: &Self) -> bool {
        theirs.cluster == self.cluster
            && theirs.config_version >= self.config_version
            && !theirs.nodes.contains(&self.node)
    }

    /// Why the greeting `theirs` conflicts with the cluster of `self`, if it does.
    #[must_use]
    pub fn conflict(&self, theirs: &Self) -> Option<String> {
        if theirs.protocol != self.protocol {
            return Some(format!("speaks protocol {}, this node {}", theirs.protocol, self.protocol));
        }
        if theirs.cluster != self.cluster {
            return Some(format!("is of cluster `{}', this node of `{}'", theirs.cluster, self.cluster));
        }
        if theirs.node == self.node {
            return Some(format!("calls itself node {}, which is this one", theirs.node));
        }
        if self.config_version >= theirs.config_version && !self.nodes.contains(&theirs.node) {
            return Some(format!(
                "calls itself node {}, which is not in cluster.conf (version {}, it has version {})",
                theirs.node, self.config_version, theirs.config_version
            ));
        }

        if theirs.config_version > self.config_version && !theirs.nodes.contains(&self.node) {
            return Some(format!(
                "has cluster.conf version {}, which does not have this node (version {}): it was removed",
                theirs.config_version, self.config_version
            ));
        }

        let same = self.began_like(theirs);
        if !same && self.last == 0 && theirs.last == 0 {
            return Some(format!("has other nodes in its cluster.conf (version {})", theirs.config_version));
        }
        if !same && self.last > 0 && theirs.last > 0 {
            return Some(format!(
                "has a log that began with the nodes {:?}, this one's began with {:?}: two clusters of one name",
                theirs.voters, self.voters
            ));
        }

        if self.both_went_alone(theirs) {
            return Some(
                "went on alone, and so did this node: stop the one whose changes are to be lost and empty its --state directory".into(),
            );
        }

        // This comes last, so that it does not hide a split brain.
        if major_and_minor(&theirs.version).is_none_or(|release| release < OLDEST_PEER) {
            let (major, minor) = OLDEST_PEER;
            let oldest = format!("{major}.{minor}.0");
            return Some(format!(
                "runs fivenines {}, and this host needs {oldest} or later: upgrade all hosts to {oldest} first",
                theirs.version
            ));
        }
        None
    }

    /// Whether a [`Self::conflict`] means that there are two clusters, or two nodes with the same id, which may write
    /// to the same disks.
    #[must_use]
    pub fn is_split_from(&self, theirs: &Self) -> bool {
        if theirs.protocol != self.protocol || theirs.cluster != self.cluster {
            return false;
        }
        if theirs.node == self.node {
            // The same run is no conflict: a peer's address may lead back to this daemon itself.
            return theirs.incarnation != self.incarnation || theirs.store != self.store || theirs.boot != self.boot;
        }
        let both_have_logs = self.last > 0 && theirs.last > 0;
        (both_have_logs && !self.began_like(theirs)) || self.both_went_alone(theirs)
    }

    /// Whether both logs began, or would begin, with the same nodes.
    fn began_like(&self, theirs: &Self) -> bool {
        theirs.voters == self.voters && theirs.learners == self.learners
    }

    fn both_went_alone(&self, theirs: &Self) -> bool {
        let (our_epoch, our_survivor) = self.forced;
        let (their_epoch, their_survivor) = theirs.forced;
        their_epoch == our_epoch && their_survivor != our_survivor
    }
}

/// The last entry of a log. Of two logs, the one with the greater end is newer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogEnd {
    pub term: u64,
    pub index: u64,
}

/// A message in a session.
#[derive(Debug, Clone, PartialEq)]
pub enum Peer {
    /// The sender's incarnation, the time on its clock, and the nodes that it hears.
    Ping { incarnation: Incarnation, stamp: u64, hears: Vec<NodeId> },
    /// The answer to a ping, with the stamp of that ping. `lease` is true if the leader grants a lease, and false if a
    /// voter echoes the stamp to its leader.
    Pong { incarnation: Incarnation, stamp: u64, lease: bool },
    /// A message of the raft library.
    Raft(Box<Message>),
    /// A configuration that is in force, for a node that has an older one.
    Configuration(String),
    /// Asks for [`Self::Log`].
    LogQuery,
    /// The end of the sender's log, and whether the sender leads or follows a leader.
    Log { end: LogEnd, has_leader: bool },
    /// The sender has waited this long for its disk.
    Stalled { ms: u64 },
    /// To the leader of `term`: the sender has not echoed to a leader of another term, or led, for this long.
    LastSupport { term: u64, ago_ms: u64 },
}

const PING: u8 = 0;
const RAFT: u8 = 1;
const PONG: u8 = 2;
const CONFIGURATION: u8 = 16;
const LOG_QUERY: u8 = 17;
const LOG: u8 = 18;
const STALLED: u8 = 19;
const LAST_SUPPORT: u8 = 20;

fn number(bytes: &[u8]) -> anyhow::Result<u64> {
    Ok(u64::from_le_bytes(bytes.try_into().context("malformed message: a number has the wrong length")?))
}

/// Whether the receiver drops a second copy of this message that arrives over another link. Pings and their answers are
/// never dropped, because they show that each link works.
#[must_use]
pub fn is_numbered(message: &[u8]) -> bool {
    message.first() == Some(&RAFT)
}

/// Whether this message is a [`Peer::Ping`].
#[must_use]
pub fn is_ping(message: &[u8]) -> bool {
    message.first() == Some(&PING)
}

/// Whether this message is a ping, its answer, or the news of a stall. These promise nothing about the sender's disk.
pub(crate) fn is_sign_of_life(message: &[u8]) -> bool {
    matches!(message.first(), Some(&(PING | PONG | STALLED)))
}

impl Peer {
    /// # Errors
    /// The message cannot be encoded.
    pub fn encode(&self) -> anyhow::Result<Vec<u8>> {
        Ok(match self {
            Self::Ping { incarnation, stamp, hears } => {
                let mut bytes = vec![PING];
                bytes.extend(incarnation.0.to_le_bytes());
                bytes.extend(stamp.to_le_bytes());
                for node in hears.iter().take(MAX_HEARD) {
                    bytes.extend(node.0.to_le_bytes());
                }
                bytes
            }
            Self::Pong { incarnation, stamp, lease } => {
                let mut bytes = vec![PONG];
                bytes.extend(incarnation.0.to_le_bytes());
                bytes.extend(stamp.to_le_bytes());
                bytes.push(u8::from(*lease));
                bytes
            }
            Self::Raft(message) => {
                let mut bytes = Vec::with_capacity(1 + message.compute_size() as usize);
                bytes.push(RAFT);
                let mut stream = CodedOutputStream::vec(&mut bytes);
                message.write_to_with_cached_sizes(&mut stream)?;
                stream.flush()?;
                bytes
            }
            Self::Configuration(text) => [&[CONFIGURATION], text.as_bytes()].concat(),
            Self::Stalled { ms } => [&[STALLED][..], &ms.to_le_bytes()].concat(),
            Self::LastSupport { term, ago_ms } => {
                [&[LAST_SUPPORT][..], &term.to_le_bytes(), &ago_ms.to_le_bytes()].concat()
            }
            Self::LogQuery => vec![LOG_QUERY],
            Self::Log { end, has_leader } => {
                [&[LOG][..], &end.term.to_le_bytes(), &end.index.to_le_bytes(), &[u8::from(*has_leader)]].concat()
            }
        })
    }

    /// Reads a message that node `from` sent to node `to`. Messages whose form would make the raft library panic are
    /// refused.
    ///
    /// # Errors
    /// `bytes` are no message, or one that no node of this version sends.
    pub fn decode(bytes: &[u8], from: NodeId, to: NodeId) -> anyhow::Result<Self> {
        let (kind, body) = bytes.split_first().context("malformed message: it is empty")?;
        match *kind {
            PING if body.len() % 8 == 0 && (16..=16 + 8 * MAX_HEARD).contains(&body.len()) => {
                let hears = body[16..].chunks(8).map(number).collect::<anyhow::Result<Vec<u64>>>()?;
                Ok(Self::Ping {
                    incarnation: Incarnation(number(&body[..8])?),
                    stamp: number(&body[8..16])?,
                    hears: NodeId::all(&hears),
                })
            }
            PONG if body.len() == 17 && body[16] <= 1 => Ok(Self::Pong {
                incarnation: Incarnation(number(&body[..8])?),
                stamp: number(&body[8..16])?,
                lease: body[16] == 1,
            }),
            PING | PONG => bail!("malformed heartbeat of {} bytes", body.len()),
            RAFT => {
                let message = Message::parse_from_bytes(body).context("malformed Raft message")?;
                check(&message, from, to)?;
                Ok(Self::Raft(Box::new(message)))
            }
            CONFIGURATION => {
                ensure!(body.len() as u64 <= MAX_FILE, "the received cluster.conf is too large: {} bytes", body.len());
                Ok(Self::Configuration(
                    String::from_utf8(body.to_vec()).context("the received cluster.conf is not UTF-8")?,
                ))
            }
            STALLED => Ok(Self::Stalled { ms: number(body)? }),
            LAST_SUPPORT if body.len() == 16 => {
                Ok(Self::LastSupport { term: number(&body[..8])?, ago_ms: number(&body[8..])? })
            }
            LOG_QUERY if body.is_empty() => Ok(Self::LogQuery),
            LOG if body.len() == 17 && body[16] <= 1 => Ok(Self::Log {
                end: LogEnd { term: number(&body[..8])?, index: number(&body[8..16])? },
                has_leader: body[16] == 1,
            }),
            LOG_QUERY | LOG => bail!("malformed log status message of {} bytes", body.len()),
            kind => bail!("message of unknown type {kind:#04x}"),
        }
    }
}

fn check(message: &Message, from: NodeId, to: NodeId) -> anyhow::Result<()> {
    use MessageType as T;
    let sender = NodeId(message.from);
    let receiver = NodeId(message.to);
    ensure!(sender == from && receiver == to, "misaddressed Raft message, from node {sender} to node {receiver}");
    let kind = message.get_msg_type();
    match kind {
        T::MsgPropose => ensure!(!message.entries.is_empty(), "malformed Raft message: empty proposal"),
        T::MsgAppend
        | T::MsgAppendResponse
        | T::MsgRequestVote
        | T::MsgRequestVoteResponse
        | T::MsgSnapshot
        | T::MsgHeartbeat
        | T::MsgHeartbeatResponse
        | T::MsgTransferLeader
        | T::MsgTimeoutNow
        | T::MsgRequestPreVote
        | T::MsgRequestPreVoteResponse => ensure!(message.term > 0, "malformed Raft message: {kind:?} without a term"),
        _ => bail!("Raft message of unexpected type {kind:?}"),
    }

    for entry in &message.entries {
        match entry.get_entry_type() {
            EntryType::EntryNormal => {}
            EntryType::EntryConfChangeV2 if kind == T::MsgAppend => check_voters_change(&entry.data)?,
            _ => bail!("malformed Raft message: unexpected change of the voters"),
        }
    }

    if kind == T::MsgAppend {
        let first = message.index.checked_add(1).context("malformed Raft message: the index overflows")?;
        let mut numbered = message.entries.iter().zip(first..);
        let is_in_sequence = numbered.all(|(entry, index)| entry.index == index && entry.term <= message.term);
        ensure!(is_in_sequence, "malformed Raft message: entries are out of sequence");
    }

    if kind == T::MsgSnapshot {
        let metadata = message.get_snapshot().get_metadata();
        ensure!(metadata.index > 0 && metadata.term > 0, "malformed Raft message: empty snapshot");
        ensure!(is_valid_conf_state(metadata.get_conf_state()), "malformed Raft message: snapshot with invalid voters");
    }
    Ok(())
}

/// Checks a change of the voters: it names only a few nodes, each with an id. An empty change completes a two-step
/// change (joint consensus).
fn check_voters_change(data: &[u8]) -> anyhow::Result<()> {
    let change =
        ConfChangeV2::parse_from_bytes(data).context("malformed Raft message: unreadable change of the voters")?;
    let few = change.changes.len() <= 2 * MAX_NODES && change.changes.iter().all(|one| one.node_id != 0);
    ensure!(few, "malformed Raft message: invalid change of the voters");
    Ok(())
}

/// Whether these voters and learners are a valid combination. The raft library panics on an invalid one.
#[must_use]
pub fn is_valid_conf_state(state: &ConfState) -> bool {
    let distinct = |ids: &[u64]| {
        let set: BTreeSet<u64> = ids.iter().copied().collect();
        if set.len() == ids.len() && !set.contains(&0) { Some(set) } else { None }
    };
    let Some(voters) = distinct(&state.voters) else { return false };
    let Some(learners) = distinct(&state.learners) else { return false };
    let Some(outgoing) = distinct(&state.voters_outgoing) else { return false };
    let Some(next) = distinct(&state.learners_next) else { return false };
    !voters.is_empty()
        && voters.len() + learners.len() + outgoing.len() <= 3 * MAX_NODES
        && learners.is_disjoint(&voters)
        && learners.is_disjoint(&outgoing)
        && next.is_subset(&outgoing)
        && next.is_disjoint(&voters)
        && (!state.auto_leave || !outgoing.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use raft::eraftpb::Entry;

    /// Reads a message from node 1 to node 2.
    fn decode(bytes: &[u8]) -> anyhow::Result<Peer> {
        Peer::decode(bytes, NodeId(1), NodeId(2))
    }

    fn append(first: u64, count: u64) -> Message {
        let mut message = Message { from: 1, to: 2, term: 3, index: first - 1, log_term: 2, ..Message::default() };
        message.set_msg_type(MessageType::MsgAppend);
        message.set_entries((first..first + count).map(|index| Entry { index, term: 3, ..Entry::default() }).collect());
        message
    }

    #[test]
    fn messages_arrive_as_they_were_sent() {
        let ping = |hears| Peer::Ping { incarnation: Incarnation(7), stamp: u64::MAX, hears };
        let pong = |lease| Peer::Pong { incarnation: Incarnation(7), stamp: 9, lease };
        let log = Peer::Log { end: LogEnd { term: 3, index: 5 }, has_leader: true };
        let signs = [ping(vec![]), ping(NodeId::all(&[1, 3])), pong(true), pong(false), Peer::LogQuery, log];
        for message in signs.into_iter().chain([
            Peer::Raft(Box::new(append(5, 3))),
            Peer::Configuration("<cluster/>".into()),
            Peer::Stalled { ms: 7 },
            Peer::LastSupport { term: 3, ago_ms: 1200 },
        ]) {
            assert_eq!(decode(&message.encode().unwrap()).unwrap(), message);
        }
    }

    #[test]
    fn messages_of_others_and_impossible_ones_are_refused() {
        let encoded = |message: Message| Peer::Raft(Box::new(message)).encode().unwrap();
        let refused = |bytes: &[u8]| decode(bytes).unwrap_err().to_string();
        assert_eq!(
            refused(&encoded(Message { from: 3, ..append(1, 1) })),
            "misaddressed Raft message, from node 3 to node 2"
        );
        let mut gap = append(5, 3);
        gap.mut_entries()[1].index = 9;
        assert_eq!(refused(&encoded(gap)), "malformed Raft message: entries are out of sequence");
        let mut change = append(5, 1);
        change.mut_entries()[0].set_entry_type(EntryType::EntryConfChange);
        assert_eq!(refused(&encoded(change)), "malformed Raft message: unexpected change of the voters");
        let mut local = append(5, 1);
        local.set_msg_type(MessageType::MsgHup);
        assert_eq!(refused(&encoded(local)), "Raft message of unexpected type MsgHup");
        assert_eq!(refused(&[]), "malformed message: it is empty");
        assert_eq!(refused(&[LOG, 1]), "malformed log status message of 1 bytes");
        assert_eq!(refused(&[7]), "message of unknown type 0x07");
    }

    #[test]
    fn a_message_cut_at_any_length_never_panics() {
        let bytes = Peer::Raft(Box::new(append(5, 3))).encode().unwrap();
        for length in 0..bytes.len() {
            let _ = decode(&bytes[..length]);
        }
    }

    #[test]
    fn greetings_of_other_clusters_and_impostors_are_refused() {
        let ours = Hello {
            protocol: PROTOCOL,
            cluster: "a".into(),
            config_version: 1,
            node: NodeId(1),
            incarnation: Incarnation(1),
            greeting: 1,
            both_ways: true,
            shrinks: false,
            tells_log: false,
            changes_grace: false,
            hears_stalls: false,
            has_changed_grace: false,
            version: "1.2.3".into(),
            boot: "b".into(),
            store: "s".into(),
            leftovers: vec![],
            outliving: vec![],
            voters: NodeId::all(&[1, 2]),
            learners: vec![],
            nodes: NodeId::all(&[1, 2]),
            voting: NodeId::all(&[1, 2]),
            forced: (0, NodeId::NONE),
            last: 0,
            commit: 0,
            applied: 0,
            known: BTreeMap::new(),
            boots: BTreeMap::new(),
        };
        let old = serde_json::to_string(&ours).unwrap().replace(r#""version":"1.2.3","#, "");
        assert_eq!(Hello::decode(old.as_bytes()).unwrap().version, "<0.4.0");
        let theirs = Hello { node: NodeId(2), ..ours.clone() };
        assert_eq!(ours.conflict(&theirs), None);
        let refused = |theirs: Hello| ours.conflict(&theirs).unwrap();
        assert_eq!(refused(Hello { cluster: "b".into(), ..theirs.clone() }), "is of cluster `b', this node of `a'");
        assert_eq!(refused(ours.clone()), "calls itself node 1, which is this one");
        assert_eq!(
            refused(Hello { node: NodeId(9), ..theirs.clone() }),
            "calls itself node 9, which is not in cluster.conf (version 1, it has version 1)"
        );
        // Node 9 is accepted: it is in a newer configuration, which this node does not know yet.
        let later = Hello { node: NodeId(9), config_version: 2, nodes: NodeId::all(&[1, 2, 9]), ..theirs.clone() };
        assert_eq!(ours.conflict(&later), None);
        for version in ["0.6.0", "0.10.0", "1.0.0", env!("CARGO_PKG_VERSION")] {
            assert_eq!(ours.conflict(&Hello { version: version.into(), ..theirs.clone() }), None);
        }
        for version in ["0.5.0", "0.4.0", UNNUMBERED] {
            let older = Hello { version: version.into(), ..theirs.clone() };
            assert!(!ours.is_split_from(&older));
            assert_eq!(
                refused(older),
                format!(
                    "runs fivenines {version}, and this host needs 0.6.0 or later: upgrade all hosts to 0.6.0 first"
                )
            );
        }
        assert!(refused(Hello { nodes: NodeId::all(&[2, 9]), ..later.clone() }).contains("it was removed"));
        let grown = Hello { voters: NodeId::all(&[1, 2, 3]), ..theirs.clone() };
        assert!(refused(grown.clone()).contains("other nodes"));
        assert_eq!(ours.conflict(&Hello { last: 7, ..grown.clone() }), None, "this node's log is empty");
        let logged = Hello { last: 5, ..ours.clone() };
        assert!(logged.conflict(&Hello { last: 7, ..grown }).unwrap().contains("two clusters"));
        assert!(refused(Hello { forced: (0, NodeId(2)), ..theirs.clone() }).contains("went on alone"));
        assert_eq!(ours.conflict(&Hello { forced: (1, NodeId(2)), ..theirs.clone() }), None);
        assert!(refused(Hello { protocol: 2, ..theirs }).contains("protocol 2"));
        assert!(Hello::decode(b"{}").is_err());
    }

    #[test]
    fn voters_change_through_the_log_and_in_no_other_way() {
        let mut message = append(5, 1);
        message.mut_entries()[0].set_entry_type(EntryType::EntryConfChangeV2);
        let encoded = |message: &Message| Peer::Raft(Box::new(message.clone())).encode().unwrap();
        decode(&encoded(&message)).unwrap();
        let mut zero = ConfChangeV2::default();
        zero.mut_changes().push(raft::eraftpb::ConfChangeSingle::default());
        message.mut_entries()[0].data = zero.write_to_bytes().unwrap().into();
        assert!(decode(&encoded(&message)).is_err());
        message.mut_entries()[0].data = vec![0xff].into();
        assert!(decode(&encoded(&message)).is_err());
        message.mut_entries()[0].data = vec![].into();
        message.set_msg_type(MessageType::MsgPropose);
        assert!(decode(&encoded(&message)).is_err(), "only a leader changes the voters");
    }

    #[test]
    fn impossible_voters_are_refused_in_a_snapshot() {
        let state = |voters: &[u64], learners: &[u64], outgoing: &[u64], next: &[u64]| ConfState {
            voters: voters.to_vec(),
            learners: learners.to_vec(),
            voters_outgoing: outgoing.to_vec(),
            learners_next: next.to_vec(),
            ..ConfState::default()
        };
        for good in [state(&[1], &[2], &[], &[]), state(&[1, 2], &[5], &[1, 3], &[3])] {
            assert!(is_valid_conf_state(&good), "{good:?}");
        }
        for bad in [
            state(&[], &[1], &[], &[]),
            state(&[1, 1], &[], &[], &[]),
            state(&[1], &[1], &[], &[]),
            state(&[1], &[2], &[2], &[]),
            state(&[1], &[], &[], &[2]),
            state(&[1, 0], &[], &[], &[]),
            ConfState { auto_leave: true, ..state(&[1], &[], &[], &[]) },
        ] {
            assert!(!is_valid_conf_state(&bad), "{bad:?}");
        }
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes in any::<Vec<u8>>()) {
            let _ = decode(&bytes);
            let _ = Hello::decode(&bytes);
        }
    }
}
