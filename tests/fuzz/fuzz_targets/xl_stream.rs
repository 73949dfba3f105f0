//! xl's stream: any bytes are records or an error, and the reader takes all of them.
#![no_main]

use libfuzzer_sys::fuzz_target;
use xen_host::stream::Reader;

fuzz_target!(|stream: &[u8]| {
    let mut reader = Reader::default();
    for mut piece in stream.chunks(61) {
        while reader.advance(&mut piece) != Ok(None) {}
        assert!(piece.is_empty());
    }
});
