//! Reads and writes single legs of an active raid1 volume directly, bypassing md and the gates. That is needed to
//! compare the legs with each other, and to repair one from another.

use std::io;
use std::ops::Range;

use nines_sys::blk::Disk;
use nines_sys::dm::Control;

use crate::gate::Gate;

/// Legs are compared in pieces of this many bytes.
pub const PIECE: u64 = 4 << 20;
pub const SECTOR: usize = 512;

/// The gates of a volume's legs. Find them again for each piece: no device stays open, so the volume can stop or move.
#[derive(Debug)]
pub struct Legs(Vec<Gate>);

impl Legs {
    /// `volume` and `legs` are ids. `None`: a leg has failed, or the volume is not active here.
    #[must_use]
    pub fn find(control: &Control, volume: &str, legs: &[String]) -> Option<Self> {
        let gates = Gate::below(control, &format!("LVM-{volume}"));
        let working = |id: &String| gates.iter().find(|gate| gate.id == *id && gate.holds && !gate.failed).cloned();
        legs.iter().map(working).collect::<Option<_>>().map(Self)
    }

    /// These bytes of each leg.
    ///
    /// # Errors
    /// A leg cannot be read there, or is shorter.
    pub fn read(&self, bytes: &Range<u64>) -> io::Result<Vec<Vec<u8>>> {
        let length = bytes.end - bytes.start;
        let read = |gate: &Gate| {
            let read = Disk::open_killable(&gate.device())?.read(bytes.start, length)?;
            if read.len() as u64 == length { Ok(read) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
        };
        self.0.iter().map(read).collect()
    }

    /// Opens the device of the leg with this index. The caller must hold the group's lock, so that the device stays
    /// this leg's, and must have suspended the volume.
    ///
    /// # Errors
    /// As open(2).
    pub fn open_for_writing(&self, leg: usize) -> io::Result<Disk> {
        Disk::open_to_write(&self.0[leg].device())
    }
}

/// The sectors in which `pieces` of equal length are not all the same, as ranges of bytes.
pub fn unequal_sectors(pieces: &[Vec<u8>]) -> impl Iterator<Item = Range<usize>> {
    let length = pieces.first().map_or(0, Vec::len);
    let sectors = (0..length / SECTOR).map(|number| number * SECTOR..(number + 1) * SECTOR);
    sectors.filter(|sector| pieces.windows(2).any(|pair| pair[0][sector.clone()] != pair[1][sector.clone()]))
}
