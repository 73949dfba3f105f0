//! Finds settings with which a domain could never start. xl reads them without complaint, and libxl refuses them only when it
//! builds the domain, which the dry run `xl -N create` does not reach. The rules are those that Xen 4.17 and 4.20 have in common.

use nines_proto::records::Access;

use super::Domain;
use crate::disk::vdev;
use crate::file::Value;
use crate::needs::vif_value;

/// Xen's `HVM_MAX_VCPUS`.
const MAX_VCPUS: i64 = 128;
/// For `cap` and `cpu_weight`, libxl takes this value as "not set".
const UNSET: i64 = -1;

fn refuse_if(is_wrong: bool, why: &str) -> Result<(), String> {
    if is_wrong { Err(why.to_owned()) } else { Ok(()) }
}

impl Domain {
    /// # Errors
    /// Why Xen would not start the domain.
    pub fn check_buildable(&self) -> Result<(), String> {
        self.check_cpus()?;
        self.check_disk_names()?;
        self.check_memory_layout()?;
        if self.is_hvm() {
            self.check_firmware()?;
            self.check_emulated_disks()?;
            self.check_screen()?;
            self.check_usb()
        } else {
            let is_emulated = self.vifs().iter().any(|vif| vif_value(vif, "type") == Some("ioemu"));
            refuse_if(is_emulated, "only an HVM guest can have a NIC with type=ioemu: leave that out")
        }
    }

    /// xl also reads a number in quotes.
    fn integer(&self, key: &str) -> Option<i64> {
        match self.get(key)? {
            Value::Number(number) => Some(*number),
            // With a leading zero it is octal or hexadecimal, and is left to Xen.
            Value::Text(text) => text.parse().ok().filter(|number: &i64| number.to_string() == *text),
            Value::List(_) => None,
        }
    }

    fn is_on(&self, key: &str) -> bool {
        self.integer(key).is_some_and(|number| number != 0)
    }

    /// The ranges are those of `sched_credit2_domain_set` in libxl_sched.c.
    fn check_cpus(&self) -> Result<(), String> {
        let cpus = self.integer("vcpus").max(self.integer("maxvcpus")).unwrap_or(1);
        if !self.is_pv() && cpus > MAX_VCPUS {
            return Err(format!("Xen gives a guest at most {MAX_VCPUS} CPUs"));
        }
        // vnuma can raise the number of CPUs.
        let most = if self.lists("vnuma") { i64::MAX } else { cpus.saturating_mul(100) };
        if let Some(cap) = self.integer("cap").filter(|cap| !(UNSET..=most).contains(cap)) {
            return Err(format!(
                "Xen cannot start it with cap={cap}: the range is 0 to {most}, which is 100 for each CPU"
            ));
        }
        if let Some(weight) = self.integer("cpu_weight").filter(|it| *it != UNSET && !(1..=65535).contains(it)) {
            return Err(format!("Xen cannot start it with cpu_weight={weight}: the range is 1 to 65535"));
        }
        let is_removed = self.text("tsc_mode") == Some("native_paravirt") || self.integer("tsc_mode") == Some(3);
        refuse_if(is_removed, "Xen no longer has tsc_mode=native_paravirt: leave that out")
    }

    fn check_disk_names(&self) -> Result<(), String> {
        for (index, disk) in self.disks.iter().enumerate() {
            if self.disks[..index].iter().any(|earlier| earlier.vdev == disk.vdev) {
                return Err(format!("Xen cannot start a guest with two disks named {}", disk.vdev));
            }
            vdev::check(&disk.vdev)?;
        }
        Ok(())
    }

