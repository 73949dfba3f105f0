//! A line of the kernel's log, from any text.
#![no_main]

use libfuzzer_sys::fuzz_target;
use vg_keeper::Reported;

fuzz_target!(|text: &str| {
    let _ = Reported::parse(text);
    let read = Reported::parse(&format!("3,1,1,-;critical medium error, dev {text}"));
    assert!(read.is_none() || text.contains(" op 0x0:"));
});
