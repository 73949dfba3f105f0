//! Decides how an imported guest boots: as PVH, with a BIOS or with UEFI. It goes by the disk's first sector and by the
//! guest's files. PVH is preferred, because it needs no emulated PC. BIOS comes before UEFI, because Xen does not keep
//! UEFI's variables.

/// Where Debian's GRUB for Xen looks for the guest's menu, in this order.
const MENUS: [&str; 2] = ["/boot/grub/grub.cfg", "/grub/grub.cfg"];
/// What UEFI starts if it has no boot entries.
pub(crate) const UEFI_LOADER: &str = "/EFI/BOOT/BOOTX64.EFI";
/// The length of the boot code in a master boot record.
const CODE: usize = 440;

/// Returns `pvh`, `bios` or `uefi`; `None` if nothing on the disk boots. `first` is the disk's first sector, and `find`
/// returns the start of a file from the first file system that has it.
pub fn choose(first: &[u8], find: impl Fn(&str) -> Option<String>) -> Option<&'static str> {
    let menu = MENUS.into_iter().find_map(&find);
    let config_path = menu.and_then(|menu| kernel_config(&menu));
    let config = config_path.and_then(|path| find(&path));
    let has_signature = first.ends_with(&[0x55, 0xaa]);
    let code = if has_signature { first.get(..CODE).unwrap_or_default() } else { &[] };
    if config.is_some_and(|config| runs_as_pvh(&config)) {
        Some("pvh")
    } else if code.windows(4).any(|word| word == b"GRUB") {
        Some("bios")
    } else if find(UEFI_LOADER).is_some() {
        // Other boot code does not count here: partitioning tools also write it on disks that only UEFI can boot.
        Some("uefi")
    } else {
        code.iter().any(|byte| *byte != 0).then_some("bios")
    }
}

/// The path of the build configuration of the first kernel in GRUB's menu.
fn kernel_config(menu: &str) -> Option<String> {
    let mut lines = menu.lines().map(str::split_whitespace);
    let kernel = lines.find_map(|mut words| if words.next() == Some("linux") { words.next() } else { None })?;
    let (folder, version) = kernel.rsplit_once("/vmlinuz-")?;
    kernel.starts_with('/').then(|| format!("{folder}/config-{version}"))
}

fn runs_as_pvh(config: &str) -> bool {
    let has = |option| config.lines().any(|line| matches!(line.strip_prefix(option), Some("=y" | "=m")));
    ["CONFIG_XEN_PVH", "CONFIG_XEN_BLKDEV_FRONTEND", "CONFIG_XEN_NETDEV_FRONTEND"].into_iter().all(has)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MENU: (&str, &str) = ("/grub/grub.cfg", "menuentry 'a' {\n\tlinux\t/vmlinuz-6 ro\n}\nlinux /vmlinuz-5\n");
    const XEN: &str = "CONFIG_XEN_PVH=y\nCONFIG_XEN_BLKDEV_FRONTEND=m\nCONFIG_XEN_NETDEV_FRONTEND=m\n";

    fn chosen(code: &[u8], files: &[(&str, &str)]) -> Option<&'static str> {
        let first = [code, &[0; 510][code.len()..], &[0x55, 0xaa]].concat();
        choose(&first, |path| files.iter().find(|file| file.0 == path).map(|file| file.1.to_owned()))
    }

    #[test]
    fn pvh_needs_a_first_kernel_that_is_built_for_it() {
        assert_eq!(chosen(b"GRUB", &[MENU, ("/config-6", XEN)]), Some("pvh"));
        assert_eq!(chosen(b"GRUB", &[MENU, ("/config-5", XEN)]), Some("bios"));
        assert_eq!(chosen(b"GRUB", &[MENU, ("/config-6", &XEN.replace("PVH", "PVHVM"))]), Some("bios"));
    }

    #[test]
    fn uefi_comes_after_grub_and_before_other_boot_code() {
        assert_eq!(chosen(b"GRUB", &[(UEFI_LOADER, "")]), Some("bios"));
        assert_eq!(chosen(b"\x33\xc0", &[(UEFI_LOADER, "")]), Some("uefi"));
        assert_eq!(chosen(b"\x33\xc0", &[]), Some("bios"));
        assert_eq!(chosen(b"", &[]), None);
    }
}
