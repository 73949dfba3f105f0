//! The format of a disk image, from its first and its last sector.
//!
//! An image can name other files, and qemu-img would copy those files of the host into the guest. It opens some of them
//! even for `qemu-img info`. So the header is checked before qemu-img sees the image. The layouts are those of QEMU's
//! `docs/interop/qcow2`, of "Virtual Disk Format 5.0", and of the "Virtual Hard Disk Image Format Specification".

/// How many bytes [`of`] needs from each end of the file.
pub const SECTOR: usize = 512;

/// Why an image is not imported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("names another file ({0}): if you trust it, make one file of it with qemu-img convert -O qcow2")]
    OtherFile(&'static str),
    #[error("is encrypted: decrypt it with qemu-img convert")]
    Encrypted,
    #[error("is packed with {0}: unpack it first")]
    Packed(&'static str),
    #[error("has the format {0}: if you trust it, convert it with qemu-img convert -O qcow2")]
    Foreign(&'static str),
    #[error("is too short for a disk image")]
    Short,
    #[error("is damaged or incomplete: copy it again")]
    Incomplete,
    #[error("belongs to a VM with snapshots: delete or consolidate them all in its hypervisor, or export it as an OVA")]
    Snapshot,
}

/// The offset and the magic bytes of files that would otherwise be taken for raw disks.
const REFUSED: [(usize, &[u8], Refusal); 15] = [
    (0, b"\x1f\x8b\x08", Refusal::Packed("gzip")),
    (0, b"\xfd7zXZ\0", Refusal::Packed("xz")),
    (0, b"\x28\xb5\x2f\xfd", Refusal::Packed("zstd")),
    (0, b"BZh", Refusal::Packed("bzip2")),
    (0, b"PK\x03\x04", Refusal::Packed("zip")),
    (0, b"7z\xbc\xaf", Refusal::Packed("7z")),
    (0, b"Rar!\x1a", Refusal::Packed("rar")),
    (257, b"ustar", Refusal::Packed("tar")),
    (0, b"QED\0", Refusal::Foreign("qed")),
    (0, b"QFI\xfb\0\0\0\x01", Refusal::Foreign("qcow")),
    (64, b"\x7f\x10\xda\xbe", Refusal::Foreign("vdi")),
    (0, b"VMA\0", Refusal::Packed("Proxmox's vma")),
    (0, b"COWD", Refusal::Snapshot),
    // VMware's sesparse.
    (0, b"\xbe\xba\xfe\xca\0\0\0\0", Refusal::Snapshot),
    (0, b"# Disk Descriptor", Refusal::OtherFile("extents")),
];
/// The bit among the incompatible features of qcow2 which says that the data is in another file.
const DATA_FILE: u8 = 4;
/// The type of a VHD that holds only the changes to its parent. qemu-img would read all other blocks as zeros.
const DIFFERENCING: u8 = 4;

/// The name that qemu-img has for the format of the image that begins with `first` and ends with `last`.
///
/// # Errors
/// The file is not a whole disk by itself. The parent of a vmdk or a vhdx is not found here: qemu-img reports it without
/// opening it.
pub fn of(first: &[u8], last: &[u8]) -> Result<&'static str, Refusal> {
    let has = |at: usize, magic: &[u8]| first.get(at..).is_some_and(|rest| rest.starts_with(magic));
    if let Some((.., refusal)) = REFUSED.iter().find(|(at, magic, _)| has(*at, magic)) {
        return Err(*refusal);
    }
    if first.len() < SECTOR || last.len() < SECTOR {
        return Err(Refusal::Short);
    }
    // A VHD of fixed size has its header only at the end.
    let vhd = [first, last].into_iter().find(|sector| sector.starts_with(b"conectix"));
    match (&first[..4], vhd) {
        (b"QFI\xfb", _) if !has(8, &[0; 8]) => Err(Refusal::OtherFile("a backing file")),
        (b"QFI\xfb", _) if first[7] > 2 && first[79] & DATA_FILE != 0 => Err(Refusal::OtherFile("a data file")),
        (b"QFI\xfb", _) if !has(32, &[0; 4]) => Err(Refusal::Encrypted),
        (b"QFI\xfb", _) => Ok("qcow2"),
        // If the capacity is zero, qemu-img opens the extents that the embedded descriptor lists.
        (b"KDMV", _) if has(12, &[0; 8]) => Err(Refusal::OtherFile("extents")),
        (b"KDMV", _) => Ok("vmdk"),
        (b"vhdx", _) => Ok("vhdx"),
        (_, Some(header)) if header[63] == DIFFERENCING => Err(Refusal::OtherFile("a parent")),
        // Early versions of Virtual PC wrote a footer of 511 bytes.
        (b"cone", Some(_)) if !last[..9].windows(8).any(|word| word == b"conectix") => Err(Refusal::Incomplete),
        (_, Some(_)) => Ok("vpc"),
        (_, None) => Ok("raw"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// The start of what `qemu-img create -f qcow2 FILE 1M` writes. tests/xen/domu-images.sh has whole files.
    const QCOW2: &[u8] = b"QFI\xfb\0\0\0\x03\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x10\0\0\0\0\0\x10\0\0";

    fn sector(start: &[u8]) -> Vec<u8> {
        [start, &[0; SECTOR][start.len()..]].concat()
    }

    #[test]
    fn a_header_that_is_cut_at_any_length_is_refused() {
        for whole in [QCOW2, b"KDMV", b"conectix", b""].map(sector) {
            for length in 0..SECTOR {
                assert_eq!(of(&whole[..length], &whole[..length]), Err(Refusal::Short));
            }
        }
    }

    #[test]
    fn a_vhd_with_a_parent_and_a_vmdk_without_own_data_are_refused() {
        let mut vhd = sector(b"conectix");
        assert_eq!(of(&sector(b""), &vhd), Ok("vpc"));
        vhd[63] = DIFFERENCING;
        assert_eq!(of(&vhd, &vhd), Err(Refusal::OtherFile("a parent")));
        assert_eq!(of(&sector(b"KDMV"), &sector(b"")), Err(Refusal::OtherFile("extents")));
    }

    proptest! {
        #[test]
        fn a_backing_file_is_found_at_any_offset(offset in prop_oneof![Just(0), any::<u64>()], last: [u8; 32]) {
            let mut first = sector(QCOW2);
            first[8..16].copy_from_slice(&offset.to_be_bytes());
            prop_assert_eq!(of(&first, &sector(&last)).ok(), (offset == 0).then_some("qcow2"));
        }
    }
}