    /// `libxl__domain_config_setdefault` in libxl_create.c. With `maxmem` above `memory`, a guest that is not PV gets its
    /// pages on demand.
    fn check_memory_layout(&self) -> Result<(), String> {
        let has_pci = self.lists("pci");
        let is_disabled = self.text("passthrough") == Some("disabled");
        refuse_if(has_pci && is_disabled, "`pci' contradicts passthrough=disabled")?;
        if self.is_pv() {
            return refuse_if(self.lists("vnuma"), "Xen gives a PV guest no `vnuma'");
        }
        refuse_if(has_pci && !self.is_hvm(), "Xen gives a PVH guest no `pci' cards: use type=hvm or type=pv")?;
        let has_mode = matches!(self.text("altp2m"), Some("mixed" | "external" | "limited"));
        let has_altp2m = has_mode || (self.is_hvm() && self.is_on("altp2mhvm"));
        refuse_if(has_altp2m && self.is_on("nestedhvm"), "Xen cannot combine `nestedhvm' with `altp2m'")?;
        let is_on_demand = match (self.integer("memory"), self.integer("maxmem")) {
            (Some(size), Some(most)) => size < most,
            _ => false,
        };
        let needs_all_pages = [("pci", has_pci), ("vnuma", self.lists("vnuma")), ("altp2m", has_altp2m)];
        match needs_all_pages.into_iter().find(|(_, is_used)| *is_used && is_on_demand) {
            Some((key, _)) => Err(format!("with `{key}', Xen needs maxmem to be the same as memory")),
            None => Ok(()),
        }
    }

    fn has_old_qemu(&self) -> bool {
        self.text("device_model_version") == Some("qemu-xen-traditional")
    }

    /// `libxl__domain_build_info_setdefault` in libxl_create.c.
    fn check_firmware(&self) -> Result<(), String> {
        let is_mismatch = self.text("bios").is_some_and(|bios| (bios == "rombios") != self.has_old_qemu());
        refuse_if(is_mismatch, "bios=rombios and qemu-xen-traditional work only with each other: leave both out")?;
        let has_arguments = self.get("ramdisk").is_some() || self.get("cmdline").is_some();
        refuse_if(
            has_arguments && self.get("kernel").is_none(),
            "an HVM guest without a `kernel' takes no arguments for one",
        )
    }

    /// `libxl__build_device_model_args_new` in libxl_dm.c, as are the following.
    fn check_emulated_disks(&self) -> Result<(), String> {
        let emulated = if self.text("hdtype") == Some("ahci") { 6 } else { 4 };
        let disks = self.disks.iter().filter(|disk| disk.path().is_some() && !disk.specification.contains("cdrom"));
        let mut read_only = disks.filter(|disk| disk.access == Access::Read);
        match read_only.find(|disk| vdev::ata_position(&disk.vdev).is_some_and(|position| position < emulated)) {
            Some(disk) if !self.has_old_qemu() => Err(format!(
                "qemu cannot give an HVM guest {} as a read-only disk: name it xvdg or later, or make it a cdrom",
                disk.vdev
            )),
            _ => Ok(()),
        }
    }

    fn check_screen(&self) -> Result<(), String> {
        let least = match self.text("vga") {
            Some("none") => 0,
            Some("qxl") => 128,
            Some("stdvga") => 16,
            None if self.is_on("stdvga") => 16,
            _ => 8,
        };
        if let Some(size) = self.integer("videoram").filter(|size| *size < least && !self.has_old_qemu()) {
            return Err(format!("Xen cannot start it with videoram={size}: its graphics card needs {least} MiB"));
        }
        let has_two_displays = self.text("vnclisten").is_some_and(|it| it.contains(':')) && self.is_on("vncdisplay");
        let has_vnc = self.integer("vnc") != Some(0);
        refuse_if(has_vnc && has_two_displays, "`vnclisten' has a display already: leave `vncdisplay' out")?;
        if !self.is_on("spice") {
            return Ok(());
        }
        let has_port = self.get("spiceport").is_some() || self.get("spicetls_port").is_some();
        refuse_if(!has_port, "`spice' needs `spiceport' or `spicetls_port'")?;
        let has_password = self.get("spicepasswd").is_some() && self.text("spicepasswd") != Some("");
        refuse_if(!has_password && !self.is_on("spicedisable_ticketing"), "`spice' needs `spicepasswd'")
    }

