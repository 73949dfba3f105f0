//! What a guest says of its disks, in xenstore and in its rings: any bytes give an answer of bounded size.
#![no_main]

use xen_host::blkfront::frontend::{Frontend, MAX_QUEUES};
use xen_host::blkfront::ring::Ring;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    for is_32_bit in [false, true] {
        let _ = Ring { bytes, is_32_bit }.pending();
    }
    // A fuzzer would not guess the folder, so each line is put into it.
    let text = String::from_utf8_lossy(bytes);
    let listing: String = text.lines().map(|line| format!("/device/vbd/1/{line}\n")).collect();
    if let Some(frontend) = Frontend::parse(&format!("/device/vbd/1/state = \"4\"\n{listing}"), 1) {
        assert!(frontend.rings.len() <= MAX_QUEUES as usize && frontend.rings.iter().all(|ring| ring.len() <= 16));
    }
});
