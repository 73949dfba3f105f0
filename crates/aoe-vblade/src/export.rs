//! An export: one file or block device that is served at one AoE address. This file ties together all that belongs to
//! it: the protocol state, the open disk, the ordering and flushing of its requests, and its counters.

use std::fs;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use nines_cli::log;
use nines_proto::aoe::Address;
use nines_proto::aoe::disk_id::DiskId;
use nines_proto::aoe::identify::{Identity, Trim, put_disk_id};
use nines_proto::mac::Mac;
use nix::errno::Errno;
use nix::unistd::gethostname;

use crate::args::ExportOptions;
use crate::ata::{Disk, Extent};
use crate::commit::Commit;
use crate::doubles::Doubles;
use crate::interface::InterfaceId;
use crate::order::Order;
use crate::slots::id;
use crate::stats::{Clients, Counters};
use crate::store::{Head, Medium, Store};
use crate::target::{Settings, Target};

id! {
    /// The index of an export in the list of all exports.
    ExportId
}

/// A disk that has completed no request for this long counts as hung. Its export then gets only a share of the frames.
const HANG_TIMEOUT: Duration = Duration::from_secs(1);
/// The shortest time between two log lines about failures of one disk.
const ERROR_LOG_INTERVAL: Duration = Duration::from_secs(1);

/// An exported disk. The public fields are its components, and each of them keeps its own state private.
#[derive(Debug)]
pub struct Export {
    /// Decides the answer to each frame.
    pub target: Target,
    /// The file or device.
    pub store: Store,
    /// In which order requests run.
    pub order: Order,
    /// Which writes wait for a flush.
    pub commit: Commit,
    /// What the export has done in total, for the log.
    pub counters: Counters,
    /// What the export has done for each client.
    pub clients: Clients,
    /// Other targets that answer from the same address.
    pub doubles: Doubles,
    /// Reads the disk's label.
    pub head: Arc<Head>,
    options: ExportOptions,
    disk_id: DiskId,
    medium: Medium,
    interfaces: Vec<InterfaceId>,
    leaving: bool,
    last_progress: Instant,
    last_error_logged: Option<Instant>,
}

impl Export {
    /// Opens an export, with room for `most` requests. It has not claimed its disk yet, and has no interfaces. `mtu` is
    /// the smallest MTU of the interfaces that it will have.
    ///
    /// # Errors
    /// The file or device cannot be exported, or the mask list is too long.
    pub fn open(options: ExportOptions, mtu: usize, most: usize) -> anyhow::Result<Self> {
        let (store, medium) = Store::open(&options.opening)?;
        let disk_id = disk_id(&options, &store)?;
        let settings = Settings {
            address: options.address,
            // A placeholder: before each frame is handled, `set_link` sets the address of the receiving interface.
            mac: Mac([0; 6]),
            mtu,
            buffers: options.buffers,
            disk: disk(&options, medium, disk_id),
            mask: options.mask.clone(),
            network_edits: options.network_edits,
        };
        Ok(Self {
            target: Target::new(settings).context("-m")?,
            head: Arc::new(store.head()?),
            store,
            order: Order::new(most),
            commit: Commit::new(most),
            counters: Counters::default(),
            clients: Clients::default(),
            doubles: Doubles::default(),
            options,
            disk_id,
            medium,
            interfaces: Vec::new(),
            leaving: false,
            last_progress: Instant::now(),
            last_error_logged: None,
        })
    }

    /// The options of the export, from the command line or the table.
    #[must_use]
    pub fn options(&self) -> &ExportOptions {
        &self.options
    }

    /// The shelf and slot of the export.
    #[must_use]
    pub fn address(&self) -> Address {
        self.options.address
    }

    /// The id that distinguishes the exported disk from other disks.
    #[must_use]
    pub fn disk_id(&self) -> DiskId {
        self.disk_id
    }

    /// The size and the properties of the exported disk.
    #[must_use]
    pub fn medium(&self) -> Medium {
        self.medium
    }

    /// The interfaces on which the export is served.
    #[must_use]
    pub fn interfaces(&self) -> &[InterfaceId] {
        &self.interfaces
    }

    pub fn set_interfaces(&mut self, interfaces: Vec<InterfaceId>) {
        self.interfaces = interfaces;
    }

    /// Whether the export is being removed: it accepts no new requests, and only finishes those in flight.
    #[must_use]
    pub fn is_leaving(&self) -> bool {
        self.leaving
    }

    /// Marks the export as [being removed](Self::is_leaving).
    pub fn leave(&mut self) {
        self.leaving = true;
    }

    /// Restarts the timer that detects a hung disk: a request has completed, or an idle disk gets a new request.
    pub fn note_progress(&mut self, now: Instant) {
        self.last_progress = now;
    }

