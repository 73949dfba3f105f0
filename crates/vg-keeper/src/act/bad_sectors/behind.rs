//! Reads and writes the device behind a gate directly, so that a request does not wait in the gate.
//!
//! The threads that search for bad sectors run for a long time. Meanwhile the volume may be deactivated, and the next
//! activation of any volume then gets the same device number. So the device is opened and identified for each request.

use std::io;

use md_format::Medium;
use nines_sys::blk::Disk;
use replica::gate::Gate;

use crate::watch::io_counters::exists;

/// The device behind this gate.
pub struct Behind<'a>(pub &'a Gate);

impl Behind<'_> {
    /// Writes past the gate, and makes that durable.
    pub fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let disk = Disk::open_to_write(&self.0.device())?;
        let disk = self.identify(disk)?;
        disk.write(offset, bytes)?;
        disk.sync()
    }

    /// Returns `disk` if it is still the device behind this gate. An open device keeps its number, so the check must
    /// come after the opening.
    fn identify(&self, disk: Disk) -> io::Result<Disk> {
        if exists(self.0) { Ok(disk) } else { Err(io::ErrorKind::NotFound.into()) }
    }
}

impl Medium for Behind<'_> {
    fn size(&self) -> u64 {
        self.0.size
    }

    fn read(&self, offset: u64, length: u64) -> io::Result<Vec<u8>> {
        let disk = Disk::open_killable(&self.0.device())?;
        let disk = self.identify(disk)?;
        disk.read(offset, length)
    }
}
