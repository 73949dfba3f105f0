//! Reads the disks of a guest as its front ends describe them in xenstore (Xen `xen/include/public/io/blkif.h`). The
//! guest writes these keys and cannot be trusted, so each number is checked against a limit.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::ErrorKind;
use std::path::PathBuf;

use anyhow::Context;
use nines_sys::gntdev;

use super::queues::Queues;
use super::ring::{Pending, Ring};
use crate::xenstore;

/// Where the kernel lists the devices that it serves to guests.
pub const BACK_ENDS: &str = "/sys/bus/xen-backend/devices";
/// Maximum number of queues of one disk. A guest has at most one queue for each of its CPUs.
pub const MAX_QUEUES: u32 = 512;
/// The largest order of a ring: it has at most `2^MAX_ORDER` pages (`XENBUS_MAX_RING_GRANT_ORDER`).
const MAX_ORDER: u32 = 4;
/// `XenbusStateConnected`.
const CONNECTED: &str = "4";

/// The guest's side of one disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Frontend {
    /// The disk's number in xenstore, which encodes its name in the guest.
    pub device: u32,
    /// The grant references of each queue's ring, one for each page.
    pub rings: Vec<Vec<u32>>,
    /// The guest lays out its requests as a 32-bit kernel does.
    pub is_32_bit: bool,
}

impl Frontend {
    /// Lists the disks that the guest with this id has connected to this host's kernel.
    pub fn all(id: u32) -> anyhow::Result<Vec<Self>> {
        let prefix = format!("vbd-{id}-");
        let names = match std::fs::read_dir(BACK_ENDS) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            names => names.context(BACK_ENDS)?,
        };
        let devices = names.flatten().filter_map(|entry| {
            let name = entry.file_name();
            name.to_str()?.strip_prefix(&prefix)?.parse().ok()
        });
        let devices: Vec<u32> = devices.collect();
        if devices.is_empty() {
            return Ok(Vec::new());
        }
        let listing = xenstore::list(&format!("/local/domain/{id}/device/vbd"))?;
        Ok(devices.into_iter().filter_map(|device| Self::parse(&listing, device)).collect())
    }

    /// Finds one disk in the output of `xenstore-ls -f`. `None`: the guest has not connected it.
    #[must_use]
    pub fn parse(listing: &str, device: u32) -> Option<Self> {
        let folder = format!("/device/vbd/{device}/");
        let pairs = xenstore::entries(listing).filter_map(|(path, value)| {
            let (_, key) = path.split_once(&folder)?;
            Some((key, value))
        });
        let keys: BTreeMap<&str, &str> = pairs.collect();
        let number = |key: &str| keys.get(key)?.parse::<u32>().ok();
        if keys.get("state") != Some(&CONNECTED) {
            return None;
        }

        let order = number("ring-page-order").unwrap_or(0);
        if order > MAX_ORDER {
            return None;
        }
        let pages = 1 << order;
        let ring = |queue: &str| {
            // For a ring of one page, Linux writes `ring-ref` instead of `ring-ref0`.
            let only = if pages == 1 { number(&format!("{queue}ring-ref")) } else { None };
            (0..pages)
                .map(|page| only.or_else(|| number(&format!("{queue}ring-ref{page}"))))
                .collect::<Option<Vec<_>>>()
        };
        let rings = match number("multi-queue-num-queues").unwrap_or(1) {
            0 | 1 => vec![ring("")?],
            queues @ ..=MAX_QUEUES => {
                (0..queues).map(|queue| ring(&format!("queue-{queue}/"))).collect::<Option<_>>()?
            }
            _ => return None,
        };
        Some(Self { device, rings, is_32_bit: keys.get("protocol") == Some(&"x86_32-abi") })
    }

    /// How many queues each of these disks has.
    pub fn queues(disks: &[Self]) -> Queues {
        disks.iter().filter_map(|disk| Some((disk.device, u32::try_from(disk.rings.len()).ok()?))).collect()
    }

    /// What is in flight in the disk's rings while the guest `id` is suspended, and how many slots they have.
    pub fn pending(&self, gntdev: &File, id: u32) -> anyhow::Result<(BTreeSet<Pending>, u64)> {
        let mut pending = BTreeSet::new();
        let mut slots = 0;
        for grants in &self.rings {
            let mut bytes = Vec::new();
            for grant in grants {
                let page = gntdev::read_page(gntdev, id.try_into()?, *grant);
                let page = page.with_context(|| format!("cannot read the request ring of its disk {}", self.device))?;
                bytes.extend(page);
            }
            let ring = Ring { bytes: &bytes, is_32_bit: self.is_32_bit };
            pending.extend(ring.pending());
            slots += ring.slots() as u64;
        }
        Ok((pending, slots))
    }

    /// Whether the guest `id` waits for a response of this disk. A ring that cannot be read is gone, with its requests.
    #[must_use]
    pub fn has_unanswered(&self, gntdev: &File, id: u32) -> bool {
        let Ok(id) = id.try_into() else { return false };
        let first_pages = self.rings.iter().filter_map(|grants| grants.first());
        let mut pages = first_pages.filter_map(|grant| gntdev::read_page(gntdev, id, *grant).ok());
        pages.any(|bytes| Ring { bytes: &bytes, is_32_bit: self.is_32_bit }.has_unanswered())
    }

    /// The folder of the disk's back end in sysfs.
    pub fn back_end(&self, id: u32) -> PathBuf {
        format!("{BACK_ENDS}/vbd-{id}-{}", self.device).into()
    }
}
