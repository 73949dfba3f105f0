//! The protocol between a guest's host (the feed) and the host of its twin. It runs in a session that is encrypted with
//! the cluster's key.
//!
//! The feed begins with a [`Start`] as JSON. Then it writes the format of [`xen_wire`]: xl's stream of memory as
//! compressed pieces, and other messages as one letter, their [`Kind`], and some bytes.
//!
//! The twin answers the start, [`Kind::Receipt`], [`Kind::Copied`] and [`Kind::Commit`]: with an empty message if all
//! is well, else with the reason.

use nines_proto::records::processor::GuestCpu;
use serde::{Deserialize, Serialize};
use xen_host::blkfront::queues::Queues;

/// The session's purpose. It has the protocol's version, so that hosts with different versions get no session.
pub const PURPOSE: &str = "xen-standby 2";
/// A twin's greeting. Without it, a feed of 0.6.0 asks for no [`Kind::Receipt`].
pub const RECEIPTS: &[u8] = b"receipts";
/// The most bytes of a guest's memory that may change in one epoch. Both hosts keep them in the memory of domain 0.
pub const MAX_CHECKPOINT: usize = 256 << 20;

/// The feed's first message, which asks the other host to make a twin.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Start {
    /// A random id of this twin, as in the cluster's record of it.
    pub id: String,
    /// The name of the guest's host.
    pub from: String,
    /// The domain's configuration, in xl's syntax.
    pub config: String,
    /// The guest's memory, in MiB.
    pub memory: u64,
    /// The CPU that the guest sees, for the twin's host to check against its own.
    pub cpu: Option<GuestCpu>,
    /// The number of queues of each disk, which must stay the same in the twin.
    pub queues: Queues,
    /// How long the guest runs between two checkpoints, in milliseconds.
    pub epoch: u32,
}

/// The first byte of each of the feed's later messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    /// Asks for an answer once xl has taken the first copy up to here.
    Receipt = b'R',
    /// All memory has been sent once. The guest cannot run from that, because its output was not held meanwhile.
    Copied = b'F',
    /// A piece of the records with the state of the guest's CPUs.
    State = b'S',
    /// A piece of the epoch's journal of writes.
    Writes = b'W',
    /// What was sent since the last commit is a whole checkpoint. The writes of earlier epochs are durable.
    Commit = b'C',
}

/// Splits a message into its kind and its bytes.
#[must_use]
pub fn decode(message: &[u8]) -> Option<(Kind, &[u8])> {
    let (letter, bytes) = message.split_first()?;
    let kinds = [Kind::Receipt, Kind::Copied, Kind::State, Kind::Writes, Kind::Commit];
    let kind = kinds.into_iter().find(|kind| *kind as u8 == *letter)?;
    Some((kind, bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_messages_of_version_2_are_read() {
        let text =
            r#"{"id":"7","from":"a","config":"name='g'","memory":128,"cpu":null,"queues":{"51712":1},"epoch":200}"#;
        assert_eq!(serde_json::to_string(&serde_json::from_str::<Start>(text).unwrap()).unwrap(), text);
        assert!((0..text.len()).all(|end| serde_json::from_str::<Start>(&text[..end]).is_err()));
        let kinds = b"RFSWC".map(|letter| decode(&[letter]).unwrap().0);
        assert_eq!(kinds, [Kind::Receipt, Kind::Copied, Kind::State, Kind::Writes, Kind::Commit]);
        assert_eq!((decode(b""), decode(b"x"), decode(b"Wab")), (None, None, Some((Kind::Writes, &b"ab"[..]))));
    }
}
