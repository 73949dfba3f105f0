//! The metadata part of a raid1 leg from any bytes; what is written to it is read again, and no dirty bitmap becomes clean.
#![no_main]

use libfuzzer_sys::fuzz_target;
use md_format::Meta;

fuzz_target!(|bytes: &[u8]| {
    let _ = Meta::ran_alone(bytes);
    let Some((sectors, rest)) = bytes.split_first_chunk::<8>() else { return };
    let sectors = u64::from_le_bytes(*sectors) >> (sectors[0] % 64);
    let Some((superblock, bitmap)) = rest.split_at_checked(92) else { return };
    let mut part = [b"DmRd", superblock, &[0; 4000], b"bitm", bitmap].concat();
    let Some(meta) = Meta::read(&part, sectors) else { return };
    let mut merged = part.clone();
    let offset = meta.events;
    merged[4096 + 256..].fill(0);
    Meta::merge(&mut merged, &part, sectors);
    assert_eq!(Meta::is_clean_at(&merged, sectors, offset), Meta::is_clean_at(&part, sectors, offset));
    let meta = Meta { failed: 2, is_resyncing: false, events_cleared: 0, ..meta };
    meta.write(&mut part, sectors);
    let read = Meta::read(&part, sectors).expect("it was written");
    // A volume that has grown may get a bit for its former last region.
    let is_dirty = read.is_dirty && (meta.is_dirty || meta.sectors >= sectors);
    assert_eq!(Meta { has_writes: meta.has_writes, is_dirty, ..read }, meta);
});
