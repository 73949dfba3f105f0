//! Finds out what was on a disk, from signatures at its beginning and its end.

/// The magic bytes of a file system or RAID array, and their offset in bytes from the start of the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Signature {
    pub name: &'static str,
    pub offset: u64,
    pub magic: &'static [u8],
}

const fn signature(name: &'static str, offset: u64, magic: &'static [u8]) -> Signature {
    Signature { name, offset, magic }
}

/// The known signatures of file systems, RAID arrays and partition tables, with libblkid's names.
const KNOWN: &[Signature] = &[
    signature("ext4", 1080, b"\x53\xef"),
    signature("xfs", 0, b"XFSB"),
    signature("btrfs", 0x1_0040, b"_BHRfS_M"),
    signature("gfs2", 0x1_0000, b"\x01\x16\x19\x70"),
    signature("swap", 4086, b"SWAPSPACE2"),
    signature("swap", 4086, b"SWAP-SPACE"),
    signature("crypto_LUKS", 0, b"LUKS\xba\xbe"),
    signature("linux_raid_member", 4096, b"\xfc\x4e\x2b\xa9"),
    signature("linux_raid_member", 0, b"\xfc\x4e\x2b\xa9"),
    signature("LVM2_member", 24, b"LVM2 001"),
    signature("LVM2_member", 536, b"LVM2 001"),
    signature("LVM2_member", 1048, b"LVM2 001"),
    signature("LVM2_member", 1560, b"LVM2 001"),
    signature("ntfs", 3, b"NTFS    "),
    signature("vfat", 54, b"FAT1"),
    signature("vfat", 82, b"FAT32   "),
    signature("iso9660", 32_769, b"CD001"),
    signature("squashfs", 0, b"hsqs"),
    signature("gpt", 512, b"EFI PART"),
    signature("dos", 510, b"\x55\xaa"),
];

/// The number of bytes at the start of a disk that must be read to find all signatures in `KNOWN`.
pub const SIGNATURE_SPAN: u64 = 0x1_0048;

/// The superblocks of md that may be at the end of a disk of `size` bytes.
#[must_use]
pub fn at_end(size: u64) -> Vec<Signature> {
    let places = crate::disks::dev::md::places_at_end(size).filter(|(offset, _)| *offset >= SIGNATURE_SPAN);
    places.map(|(offset, magic)| signature("linux_raid_member", offset, magic)).collect()
}

/// The known signatures that are present in `start`, the first bytes of a disk.
#[must_use]
pub fn find(start: &[u8]) -> Vec<Signature> {
    let is_there = |signature: &&Signature| {
        let at = usize::try_from(signature.offset).unwrap_or(usize::MAX);
        start.get(at..).is_some_and(|rest| rest.starts_with(signature.magic))
    };
    KNOWN.iter().filter(is_there).copied().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signature_is_found_where_it_belongs_and_nowhere_else() {
        let mut disk = vec![0; usize::try_from(SIGNATURE_SPAN).unwrap()];
        assert_eq!(find(&disk), []);
        disk[1080..1082].copy_from_slice(b"\x53\xef");
        disk[0x1_0040..].copy_from_slice(b"_BHRfS_M");
        assert_eq!(find(&disk).iter().map(|found| found.name).collect::<Vec<_>>(), ["ext4", "btrfs"]);
        assert_eq!(find(&disk[1..]).iter().map(|found| found.name).collect::<Vec<_>>(), [""; 0]);
        assert_eq!(find(&disk[..1081]), []);
    }

    #[test]
    fn an_array_s_superblock_may_be_at_the_end() {
        let places = |size: u64| at_end(size).iter().map(|found| size - found.offset).collect::<Vec<_>>();
        assert_eq!(places(64 << 20), [65_536, 65_536, 8192]);
        assert_eq!(places((64 << 20) + 5 * 512), [65_536 + 5 * 512, 65_536 + 5 * 512, 8192 + 5 * 512]);
        assert_eq!(places(4096), [0; 0]);
    }
}
