//! The name that a disk has in its guest: xen-vbd-interface(7). libxl checks it only when it builds the domain
//! (`libxl__device_disk_dev_number`), which `xl -N create` does not reach.

/// Each prefix, with how many disks it has and the highest partition.
const FAMILIES: [(&str, u32, u32); 3] = [("xvd", 1 << 20, 255), ("hd", 4, 63), ("sd", 16, 15)];

/// The prefix, the disk and the partition, which is 0 for the whole disk.
fn parts(vdev: &str) -> Option<(&'static str, u32, u32)> {
    let (prefix, disks, partitions) = FAMILIES.into_iter().find(|(prefix, ..)| vdev.starts_with(prefix))?;
    let name = &vdev[prefix.len()..];
    let (letters, digits) = name.split_at(name.find(|it: char| !it.is_ascii_lowercase()).unwrap_or(name.len()));
    // As the columns of a spreadsheet: a is 1, and aa is 27.
    let disk = letters.bytes().try_fold(0u32, |sum, it| sum.checked_mul(26)?.checked_add(u32::from(it - b'a') + 1))?;
    if digits.starts_with('0') {
        return None;
    }
    let partition = if digits.is_empty() { 0 } else { digits.parse().ok()? };
    ((1..=disks).contains(&disk) && partition <= partitions).then_some((prefix, disk, partition))
}

/// The place of a whole disk on an HVM guest's IDE or AHCI controller, from 0 on, if that has so many.
pub(crate) fn ata_position(vdev: &str) -> Option<u32> {
    parts(vdev).filter(|(prefix, _, partition)| *prefix != "sd" && *partition == 0).map(|(_, disk, _)| disk - 1)
}

/// A number as C reads it: decimal, octal or hexadecimal.
fn number(text: &str) -> Option<u32> {
    match text.strip_prefix("0x").or(text.strip_prefix("0X")) {
        Some(digits) => u32::from_str_radix(digits, 16).ok(),
        None => u32::from_str_radix(text, if text.starts_with('0') { 8 } else { 10 }).ok(),
    }
}

/// # Errors
/// Xen would not start a guest that has a disk of this name.
pub fn check(vdev: &str) -> Result<(), String> {
    let numbered = || {
        let (disk, partition) = vdev.strip_prefix('d')?.split_once('p')?;
        Some(number(disk)? < 1 << 20 && number(partition)? < 256)
    };
    if parts(vdev).is_some() || numbered() == Some(true) || number(vdev).is_some_and(|it| i32::try_from(it).is_ok()) {
        return Ok(());
    }
    Err(format!("Xen cannot start a guest with a disk named `{vdev}': use a name such as xvdb or xvdb1"))
}

/// # Errors
/// As [`check`]. Or one of `others` is a partition of the new disk, or the other way round: Linux shows only one of the two.
pub fn check_beside<'a>(vdev: &str, mut others: impl Iterator<Item = &'a str>) -> Result<(), String> {
    check(vdev)?;
    match others.find(|other| overlap(vdev, other)) {
        Some(other) => {
            Err(format!("a guest cannot have both {other} and {vdev}, a disk and its partition: use another letter"))
        }
        None => Ok(()),
    }
}

/// Whether one name is that of a disk, and the other that of one of its partitions.
fn overlap(one: &str, other: &str) -> bool {
    let Some((prefix, disk, partition)) = parts(one) else { return false };
    let Some((other_prefix, other_disk, other_partition)) = parts(other) else { return false };
    prefix == other_prefix && disk == other_disk && (partition == 0) != (other_partition == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_are_those_of_libxl() {
        for good in "xvda xvdb255 xvdaa xvdzzzz hdd hda63 sdp sda15 d1p0 d0x10p2 51712 0xca00".split(' ') {
            assert_eq!(check(good), Ok(()));
        }
        for bad in "xvdB xvdb0 xvdb01 xvdb1a xvdb256 xvdzzzzzzzzz xvd hde hda64 sdq sda16 vda d1 d1p256 2147483648 é"
            .split(' ')
        {
            assert!(check(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_disk_excludes_its_partitions() {
        let fits = |new, other| check_beside(new, [other].into_iter()).is_ok();
        assert!(!fits("xvda1", "xvda") && !fits("xvda", "xvda2"));
        assert!(fits("xvda1", "xvda2") && fits("xvdb", "xvda1") && fits("xvda", "xvda") && fits("xvdaa", "xvda1"));
    }
}
