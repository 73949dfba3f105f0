//! Reads which md array a single device belongs to, whatever the array's RAID level, and under which name Linux would
//! assemble that array.

use std::io;

use super::Superblock;
use super::find::{find_v0, find_v1};
use crate::medium::{Medium, u32_at};

/// A device's superblock, with the name of its array.
#[derive(Debug)]
pub struct Membership {
    pub superblock: Superblock,
    /// The byte at which the array's data begins.
    pub data: u64,
    /// The array's path below `/dev`: `md/root`, or `md0` for version 0.90.
    pub name: String,
}

impl Membership {
    /// Reads the superblock of the device itself, and not those of its partitions. `None`: it has none.
    ///
    /// # Errors
    /// The device cannot be read.
    pub fn of(device: &impl Medium) -> io::Result<Option<Self>> {
        let all = 0..device.size();
        let (member, name) = if let Some(member) = find_v1(device, &all)? {
            // The field may begin with the name of a host and a colon.
            let field = device.read(member.place + 32, 32)?;
            let field = String::from_utf8_lossy(&field);
            let name = field.trim_end_matches('\0').splitn(2, ':').last().unwrap_or_default();
            (member, format!("md/{name}"))
        } else if let Some(member) = find_v0(device, &all)? {
            let minor = u32_at(&device.read(member.place + 44, 4)?, 0).unwrap_or_default();
            (member, format!("md{minor}"))
        } else {
            return Ok(None);
        };
        Ok(Some(Self { superblock: member.superblock, data: member.data, name }))
    }
}
