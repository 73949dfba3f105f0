//! The messages between the two hosts of a migration. The first byte is the kind of the message.
//! The rest is JSON. The guest's memory has a form of its own: see [`xen_wire`].

use std::time::Duration;

use nines_proto::records::processor::GuestCpu;
use nines_proto::records::{Access, Use};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use xen_host::blkfront::queues::Queues;
use xen_host::memory;
use xen_host::needs::Need;
use xen_wire::{Inlet, Received, unreadable};
pub use xen_wire::{MAX_MESSAGE, PIECE, WINDOW};

use crate::volume::write_cache::Caches;

/// Names the protocol of the session. The session layer checks that both ends use the same text.
pub const PURPOSE: &str = "fivenines migration";
/// The version of the protocol in this file.
pub const VERSION: u32 = 1;
/// How many pieces one [`ToSource::Taken`] stands for.
pub const PIECES_PER_ACK: usize = 4;

/// The source's greeting.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    pub version: u32,
    /// The source's name in cluster.conf.
    pub from: String,
    pub domain: String,
    /// What the domain's next boot needs of the destination.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub needs: Vec<Need>,
    /// The CPU features that the guest has booted with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu: Option<GuestCpu>,
}

/// The destination's greeting.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    pub version: u32,
    /// The destination's name in cluster.conf.
    pub node: String,
    /// vg-keeper runs on the destination.
    #[serde(default)]
    pub keeps_copies: bool,
    /// Always true. Without it, a host of 0.6.0 sends no commands: see [`crate::remote`].
    #[serde(default)]
    pub runs_commands: bool,
    /// Always true. Without it, a host of 0.6.0 does not pack the memory that it sends.
    #[serde(default)]
    pub unpacks: bool,
}

/// Everything that the destination has to know before the memory comes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Start {
    /// The number of the offer of the domain's lock.
    pub offer: u64,
    /// The configuration that the domain was started with.
    pub config: String,
    /// The domain's volumes, as VG/LV.
    pub volumes: Vec<String>,
    /// The volumes that other domains use as well. They are never exclusive.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shared: Vec<String>,
    /// The domain's other disks, which must exist at the same path on the destination.
    pub paths: Vec<String>,
    /// The volumes that must have gates, because the cluster keeps a record of their copies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gated: Vec<String>,
    /// The volumes that are known to have no mirror. They get gates if vg-keeper runs on the destination. A volume that
    /// is in no record gets no gate: it may be a mirror copy, and vg-keeper would never fail that copy.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub singles: Vec<String>,
    /// The volumes that the host mirrors. They are parked on the destination until it has the domain.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mirrored: Vec<String>,
    /// How many queues each of the guest's disks has. The destination must offer the same number.
    #[serde(default, skip_serializing_if = "Queues::is_empty")]
    pub queues: Queues,
    /// For each of `paths` that the guest writes to, whether it has a write cache. Volumes have one on every host.
    #[serde(default, skip_serializing_if = "Caches::is_empty")]
    pub caches: Caches,
    /// The memory that the domain has now, in MiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory: Option<u64>,
    /// Always true. Without it, a destination of 0.6.0 does not book its part of the pause.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shares_pause: bool,
}

impl Start {
    /// The time that is added to each limit within which Xen frees or finds the domain's memory.
    pub fn allowance(&self) -> Duration {
        memory::allowance(self.memory.unwrap_or(0))
    }

    pub fn uses(&self) -> Result<Vec<Use>, String> {
        let used = |name: &String| {
            let access = if self.shared.contains(name) { Access::WriteShared } else { Access::Write };
            Ok(Use { access, ..Use::alone(name.parse()?) })
        };
        self.volumes.iter().map(used).collect()
    }
}

