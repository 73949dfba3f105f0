//! Routes a guest's disk requests through this program, and back to the volume.
//!
//! The guest uses a **gate**: a device-mapper device in front of its volume, which queues requests that have failed.
//! Loading another table into the gate changes the route while the guest runs. For the volume `VG-web`:
//!
//! ```text
//! direct:    VG-web (gate) ──> VG-web-path (the mirrored volume)
//! diverted:  VG-web (gate) ──> VG-web-held (linear) ──> nbd0 ──> this program ──> VG-web-path
//! ```

use std::io;
use std::path::PathBuf;

use nines_sys::blk::Disk;
use nines_sys::dm::{By, Control, Event, Info, Target};
use replica::gate::{self, BEHIND, FAIL, HELD};

use super::nbd::MARGIN;

/// The gate of one volume.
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

    /// The device whose uuid is the gate's with this suffix. `None`: it does not exist.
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

    /// Opens the device behind the gate for writing.
    pub fn open_behind(&self) -> io::Result<Disk> {
        Disk::open_to_write(&self.behind()?)
    }

    /// Makes the device `-held`. From now on vg-tool leaves the gate alone.
    pub fn prepare(&self, nbd: &str, bytes: u64) -> io::Result<()> {
        let uuid = format!("{}{HELD}", self.uuid);
        let params = format!("{nbd} {}", MARGIN / 512);
        let name = self.require("")?.name + HELD;
        self.control.create(&name, &uuid)?;
        let table = Target { start: 0, length: bytes / 512, kind: "linear".into(), params };
        self.control.load(By::Uuid(&uuid), &[table], false)?;
        self.control.swap(By::Uuid(&uuid), Event::OURS).map(drop)
    }

    /// Sends the guest's requests to the device `-held`, and so to this program.
    pub fn divert(&self) -> io::Result<()> {
        self.lead_to(HELD)
    }

    /// Undoes [`Self::prepare`] and [`Self::divert`], however far they have come. The requests that wait in the gate go
    /// to the volume.
    pub fn restore(&self) -> io::Result<()> {
        let Some(held) = self.device(HELD)? else { return Ok(()) };
        self.lead_to(BEHIND)?;
        // This gate must stop queueing, because no daemon would release its requests. Each leg has a gate of its own.
        self.control.message(By::Uuid(&self.uuid), FAIL)?;
        self.control.remove(By::Uuid(&held.uuid), Event::OURS).map(drop)
    }

    /// Points the gate at the device with this suffix.
    fn lead_to(&self, suffix: &str) -> io::Result<()> {
        let to = self.require(suffix)?;
        let targets = self.control.table(By::Uuid(&to.uuid), false)?;
        let length = targets.iter().map(|target| target.length).sum();
        let table = gate::table(length, (to.major, to.minor));
        self.control.load(By::Uuid(&self.uuid), &[table], false)?;
        self.control.swap(By::Uuid(&self.uuid), Event::NAMED).map(drop)
    }
}
