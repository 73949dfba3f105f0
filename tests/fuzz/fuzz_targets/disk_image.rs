//! A disk image, an OVA, and the files that say how it boots: any bytes give an answer, and only absolute paths are read.
#![no_main]

use disk_image::{beside, boot, format, manifest, ova, ovf, partitions, qcow2, vmdk};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let (first, rest) = bytes.split_at(bytes.len().min(format::SECTOR));
    let _ = format::of(first, rest);
    let text = String::from_utf8_lossy(bytes);
    let length = bytes.len() as u64;
    let _ = (partitions::check(bytes, length), ovf::parse(&text), beside::parent_in(bytes));
    let _ = manifest::Checksum::of("a", &text);
    let _ = qcow2::check(length, |at, most| Ok(bytes.iter().skip(at as usize).take(most as usize).copied().collect()));
    for (start, size) in ova::members(std::io::Cursor::new(bytes), length).unwrap_or_default().into_values() {
        assert!(start + size <= length);
    }
    if let Ok(extents) = vmdk::parse(&text) {
        assert_eq!(vmdk::parse(&vmdk::print(&extents)).unwrap(), extents);
    }
    let _ = boot::choose(first, |path| {
        assert!(path.starts_with('/'));
        Some(String::from_utf8_lossy(rest).into_owned())
    });
});
