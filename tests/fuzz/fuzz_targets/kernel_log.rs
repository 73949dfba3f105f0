//! A line of the kernel's log or trace, from any text.
#![no_main]

use libfuzzer_sys::fuzz_target;
use replica::kernel_log::Gap;
use vg_keeper::{Failure, failed_read};

fuzz_target!(|text: &str| {
    let _ = Failure::parse(text);
    let read = Failure::parse(&format!("3,1,1,-;critical medium error, dev {text}"));
    assert!(read.is_none() || text.contains(" op 0x0:") || text.contains(" op 0x1:"));
    assert!(Gap::parse(&format!("2,1,1,-;md/raid1:mdX: dm-{text}")).is_none() || text.contains("unrecoverable"));
    assert!(failed_read(&format!("block_rq_error: {text}")).is_none() || text.contains(" R"));
});