/// From the source to the destination.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ToDestination {
    Start(Box<Start>),
    Data(Vec<u8>),
    /// The source's copy stays suspended: accept the lock and start the domain.
    Go,
    /// Cancel the migration and destroy the destination's copy. Sent only before `Go`.
    Cancel,
    /// The source has accepted the returned lock.
    TookBack,
    /// The source has deactivated the volumes.
    Released,
}

/// From the destination to the source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ToSource {
    /// The destination has found no obstacle, and waits for `Start`.
    Admitted,
    /// The volumes are active and xl is ready for the memory.
    Banner,
    /// xl has taken [`PIECES_PER_ACK`] more pieces.
    Taken,
    /// The domain is built, and paused.
    Ready,
    Outcome(Outcome),
    /// The destination has deactivated the volumes.
    Released,
}

/// The result at the destination.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    /// The domain runs on the destination, which holds its lock.
    Running,
    /// The domain never ran on the destination, and its copy there is destroyed.
    Failed { reason: String, lock: Lock },
}

/// The domain's lock after a failure at the destination.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Lock {
    /// The destination has not accepted the lock, and never will.
    Untouched,
    /// The destination had accepted the lock, and offers it back under this number.
    Returned(u64),
}

impl ToDestination {
    /// The next message. `None`: the source has closed the connection.
    pub(crate) fn receive(inlet: &mut Inlet) -> std::io::Result<Option<Self>> {
        let decode = |received| match received {
            Received::Piece(piece) => Ok(Self::Data(piece)),
            Received::Message(message) => Self::decode(&message).map_err(unreadable),
        };
        inlet.receive()?.map(decode).transpose()
    }

    /// # Panics
    /// This is [`Self::Data`], which [`xen_wire::Outlet::send_piece`] sends.
    pub fn encode(&self) -> Vec<u8> {
        match self {
            Self::Start(start) => tagged(b'S', start),
            Self::Data(_) => unreachable!("memory is sent as packed pieces"),
            Self::Go => b"G".to_vec(),
            Self::Cancel => b"C".to_vec(),
            Self::TookBack => b"T".to_vec(),
            Self::Released => b"R".to_vec(),
        }
    }

    pub fn decode(message: &[u8]) -> Result<Self, String> {
        match message.split_first() {
            Some((b'S', json)) => untagged(json).map(Self::Start),
            Some((b'G', [])) => Ok(Self::Go),
            Some((b'C', [])) => Ok(Self::Cancel),
            Some((b'T', [])) => Ok(Self::TookBack),
            Some((b'R', [])) => Ok(Self::Released),
            _ => Err(unknown(message)),
        }
    }
}

impl ToSource {
    pub fn encode(&self) -> Vec<u8> {
        match self {
            Self::Admitted => b"A".to_vec(),
            Self::Banner => b"B".to_vec(),
            Self::Taken => b"N".to_vec(),
            Self::Ready => b"Y".to_vec(),
            Self::Outcome(outcome) => tagged(b'O', outcome),
            Self::Released => b"R".to_vec(),
        }
    }

    pub fn decode(message: &[u8]) -> Result<Self, String> {
        match message.split_first() {
            Some((b'A', [])) => Ok(Self::Admitted),
            Some((b'B', [])) => Ok(Self::Banner),
            Some((b'N', [])) => Ok(Self::Taken),
            Some((b'Y', [])) => Ok(Self::Ready),
            Some((b'O', json)) => untagged(json).map(Self::Outcome),
            Some((b'R', [])) => Ok(Self::Released),
            _ => Err(unknown(message)),
        }
    }
}

pub fn tagged(tag: u8, value: &impl Serialize) -> Vec<u8> {
    let mut message = vec![tag];
    serde_json::to_writer(&mut message, value).expect("plain structures have a JSON form, and a Vec takes it");
    message
}

pub fn untagged<T: DeserializeOwned>(json: &[u8]) -> Result<T, String> {
    serde_json::from_slice(json).map_err(|error| format!("malformed migration message: {error}"))
}

