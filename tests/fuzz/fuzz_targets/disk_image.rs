//! The header of a disk image, and the files that say how it boots: any bytes give an answer, and only absolute paths are
//! read.
#![no_main]

use libfuzzer_sys::fuzz_target;
use xen_host::image::{boot, format};

fuzz_target!(|bytes: &[u8]| {
    let (first, rest) = bytes.split_at(bytes.len().min(format::SECTOR));
    let _ = format::of(first, rest);
    let _ = boot::choose(first, |path| {
        assert!(path.starts_with('/'));
        Some(String::from_utf8_lossy(rest).into_owned())
    });
});
