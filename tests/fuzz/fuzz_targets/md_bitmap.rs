//! A mirror's bitmap from any bytes; each stretch ends after its beginning.
#![no_main]

use libfuzzer_sys::fuzz_target;
use md_format::bitmap::{Bitmap, Stretch};

fuzz_target!(|bytes: &[u8]| {
    let Some((from, rest)) = bytes.split_first_chunk::<8>() else { return };
    let from = u64::from_le_bytes(*from) >> (from[0] % 64).max(1);
    let volume = [b"bitm\x04\0\0\0", rest].concat();
    let Ok(Some(bitmap)) = Bitmap::at(&&volume[..], 0, 0) else { return };
    let (Stretch::Clean(end) | Stretch::Dirty(end)) = bitmap.stretch(&&volume[..], from).unwrap();
    assert!(end > from);
});
