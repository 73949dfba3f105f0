//! A host's state directory. Synced data survives a crash. Of a write that was not finished, any part may be on the
//! disk.

use anyhow::Context as _;
use cluster_engine::Incarnation;
use cluster_engine::log::{HEADER, Identity, Loaded, SECTOR, Write, decode_snapshot, header, recover};
use protobuf::Message as _;
use raft::eraftpb::{Entry, HardState};

use crate::random::Random;

/// The durable content of the directory.
#[derive(Debug, Clone)]
pub struct Disk {
    pub identity: Identity,
    /// The bytes of the identity file, if a bit in them has changed.
    pub damaged_identity: Option<Vec<u8>>,
    pub snapshot: Option<(u64, Vec<u8>)>,
    pub log: Vec<u8>,
    /// The term, the vote and the last entry in the log's last batch. The node has promised to remember them.
    pub term: u64,
    pub vote: u64,
    pub last: u64,
    /// The number of the last batch.
    pub number: u64,
    /// A bit of the log or the snapshot has changed, or the directory is an old copy.
    pub damaged: bool,
    /// For a restored backup, the run in which the backup was made. `None` once the node has dropped the backup's log.
    pub copy_of_run: Option<Incarnation>,
    /// The index of the last entry in the directory's previous log.
    pub former: u64,
}

impl Disk {
    #[must_use]
    pub fn new(identity: Identity) -> Self {
        Self {
            identity,
            damaged_identity: None,
            snapshot: None,
            log: header(),
            term: 0,
            vote: 0,
            last: 0,
            number: 0,
            damaged: false,
            copy_of_run: None,
            former: 0,
        }
    }

    /// Makes a write durable.
    pub fn write(&mut self, write: Write) {
        match write {
            Write::Append(bytes) => {
                self.promise(&bytes);
                self.log.extend_from_slice(&bytes);
            }
            Write::Replace { index, snapshot, log } => {
                self.snapshot = Some((index, snapshot));
                self.last = index;
                self.promise(&log[HEADER.len()..]);
                self.log = log;
            }
            Write::StartOver { log } => {
                self.snapshot = None;
                self.last = 0;
                self.log = log;
                // The node may forget its term and vote, because it does not vote until it has caught up.
                self.term = 0;
                self.vote = 0;
                self.number = 0;
                self.damaged = false;
                self.copy_of_run = None;
            }
        }
    }

    /// Simulates a torn write: leaves the disk as a crash in the middle of this write could leave it.
    pub fn tear(&mut self, write: &Write, random: &mut Random) {
        match write {
            Write::Append(bytes) => {
                let mut bytes = bytes[..random.index(bytes.len() + 1)].to_vec();
                // Sectors can reach the disk in any order. A sector that did not reach it reads as zeros.
                if random.one_in(2) {
                    bytes.chunks_mut(SECTOR).filter(|_| random.one_in(2)).for_each(|sector| sector.fill(0));
                }
                self.log.extend_from_slice(&bytes);
            }
            // The new log replaces the old one only when it is complete. So a crash leaves the old one.
            Write::StartOver { .. } => {}
            // The snapshot is replaced first, and then the log. So a crash between the two leaves the new snapshot with
            // the old log. Old entries after the snapshot's last entry may contradict the snapshot. A starting node
            // ignores those, so it has no more entries than the new log has.
            Write::Replace { index, snapshot, log } => {
                if random.one_in(2) {
                    self.snapshot = Some((*index, snapshot.clone()));
                    self.last = batch(&log[HEADER.len()..]).1.unwrap_or(*index);
                }
            }
        }
    }

    /// Whether the directory shows that some entry was committed. A starting node reports this to the other nodes.
    #[must_use]
    pub fn knows_of_a_commit(&self) -> bool {
        self.snapshot.is_some() || recover(&self.log).is_ok_and(|log| log.hard_state.commit > 0)
    }

    /// Changes one bit of the log or of the snapshot. Returns false if the log is empty.
    pub fn flip_bit(&mut self, random: &mut Random) -> bool {
        if self.log.len() <= HEADER.len() {
            return false;
        }
        let snapshot = self.snapshot.as_mut().filter(|_| random.one_in(4)).map(|(_, bytes)| &mut bytes[..]);
        let bytes = snapshot.unwrap_or(&mut self.log[HEADER.len()..]);
        // Half of the changes are near the end, because the newest entries matter most.
        let from = if random.one_in(2) { bytes.len().saturating_sub(2 * SECTOR) } else { 0 };
        let at = from + random.index(bytes.len() - from);
        bytes[at] ^= 1 << random.below(8);
        self.damaged = true;
        true
    }

    /// Changes one bit of the identity file.
    pub fn flip_identity_bit(&mut self, random: &mut Random) {
        let Ok(mut bytes) = self.identity.encode() else { return };
        let at = random.index(bytes.len());
        bytes[at] ^= 1 << random.below(8);
        self.damaged_identity = Some(bytes);
        self.damaged = true;
    }

    /// Reads the directory as a starting daemon does.
    ///
    /// # Errors
    /// The directory is damaged, and the daemon refuses it.
    pub fn load(&mut self) -> anyhow::Result<Loaded> {
        if let Some(bytes) = self.damaged_identity.take() {
            self.identity = Identity::decode(&bytes).context("identity")?;
        }
        let log = recover(&self.log)?;
        self.log.truncate(log.length);
        // The last write may be complete although the daemon crashed during it. Then it counts like any other write.
        // Its entries may have replaced earlier ones.
        if log.number > self.number {
            self.term = log.hard_state.term;
            self.vote = log.hard_state.vote;
            self.number = log.number;
            self.last = log.entries.last().map_or(self.last, |entry| entry.index);
        }
        let snapshot = self.snapshot.as_ref().map(|(_, bytes)| decode_snapshot(bytes)).transpose()?;
        Ok(Loaded { snapshot, log })
    }

    /// Notes the term, the vote and the last entry of the batch in `bytes`, which the node has to remember from now on.
    fn promise(&mut self, bytes: &[u8]) {
        let (state, last, number) = batch(bytes);
        self.term = state.term;
        self.vote = state.vote;
        self.number = number;
        self.last = last.unwrap_or(self.last);
    }
}

/// Returns the hard state of a batch, the index of its last entry if it has one, and its number. The batch consists of
/// sectors, each with 20 bytes of header before its data. All data together is a list of messages, each with its length
/// before it. The first message is the hard state.
fn batch(bytes: &[u8]) -> (HardState, Option<u64>, u64) {
    let length = u32::from_le_bytes(bytes[4..8].try_into().unwrap_or_default()) as usize;
    let number = u64::from_le_bytes(bytes[8..16].try_into().unwrap_or_default());
    let mut data = Vec::with_capacity(bytes.len());
    bytes.chunks(SECTOR).for_each(|sector| data.extend_from_slice(&sector[20..]));
    let mut rest = &data[..length];
    let mut state = None;
    let mut last = None;
    while let Some((length, behind)) = rest.split_first_chunk::<4>() {
        let (part, behind) = behind.split_at(u32::from_le_bytes(*length) as usize);
        if state.is_none() {
            state = Some(HardState::parse_from_bytes(part).unwrap_or_default());
        } else if behind.is_empty() {
            last = Some(Entry::parse_from_bytes(part).unwrap_or_default().index);
        }
        rest = behind;
    }
    (state.unwrap_or_default(), last, number)
}