    /// Whether the disk has had requests in flight for [`HANG_TIMEOUT`] without completing any.
    #[must_use]
    pub fn hangs(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.last_progress) >= HANG_TIMEOUT
    }

    /// Locks the disk against other targets. Returns false while another process holds the lock.
    ///
    /// # Errors
    /// flock(2) fails for another reason.
    pub fn claim_disk(&mut self) -> anyhow::Result<bool> {
        self.store.claim(&self.options.opening)
    }

    /// Measures the disk again. Returns true if its size has changed.
    ///
    /// # Errors
    /// The disk no longer fits the options, or cannot be measured.
    pub fn measure_again(&mut self) -> anyhow::Result<bool> {
        let medium = self.store.measure(&self.options.opening, self.medium)?;
        let changed = medium.sectors != self.medium.sectors;
        if changed {
            self.medium = medium;
            self.target.set_disk(disk(&self.options, medium, self.disk_id));
        }
        Ok(changed)
    }

    /// Counts a failure of the disk, and logs at most one failure a second. If the disk itself has failed, SMART
    /// reports from now on that it is failing.
    pub fn report_failure(&mut self, what: &str, extent: Option<Extent>, error: &io::Error) {
        self.counters.disk_errors += 1;
        if is_disk_fault(error) {
            self.target.set_failing(true);
        }
        if self.last_error_logged.is_none_or(|last| last.elapsed() >= ERROR_LOG_INTERVAL) {
            self.last_error_logged = Some(Instant::now());
            let address = self.target.address();
            let errors = self.counters.disk_errors;
            let place = extent.map_or(String::new(), |at| format!(" of {} sectors at {}", at.sectors, at.first));
            log(format_args!("{address}: {what}{place}: {error} ({errors} errors so far)"));
        }
    }
}

/// Whether the disk itself has caused an error. Linux's block layer uses these errno values for media errors, device
/// errors, checksum errors, and a device that is gone. Other errors are not the disk's fault: a full file system, a
/// lack of memory, a path that is down.
fn is_disk_fault(error: &io::Error) -> bool {
    let errno = error.raw_os_error().map(Errno::from_raw);
    matches!(errno, Some(Errno::EIO | Errno::ENODATA | Errno::EREMOTEIO | Errno::EILSEQ | Errno::ENODEV | Errno::ENXIO))
}

/// The id by which two targets know that they export the same disk. On one host, targets that export the same disk with
/// the same offset have the same id until the next boot. `--disk-id` gives targets on different hosts the same id.
fn disk_id(options: &ExportOptions, store: &Store) -> anyhow::Result<DiskId> {
    let offset = options.opening.offset.to_le_bytes();
    if let Some(name) = &options.disk_id {
        return Ok(DiskId::of(&[name.as_bytes(), &offset]));
    }
    // If there is no boot id, a random number replaces it, so that no disk of another host gets the same id.
    let boot = fs::read("/proc/sys/kernel/random/boot_id");
    let boot = boot.unwrap_or_else(|_| RandomState::new().hash_one(0).to_le_bytes().to_vec());
    let [device, inode] = store.place()?.map(u64::to_le_bytes);
    Ok(DiskId::of(&[&boot, &device, &inode, &offset]))
}

/// The disk as hosts see it. The serial number is the address and this host's name, as with vblade.
fn disk(options: &ExportOptions, medium: Medium, id: DiskId) -> Disk {
    let address = options.address;
    let host = gethostname().unwrap_or_default();
    let identity = Identity {
        serial: &format!("{}.{}:{}", address.shelf.0, address.slot.0, host.to_string_lossy()),
        firmware: env!("CARGO_PKG_VERSION"),
        model: "fivenines aoe-vblade",
        sectors: medium.sectors,
        write_cache: options.opening.write_back,
        physical_exponent: medium.physical_exponent,
        rotating: medium.rotating,
        trim: if medium.trims { Trim::Zeroes } else { Trim::None },
    };
    let mut identify = Box::new(identity.encode());
    put_disk_id(&mut identify, id);
    Disk { sectors: medium.sectors, read_only: options.opening.read_only, trim: medium.trims, identify }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_fails_by_its_own_errors_only() {
        let is_disk_fault = |errno: Errno| is_disk_fault(&errno.into());
        for errno in [Errno::EIO, Errno::ENODATA, Errno::EREMOTEIO, Errno::EILSEQ, Errno::ENODEV, Errno::ENXIO] {
            assert!(is_disk_fault(errno), "{errno}");
        }
        for errno in [Errno::ENOSPC, Errno::EDQUOT, Errno::ENOMEM, Errno::EAGAIN, Errno::ENOLINK, Errno::EFBIG] {
            assert!(!is_disk_fault(errno), "{errno}");
        }
        assert!(!super::is_disk_fault(&io::ErrorKind::UnexpectedEof.into()), "a file that was cut short");
    }
}
