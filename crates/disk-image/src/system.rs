//! Finds out how the system on an imported disk boots, and whether it has cloud-init. domu-new configures the guest
//! accordingly. The disk's file systems are not trusted, so GRUB's drivers read them, without privileges.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::time::Instant;

use anyhow::{Context, ensure};
use serde::Serialize;

use crate::disk::Disk;
use crate::nbd::Reader;
use crate::ovf::Firmware;
use crate::qemu::{READ_TIMEOUT, limited, output};
use crate::{boot, view};

/// Debian never assigns this id to a user or a group.
const NOBODY: u32 = 65533;
/// Files of the programs that read a NoCloud seed. `/usr` may be a file system of its own.
const SEED_READERS: [&str; 5] = [
    "/usr/local/bin/cloud-init",
    "/usr/libexec/nuageinit",
    "/bin/cloud-init",
    "/usr/bin/cloud-init",
    "/etc/tiny-cloud.conf",
];
/// The menus of GRUB 1, which pygrub reads and GRUB for PVH does not.
const OLD_MENUS: [&str; 2] = ["/boot/grub/menu.lst", "/grub/menu.lst"];
/// With this file cloud-init does nothing. Ubuntu's installer leaves it.
const SWITCHED_OFF: &str = "/etc/cloud/cloud-init.disabled";

#[derive(Debug, Serialize)]
pub struct System {
    /// `pvh`, `bios` or `uefi`: see [`boot::choose`].
    pub boot: &'static str,
    /// `None`: no root file system of a Unix was found.
    pub has_cloud_init: Option<bool>,
}

impl System {
    /// Inspects the disk. This works only once in a process, because it makes a mount that stays. `firmware` is what
    /// the machine's description says.
    ///
    /// # Errors
    /// Nothing on the disk boots.
    pub fn on(disk: &Disk, firmware: Option<Firmware>, work: &Path) -> anyhow::Result<Self> {
        let reader = Reader::open(disk.source.as_deref().context("cannot boot from an empty disk")?, work)?;
        // The boot sector of a machine with UEFI may be left over, or do nothing.
        let first = if firmware == Some(Firmware::Uefi) { Vec::new() } else { reader.read(0, 512)? };
        view::mount(reader).context("cannot inspect the disk's file systems")?;

        let until = Instant::now() + READ_TIMEOUT;
        let grub = |words: &[&str]| {
            output(limited("grub-fstest").uid(NOBODY).gid(NOBODY).current_dir("/").arg(view::PATH).args(words), until)
        };
        let listed = grub(&["ls"])?;
        // GRUB also lists `(host)`, which has the files of this host.
        let is_guests = |device: &&str| ["(loop0", "(lvm/"].iter().any(|start| device.starts_with(start));
        let devices: Vec<_> = listed.split_whitespace().filter(is_guests).collect();
        let find = |path: &str| devices.iter().find_map(|device| grub(&["cat", &format!("{device}{path}")]).ok());

        let is_seen = |path: &str| firmware != Some(Firmware::Bios) || path != boot::UEFI_LOADER;
        let boot = boot::choose(&first, |path| if is_seen(path) { find(path) } else { None });
        let is_unix = find("/etc/passwd").is_some();
        let has_cloud_init = if is_unix {
            Some(SEED_READERS.into_iter().find_map(find).is_some() && find(SWITCHED_OFF).is_none())
        } else {
            None
        };
        ensure!(Instant::now() < until, "reading the disk's file systems takes more than {} s", READ_TIMEOUT.as_secs());

        let needs_uefi = boot.is_none() && find(boot::UEFI_LOADER).is_some();
        ensure!(!needs_uefi, "the VM is described with a BIOS, but its disk boots only with UEFI");
        ensure!(
            boot.is_some() || OLD_MENUS.into_iter().find_map(find).is_none(),
            "the disk has only a menu.lst for pygrub, as from xen-tools: copy the disk to a volume and enroll the guest's own domain \
             file, see \"Move in\" in fivenines-guide(7)"
        );
        let boot = boot.context(
            "the disk has no boot loader in its first sector or at EFI/BOOT/BOOTX64.EFI, and no menu for GRUB",
        )?;
        Ok(Self { boot, has_cloud_init })
    }
}
