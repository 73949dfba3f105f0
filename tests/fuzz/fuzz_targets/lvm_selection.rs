//! A selection from any text. One that is accepted comes back the same when it is written and read again.
#![no_main]

use libfuzzer_sys::fuzz_target;
use lvm2_format::selection::parse;

fuzz_target!(|text: &str| {
    if let Ok(expression) = parse(text) {
        assert_eq!(parse(&expression.to_string()), Ok(expression));
    }
});
