use super::*;

fn identity() -> Identity<'static> {
    Identity {
        serial: "7.3:node1",
        firmware: "0.1.0",
        model: "a disk",
        sectors: 5_000_000_000,
        write_cache: false,
        physical_exponent: 3,
        rotating: Some(false),
        trim: Trim::Zeroes,
    }
}

#[test]
fn a_written_sector_is_read_back_with_a_valid_checksum() {
    let read = Identified::parse(&identity().encode());
    let wanted = Identified {
        serial: "7.3:node1".into(),
        firmware: "0.1.0".into(),
        model: "a disk".into(),
        sectors: 5_000_000_000,
        lba48: true,
        write_cache: false,
        smart: true,
        physical_exponent: 3,
        world_wide_name: Some(0x3000_0000_0000_0000 | world_wide_name("7.3:node1")),
        trim: Trim::Zeroes,
        disk: None,
        checksum_valid: Some(true),
    };
    assert_eq!(read, wanted);
}

#[test]
fn a_disk_over_128_gib_fills_the_28_bit_count() {
    let sector = identity().encode();
    assert_eq!(sector[120..124], 0x0fff_ffffu32.to_le_bytes());
    let small = Identity { sectors: 2048, ..identity() }.encode();
    assert_eq!(small[120..124], 2048u32.to_le_bytes());
    assert_eq!(small[200..208], 2048u64.to_le_bytes());
}

#[test]
fn a_world_wide_name_is_locally_assigned_stable_and_distinct() {
    // FNV-1a's published value for "foobar" is 85944171f73967e8.
    assert_eq!(world_wide_name("foobar"), 0x3594_4171_f739_67e8);
    assert_ne!(world_wide_name("7.3:node1"), world_wide_name("7.4:node1"));
    let sector = identity().encode();
    let name = world_wide_name("7.3:node1").to_be_bytes();
    assert_eq!([sector[217], sector[216], sector[219], sector[218]], name[..4], "highest word first");
}

#[test]
fn trim_and_the_write_cache_are_announced_only_if_the_disk_has_them() {
    for (trim, words) in [(Trim::None, (0, 0, 0)), (Trim::Undetermined, (0, 1, 1)), (Trim::Zeroes, (0x4020, 1, 1))] {
        let sector = Identity { trim, write_cache: true, ..identity() }.encode();
        let word = |at: usize| u16::from_le_bytes([sector[2 * at], sector[2 * at + 1]]);
        assert_eq!((word(69), word(105), word(169)), words);
        assert_eq!((word(82), word(85)), (0x21, 0x21));
        assert_eq!((word(83) >> 13 & 1, word(86) >> 13 & 1), (1, 1), "FLUSH CACHE EXT");
        assert_eq!((word(106), word(217)), (0x6003, 1));
        let read = Identified::parse(&sector);
        assert_eq!((read.trim, read.write_cache, read.smart), (trim, true, true));
    }
    assert!(!Identified::parse(&identity().encode()).write_cache);
}

#[test]
fn a_size_over_2_tib_is_exact_and_one_over_48_bits_is_capped() {
    for (sectors, read) in [(1 << 32, 1 << 32), ((1 << 33) + 5, (1 << 33) + 5), (u64::MAX, 0xffff_ffff_ffff)] {
        assert_eq!(Identified::parse(&Identity { sectors, ..identity() }.encode()).sectors, read);
    }
}

#[test]
fn long_text_is_cut_and_unprintable_bytes_are_replaced() {
    let sector = Identity { serial: "a\u{e9}\n0123456789012345678901234", ..identity() }.encode();
    assert_eq!(Identified::parse(&sector).serial, "a???0123456789012345");
}

#[test]
fn a_flipped_bit_fails_the_checksum() {
    let mut sector = identity().encode();
    sector[200] ^= 1;
    assert_eq!(Identified::parse(&sector).checksum_valid, Some(false));
    assert_eq!(Identified::parse(&[0; 512]).checksum_valid, None);
}

fn disk(serial: &str, model: &str, id: Option<DiskId>) -> Identified {
    let identity = Identity {
        serial,
        firmware: "1",
        model,
        sectors: 2048,
        write_cache: false,
        physical_exponent: 0,
        rotating: None,
        trim: Trim::None,
    };
    let mut sector = identity.encode();
    if let Some(id) = id {
        put_disk_id(&mut sector, id);
    }
    Identified::parse(&sector)
}

#[test]
fn an_identity_is_kept_in_the_sector() {
    let id = DiskId::of(&[b"a"]);
    let read = disk("0.0:node1", "fivenines aoe-vblade", Some(id));
    assert_eq!((read.disk, read.checksum_valid), (Some(id), Some(true)));
    assert_eq!(disk("0.0:node1", "another vendor's", Some(id)).disk, None);
    assert_eq!(disk("0.0:node1", "fivenines aoe-vblade", None).disk, None);
}

#[test]
fn hosts_whose_names_differ_behind_the_cut_have_two_disks() {
    let one = "0.0:xen-storage-node01";
    let another = "0.0:xen-storage-node02";
    let first = disk(one, "", None);
    let second = disk(another, "", None);
    assert_eq!(first.serial, second.serial);
    assert_eq!((first.is_same_disk(&second), first.is_same_disk(&first)), (Some(false), Some(true)));
    // vblade has no world wide name.
    let nameless = |serial| Identified { world_wide_name: None, ..disk(serial, "", None) };
    assert_eq!(nameless(one).is_same_disk(&nameless(another)), None);
    assert_eq!(nameless("0.0:a").is_same_disk(&nameless("0.0:a")), Some(true));
    assert_eq!(nameless("0.0:a").is_same_disk(&nameless("0.0:b")), Some(false));
    assert_eq!(first.is_same_disk(&nameless(one)), Some(false));
}

#[test]
fn an_identity_decides_whatever_the_names_are() {
    let disk = |serial, id: &[u8]| disk(serial, "fivenines aoe-vblade", Some(DiskId::of(&[id])));
    assert_eq!(disk("0.0:node1", b"array").is_same_disk(&disk("0.0:node2", b"array")), Some(true));
    assert_eq!(disk("0.0:localhost", b"a").is_same_disk(&disk("0.0:localhost", b"b")), Some(false));
    let larger = Identified { sectors: 4096, ..disk("0.0:node1", b"array") };
    assert_eq!(larger.is_same_disk(&disk("0.0:node1", b"array")), Some(false));
}
