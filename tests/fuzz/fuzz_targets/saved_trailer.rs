//! The file of a saved domain: any bytes are a trailer or an error, and a trailer that was read reads back the same.
#![no_main]

use std::io::Cursor;

use libfuzzer_sys::fuzz_target;
use xen_domctl::Trailer;

const XL: &[u8] = b"Xen saved domain, xl format\n \0 \r";

fuzz_target!(|bytes: &[u8]| {
    let _ = Trailer::of(Cursor::new([XL, bytes].concat()));
    // A fuzzer would not guess the checksum, so the bytes are also tried as the JSON of a correct file.
    let image = XL.len() as u64;
    let length = bytes.len() as u32;
    let numbers = [&image.to_le_bytes()[..], &length.to_le_bytes(), &crc32fast::hash(bytes).to_le_bytes()].concat();
    let Ok(trailer) = Trailer::of(Cursor::new([XL, bytes, &numbers, b"fivenines save 1"].concat())) else { return };
    let again = Trailer::of(Cursor::new([XL, &trailer.to_bytes(image)].concat()));
    assert_eq!(again.expect("what is written is read"), trailer);
});