    fn check_usb(&self) -> Result<(), String> {
        let redirected = if self.is_on("spice") { self.integer("spiceusbredirection").unwrap_or(0) } else { 0 };
        let version = self.integer("usbversion").unwrap_or(0);
        let has_old_keys = self.is_on("usb") || self.text("usbdevice").is_some() || self.lists("usbdevice");
        refuse_if(
            has_old_keys && (version != 0 || redirected != 0),
            "Xen cannot combine `usbversion' or `spiceusbredirection' with `usb' or `usbdevice'",
        )?;
        refuse_if(!(0..=3).contains(&version), "`usbversion' must be 1, 2 or 3")?;
        refuse_if(!(0..=4).contains(&redirected), "`spiceusbredirection' must be 0 to 4")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(lines: &str) -> Result<(), String> {
        let kernel = if lines.contains("'hvm'") { "" } else { "kernel = '/k';" };
        let file = crate::file::parse(format!("name = 'web'; {kernel} {lines}").as_bytes()).unwrap();
        Domain::resolved(&file).unwrap().check_buildable()
    }

    /// Each row has common lines, an ending that Xen accepts, one that it refuses, and a word of the refusal.
    #[test]
    fn what_libxl_refuses_is_refused_and_its_neighbour_is_not() {
        let rows = [
            ("", "cap = 100", "cap = 101", "0 to 100"),
            ("vcpus = 2;", "cap = '200'", "cap = '201'", "0 to 200"),
            ("vcpus = 1; cap = 400;", "maxvcpus = 4", "maxvcpus = 3", "0 to 300"),
            ("", "cap = '-1'", "cap = '-2'", "cap=-2"),
            ("", "cpu_weight = 1", "cpu_weight = 0", "cpu_weight"),
            ("", "cpu_weight = 65535", "cpu_weight = 65536", "cpu_weight"),
            ("", "vcpus = 128", "vcpus = 129", "128 CPUs"),
            ("", "tsc_mode = 'native'", "tsc_mode = 'native_paravirt'", "tsc_mode"),
            ("", "disk = ['/a,,xvda', '/b,,xvdb']", "disk = ['/a,,xvda', '/b,,xvda']", "two disks"),
            ("vif = ['type=ioemu'];", "type = 'hvm'", "type = 'pv'", "ioemu"),
            ("pci = ['03:00.0'];", "type = 'pv'", "type = 'pvh'", "PVH"),
            ("pci = ['03:00.0'];", "passthrough = 'enabled'", "passthrough = 'disabled'", "contradicts"),
            ("type = 'hvm'; pci = ['03:00.0']; memory = 512;", "maxmem = 512", "maxmem = 513", "maxmem"),
            ("type = 'hvm'; altp2m = 'mixed';", "nestedhvm = 0", "nestedhvm = 1", "nestedhvm"),
            ("type = 'hvm';", "bios = 'seabios'", "bios = 'rombios'", "rombios"),
            ("type = 'hvm';", "disk = ['/a,,xvde,r', '/b,,hdc:cdrom,r']", "disk = ['/a,,xvdd,r']", "read-only"),
            ("type = 'hvm'; disk = ['/a,,xvde,r'];", "hdtype = 'ide'", "hdtype = 'ahci'", "read-only"),
            ("type = 'hvm'; videoram = 8;", "vga = 'cirrus'", "stdvga = 1", "16 MiB"),
            ("type = 'hvm'; vncdisplay = 2;", "vnclisten = '10.0.0.1'", "vnclisten = '10.0.0.1:1'", "vncdisplay"),
            ("type = 'hvm'; spice = 1; spicepasswd = 'x';", "spiceport = 6000", "", "spiceport"),
            ("type = 'hvm'; spice = 1; spiceport = 6000;", "spicedisable_ticketing = 1", "", "spicepasswd"),
            ("type = 'hvm'; usbversion = 2;", "usb = 0", "usbdevice = ['tablet']", "usbdevice"),
            ("type = 'hvm';", "usbversion = 3", "usbversion = 4", "usbversion"),
        ];
        for (common, good, bad, word) in rows {
            assert_eq!(check(&format!("{common} {good}")), Ok(()), "{common} {good}");
            let refused = check(&format!("{common} {bad}"));
            assert!(refused.as_ref().is_err_and(|why| why.contains(word)), "{common} {bad}: {refused:?}");
        }
    }
}
