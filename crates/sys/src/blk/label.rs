//! Reads a disk's model and serial number from sysfs. They are printed on the disk, so messages give them to the person
//! who has to find and replace it.

use std::fs;
use std::path::Path;

/// The most characters of a model or a serial number.
const LONGEST: usize = 40;

/// The model and serial number of the disk with this folder in sysfs, or of the only disk below it.
#[must_use]
pub fn model_and_serial(device: &Path) -> Option<String> {
    if device.join("partition").exists() {
        return model_and_serial(&device.join(".."));
    }
    let below: Vec<_> = fs::read_dir(device.join("slaves")).into_iter().flatten().flatten().collect();
    if let [only] = &below[..] {
        return model_and_serial(&only.path());
    }
    let read = |file: &str, skipped: usize| read_printable(&device.join(file), skipped);
    // The serial number is in one of three files: for NVMe, for virtio, and for SCSI and SATA after a header of 4
    // bytes.
    let serial = read("device/serial", 0).or_else(|| read("serial", 0)).or_else(|| read("device/vpd_pg80", 4));
    let model = read("device/model", 0);
    match (model, serial) {
        (Some(model), Some(serial)) => Some(format!("{model}, serial {serial}")),
        (None, Some(serial)) => Some(format!("serial {serial}")),
        (model, None) => model,
    }
}

/// The printable text of a file after its first `skipped` bytes. `None`: there is none.
fn read_printable(file: &Path, skipped: usize) -> Option<String> {
    let bytes = fs::read(file).ok()?.into_iter().skip(skipped);
    let printable: String = bytes.filter(|byte| (b' '..=b'~').contains(byte)).map(char::from).collect();
    let text: String = printable.trim().chars().take(LONGEST).collect();
    if text.is_empty() { None } else { Some(text) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_disk_has_its_serial_number_elsewhere() {
        let sys = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("nvme0n1/device/model", &b"Samsung SSD 980    \n"[..]),
            ("nvme0n1/device/serial", b"S649  \n"),
            ("md3/slaves/vda/serial", b"abc"),
            ("sda/device/model", b"WDC WD40\n"),
            ("sda/device/vpd_pg80", b"\0\x80\0\x24   WD-1\x1b"),
            ("sda/sda3/partition", b"3\n"),
        ] {
            fs::create_dir_all(sys.path().join(file).parent().unwrap()).unwrap();
            fs::write(sys.path().join(file), text).unwrap();
        }
        let found = ["nvme0n1", "md3", "sda/sda3", "loop0"].map(|it| model_and_serial(&sys.path().join(it)));
        assert_eq!(
            found.map(Option::unwrap_or_default),
            ["Samsung SSD 980, serial S649", "serial abc", "WDC WD40, serial WD-1", ""]
        );
    }
}
