//! The superblock of a member of an array from any bytes, also with its checksum put right.
#![no_main]

use libfuzzer_sys::fuzz_target;
use md_format::superblock::{v0, v1};

fuzz_target!(|bytes: &[u8]| {
    let _ = (v0::parse(bytes), v1::parse(bytes, 0));
    let mut bytes = bytes.to_vec();
    bytes.resize(bytes.len().max(256), 0);
    bytes[..8].copy_from_slice(b"\xfc\x4e\x2b\xa9\x01\0\0\0");
    bytes[144..152].fill(0);
    let length = u32::try_from((bytes.len() - 256) / 2).unwrap_or_default();
    bytes[220..224].copy_from_slice(&length.to_le_bytes());
    let sum = v1::checksum(&bytes[..256 + 2 * length as usize]);
    bytes[216..220].copy_from_slice(&sum.to_le_bytes());
    if let Some(member) = v1::parse(&bytes, 0) {
        let _ = (member.equals(&member), member.role(), member.percent_of(&member));
    }
    bytes.resize(4096, 0);
    bytes[4..12].copy_from_slice(&[0, 0, 0, 0, 90, 0, 0, 0]);
    let sum = v0::checksum(&bytes);
    bytes[152..156].copy_from_slice(&sum.to_le_bytes());
    if let Some(member) = v0::parse(&bytes) {
        let _ = (member.equals(&member), member.role(), member.percent_of(&member));
    }
});
