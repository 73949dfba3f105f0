//! The partitions of a volume from any bytes, also with the marks and checksums of a GPT put right.
#![no_main]

use libfuzzer_sys::fuzz_target;

fn read(volume: &[u8]) {
    for partition in md_format::partitions::of(&volume).unwrap() {
        assert!(partition.start < partition.end && partition.end <= volume.len() as u64);
    }
    md_format::Superblock::of(&volume).unwrap();
}

fuzz_target!(|bytes: &[u8]| {
    read(bytes);
    let mut bytes = bytes.to_vec();
    bytes.resize(128 << 10, 0);
    bytes[510..520].copy_from_slice(b"\x55\xaaEFI PART");
    bytes[524..532].copy_from_slice(&92u64.to_le_bytes());
    let sum = crc32fast::hash(&bytes[1024..][..128 * usize::from(bytes[592])]);
    bytes[600..604].copy_from_slice(&sum.to_le_bytes());
    let sum = crc32fast::hash(&bytes[512..604]);
    bytes[528..532].copy_from_slice(&sum.to_le_bytes());
    read(&bytes);
});
