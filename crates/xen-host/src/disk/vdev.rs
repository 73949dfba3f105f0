//! Checks the name that a disk has in its guest, such as `xvdb1`: see xen-vbd-interface(7). libxl checks the name only when
//! it builds the domain (`libxl__device_disk_dev_number`), which the dry run `xl -N create` does not reach.

/// The names with one prefix.
struct Family {
    prefix: &'static str,
    disks: u32,
    last_partition: u32,
}

const FAMILIES: [Family; 3] = [
    Family { prefix: "xvd", disks: 1 << 20, last_partition: 255 },
    Family { prefix: "hd", disks: 4, last_partition: 63 },
    Family { prefix: "sd", disks: 16, last_partition: 15 },
];

/// The parts of a name such as `xvdb1`.
struct Name {
    prefix: &'static str,
    /// Counted from 1.
    disk: u32,
    /// 0 for the whole disk.
    partition: u32,
}

/// `None`: this is no valid name of one of the [`FAMILIES`].
fn parse(vdev: &str) -> Option<Name> {
    let family = FAMILIES.into_iter().find(|family| vdev.starts_with(family.prefix))?;
    let name = &vdev[family.prefix.len()..];
    let letter_count = name.find(|it: char| !it.is_ascii_lowercase()).unwrap_or(name.len());
    let (letters, digits) = name.split_at(letter_count);
    // As the columns of a spreadsheet: a is 1, and aa is 27.
    let mut disk = 0u32;
    for letter in letters.bytes() {
        disk = disk.checked_mul(26)?.checked_add(u32::from(letter - b'a') + 1)?;
    }
    if digits.starts_with('0') {
        return None;
    }
    let partition = if digits.is_empty() { 0 } else { digits.parse().ok()? };
    let is_in_range = (1..=family.disks).contains(&disk) && partition <= family.last_partition;
    is_in_range.then_some(Name { prefix: family.prefix, disk, partition })
}

/// The position that a disk would have on an HVM guest's IDE or AHCI controller, counted from 0. `None` for a partition
/// and for a SCSI disk.
pub(crate) fn ata_position(vdev: &str) -> Option<u32> {
    let name = parse(vdev)?;
    if name.prefix == "sd" || name.partition != 0 {
        return None;
    }
    Some(name.disk - 1)
}

/// A number as C reads it: decimal, octal or hexadecimal.
fn number(text: &str) -> Option<u32> {
    match text.strip_prefix("0x").or(text.strip_prefix("0X")) {
        Some(digits) => u32::from_str_radix(digits, 16).ok(),
        None => u32::from_str_radix(text, if text.starts_with('0') { 8 } else { 10 }).ok(),
    }
}

/// Whether this is a valid name of the form `d1p2`: disk 1, partition 2.
fn is_numbered(vdev: &str) -> bool {
    let Some(numbers) = vdev.strip_prefix('d') else { return false };
    let Some((disk, partition)) = numbers.split_once('p') else { return false };
    number(disk).is_some_and(|disk| disk < 1 << 20) && number(partition).is_some_and(|partition| partition < 256)
}

/// # Errors
/// Xen would not start a guest that has a disk of this name.
pub fn check(vdev: &str) -> Result<(), String> {
    let is_device_number = number(vdev).is_some_and(|it| i32::try_from(it).is_ok());
    if parse(vdev).is_some() || is_numbered(vdev) || is_device_number {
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
    let Some(one) = parse(one) else { return false };
    let Some(other) = parse(other) else { return false };
    let is_same_disk = one.prefix == other.prefix && one.disk == other.disk;
    is_same_disk && (one.partition == 0) != (other.partition == 0)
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
