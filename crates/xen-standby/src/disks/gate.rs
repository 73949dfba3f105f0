//! Switches the gate in front of a volume between the volume itself and this program.
//!
//! ```text
//! VG-web   gate ──> VG-web-path   the mirror
//! VG-web   gate ──> VG-web-held   linear ──> nbd0 ──> this program ──> VG-web-path
//! ```

use std::io;
use std::path::PathBuf;

use nines_sys::blk::Disk;
use nines_sys::dm::{By, Control, Event, Info, Target};
use replica::gate::{self, BEHIND, FAIL, HELD};

use super::nbd::MARGIN;

#[derive(Debug)]
pub struct Gate {
    control: Control,
    uuid: String,
}

impl Gate {
    /// `uuid` is that of the volume's own device.
    pub fn new(uuid: &str) -> io::Result<Self> {
        Ok(Self { control: Control::open()?, uuid: uuid.into() })
    }

    fn device(&self, suffix: &str) -> io::Result<Option<Info>> {
        self.control.status(By::Uuid(&format!("{}{suffix}", self.uuid)))
    }

    fn require(&self, suffix: &str) -> io::Result<Info> {
        self.device(suffix)?.ok_or_else(|| io::Error::other(format!("{}{suffix}: no such device", self.uuid)))
    }

    /// The path of the device behind the gate.
    pub fn behind(&self) -> io::Result<PathBuf> {
        Ok(format!("/dev/dm-{}", self.require(BEHIND)?.minor).into())
    }

    pub fn open_behind(&self) -> io::Result<Disk> {
        Disk::open(&self.behind()?, true, false)
    }

    /// Makes the device `-held`. From now on vg-tool leaves the gate alone.
    pub fn prepare(&self, nbd: &str, bytes: u64) -> io::Result<()> {
        let uuid = format!("{}{HELD}", self.uuid);
        let params = format!("{nbd} {}", MARGIN / 512);
        self.control.create(&(self.require("")?.name + HELD), &uuid)?;
        let table = Target { start: 0, length: bytes / 512, kind: "linear".into(), params };
        self.control.load(By::Uuid(&uuid), &[table], false)?;
        self.control.swap(By::Uuid(&uuid), Event::OURS).map(drop)
    }

    pub fn divert(&self) -> io::Result<()> {
        self.lead_to(HELD)
    }

    /// Undoes any part of the steps above. The requests that wait in the gate go to the volume.
    pub fn restore(&self) -> io::Result<()> {
        let Some(held) = self.device(HELD)? else { return Ok(()) };
        self.lead_to(BEHIND)?;
        // The legs have gates of their own, and nobody would open this one.
        self.control.message(By::Uuid(&self.uuid), FAIL)?;
        self.control.remove(By::Uuid(&held.uuid), Event::OURS).map(drop)
    }

    fn lead_to(&self, suffix: &str) -> io::Result<()> {
        let to = self.require(suffix)?;
        let length = self.control.table(By::Uuid(&to.uuid), false)?.iter().map(|target| target.length).sum();
        self.control.load(By::Uuid(&self.uuid), &[gate::table(length, (to.major, to.minor))], false)?;
        self.control.swap(By::Uuid(&self.uuid), Event::NAMED).map(drop)
    }
}
