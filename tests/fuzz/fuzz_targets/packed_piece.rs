//! A piece of a migration's memory: any bytes are unpacked or refused, and any piece comes back as it was.
#![no_main]

use libfuzzer_sys::fuzz_target;
use xen_wire::packer::Packer;

fuzz_target!(|bytes: &[u8]| {
    let mut packer = Packer::default();
    let piece = packer.unpack(bytes.to_vec()).unwrap_or_else(|| bytes[..bytes.len().min(256 << 10)].to_vec());
    let mut packed = piece.clone();
    packer.pack(&mut packed, true);
    assert_eq!(packer.unpack(packed), Some(piece));
});
