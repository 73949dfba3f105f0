//! LVM2's devices file from any text: a line names at most one device, and never by an empty word.
#![no_main]

use libfuzzer_sys::fuzz_target;
use lvm2_format::devices::entries;

fuzz_target!(|bytes: &[u8]| {
    let text = String::from_utf8_lossy(bytes);
    assert!(entries(&text).count() <= text.lines().count());
    assert!(entries(&text).all(|entry| ![entry.id_name, entry.dev_name, entry.pv_id].contains(&Some(""))));
});