pub fn unknown(message: &[u8]) -> String {
    match message.first() {
        Some(tag) => format!("migration message of unknown kind `{}' and {} bytes", tag.escape_ascii(), message.len()),
        None => "empty migration message".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn start() -> Start {
        Start {
            offer: 7,
            config: "name = \"g\"\n".into(),
            volumes: vec!["vg/a".into()],
            shared: vec!["vg/a".into()],
            paths: vec!["/dev/sdb".into()],
            gated: vec!["vg/a".into()],
            queues: [(51712, 2)].into(),
            caches: [("/dev/sdb".into(), true)].into(),
            ..Start::default()
        }
    }

    #[test]
    fn every_message_reads_back() {
        let to_destination = [
            ToDestination::Start(start().into()),
            ToDestination::Go,
            ToDestination::Cancel,
            ToDestination::TookBack,
            ToDestination::Released,
        ];
        for message in to_destination {
            assert_eq!(ToDestination::decode(&message.encode()).unwrap(), message);
        }
        let failed = Outcome::Failed { reason: "no memory".into(), lock: Lock::Returned(8) };
        for message in [
            ToSource::Admitted,
            ToSource::Banner,
            ToSource::Taken,
            ToSource::Ready,
            ToSource::Outcome(Outcome::Running),
            ToSource::Outcome(failed),
            ToSource::Released,
        ] {
            assert_eq!(ToSource::decode(&message.encode()).unwrap(), message);
        }
    }

    #[test]
    fn empty_fields_are_left_out() {
        let hello = r#"{"version":1,"from":"a","domain":"g"}"#;
        let read: Hello = serde_json::from_str(hello).unwrap();
        assert_eq!(serde_json::to_string(&read).unwrap(), hello);
        let start = r#"{"offer":7,"config":"","volumes":["vg/a"],"paths":[]}"#;
        let read: Start = serde_json::from_str(start).unwrap();
        assert_eq!(serde_json::to_string(&read).unwrap(), start);
        assert_eq!(read.uses().unwrap()[0].access, Access::Write);
    }

    #[test]
    fn a_greeting_names_the_guests_processor() {
        let hello =
            r#"{"version":1,"from":"a","domain":"g","cpu":{"vendor":"GenuineIntel","pv":false,"features":"1:f0"}}"#;
        let read: Hello = serde_json::from_str(hello).unwrap();
        assert_eq!(serde_json::to_string(&read).unwrap(), hello);
    }

    #[test]
    fn queues_and_caches_have_golden_bytes() {
        let golden = r#","gated":["vg/a"],"queues":{"51712":2},"caches":{"/dev/sdb":true}}"#;
        assert!(ToDestination::Start(start().into()).encode().ends_with(golden.as_bytes()));
    }

    #[test]
    fn a_shared_pause_has_golden_bytes() {
        let golden = r#"{"offer":0,"config":"","volumes":[],"paths":[],"shares_pause":true}"#;
        assert_eq!(serde_json::to_string(&Start { shares_pause: true, ..Start::default() }).unwrap(), golden);
    }

    #[test]
    fn a_message_cut_at_any_length_is_an_error() {
        let whole = ToDestination::Start(start().into()).encode();
        for length in 0..whole.len() {
            assert!(ToDestination::decode(&whole[..length]).is_err(), "{length}");
        }
        assert!(ToDestination::decode(b"GG").is_err() && ToSource::decode(b"D").is_err());
    }

    #[test]
    fn volumes_of_a_peer_are_names_and_nothing_else() {
        let mut hostile = start();
        hostile.volumes.push("-an/../x".into());
        assert!(hostile.uses().is_err());
    }

    proptest! {
        #[test]
        fn no_bytes_make_it_panic(bytes in proptest::collection::vec(any::<u8>(), 0..100)) {
            let _ = (ToDestination::decode(&bytes), ToSource::decode(&bytes));
        }
    }
}
