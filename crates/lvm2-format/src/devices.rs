//! Parses LVM2's devices file (lvmdevices(8)), which lists the disks that LVM2 may use. A line names one device:
//!
//! ```text
//! IDTYPE=sys_wwid IDNAME=naa.600508b4 DEVNAME=/dev/sda2 PVID=S5dUH66sUNVySzk2UQF2jfjHxjtkddgS PART=2
//! ```

/// One device in the devices file. A field is `None` if it is missing from the line, or its value is a dot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Entry<'a> {
    /// The kind of `id_name`, such as `sys_wwid`.
    pub id_type: Option<&'a str>,
    pub id_name: Option<&'a str>,
    /// The path at which the device was last seen.
    pub dev_name: Option<&'a str>,
    /// The id in the device's LVM label, without dashes.
    pub pv_id: Option<&'a str>,
    /// The number of the partition.
    pub part: Option<&'a str>,
}

/// Parses the text of a devices file. Lines that name no device are skipped.
pub fn entries(text: &str) -> impl Iterator<Item = Entry<'_>> {
    text.lines().filter(|line| !line.starts_with('#')).filter_map(|line| {
        let field = |key: &str| {
            let value = line.split_whitespace().find_map(|word| word.strip_prefix(key));
            value.filter(|value| !matches!(*value, "" | "."))
        };
        let [id_type, id_name, dev_name, pv_id, part] = ["IDTYPE=", "IDNAME=", "DEVNAME=", "PVID=", "PART="].map(field);
        let names_a_device = id_name.is_some() || dev_name.is_some() || pv_id.is_some();
        names_a_device.then_some(Entry { id_type, id_name, dev_name, pv_id, part })
    })
}
