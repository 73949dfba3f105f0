//! Makes pygrub run as an ordinary user. pygrub is the boot loader that reads a guest's kernel from the guest's own file
//! system. It runs on the host, so as root a crafted file system could take the host over.
//!
//! Xen 4.17 knows no `bootloader_restrict` in a domain file, but since 4.17.3 it reads the same environment as 4.20 does
//! (`tools/libs/light/libxl_bootloader.c`). An earlier Xen ignores that. xl's monitor inherits the environment, so it also
//! counts for the guest's reboots, and it does not travel to a host that lacks the user.
//!
//! The user cannot be named in `LIBXL_BOOTLOADER_USER`, because xl 4.20 frees that value twice (`libxl_create.c`). So it is the
//! one that libxl looks for by itself.
//!
//! pygrub opens the disk only after it has become that user, so the user must own the disk's node.

use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt, chown};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use nines_cli::log;
use nix::unistd::{Uid, User};

use crate::domain::Domain;
use crate::file::Value;
use crate::program::Program;

/// The package makes this account.
const USER: &str = "xen-qemuuser-shared";
/// If this account exists, libxl takes its number plus the domain's id instead.
const USER_RANGE: &str = "xen-qemuuser-range-base";
/// A restricted pygrub loads no file of over 128 MiB, and some ramdisks are larger. Before Xen 4.19 it crashes if this
/// variable is set (`tools/pygrub/src/pygrub`).
const LARGER_FILES: &str = "PYGRUB_MAX_FILE_SIZE_MB";
const LARGEST_FILE_MIB: &str = "1024";
const MINOR_WITH_LARGER_FILES: u32 = 19;
const INFO_TIMEOUT: Duration = Duration::from_secs(10);
const READABLE_BY_ALL: u32 = 0o004;

/// Whether the domain boots by pygrub, and its file leaves the choice of the user to us. Another boot loader would not
/// understand the options that xl adds.
fn is_wanted(domain: &Domain) -> bool {
    let is_pygrub = domain.text("bootloader").is_some_and(|path| path.rsplit('/').next() == Some("pygrub"));
    is_pygrub && !domain.is_hvm() && !sets_restrict_to(domain, 0) && domain.get("bootloader_user").is_none()
}

/// Whether the domain file sets `bootloader_restrict` to this value.
fn sets_restrict_to(domain: &Domain, value: u8) -> bool {
    let key = "bootloader_restrict";
    domain.number(key) == Some(value.into()) || domain.text(key) == Some(value.to_string().as_str())
}

fn loads_large_files(xl: &Program) -> bool {
    let minor = xl.ask(&["info", "xen_minor"], INFO_TIMEOUT).ok().and_then(|text| text.trim().parse::<u32>().ok());
    minor.is_some_and(|minor| minor >= MINOR_WITH_LARGER_FILES)
}

/// Returns `xl` with the environment that makes the domain's pygrub run without root. If pygrub could not boot the guest
/// that way, this logs why, and returns `xl` unchanged.
#[must_use]
pub fn restricted(xl: &Program, domain: &Domain) -> Program {
    if !is_wanted(domain) {
        return xl.clone();
    }
    // xl would end a restricted pygrub after two minutes, and a disk may stall for longer.
    let mut restricted =
        xl.clone().with_variable("LIBXL_BOOTLOADER_RESTRICT", "1").with_variable("LIBXL_BOOTLOADER_TIMEOUT", "0");
    if loads_large_files(xl) {
        restricted = restricted.with_variable(LARGER_FILES, LARGEST_FILE_MIB);
    } else if !sets_restrict_to(domain, 1) {
        let why = "otherwise this Xen would boot no ramdisk of over 128 MiB; bootloader_restrict=1 accepts that";
        log(format_args!("{}: pygrub reads this guest's disk as root: {why}", domain.name));
        return xl.clone();
    }
    if let Err(error) = share_disks(domain) {
        log(format_args!("{}: pygrub reads this guest's disk as root: {error:#}", domain.name));
        return xl.clone();
    }
    restricted
}

/// Call this when a twin has taken over. Its xl was started before it knew the domain.
pub fn warn_of_twin(domain: &Domain) {
    if is_wanted(domain) {
        log(format_args!("{}: pygrub reads this guest's disk as root until its next start or migration", domain.name));
    }
}

/// Call this after a running domain has got another half of its mirror, which may be the first disk at its next reboot.
pub fn share_new_disks(domain: &Domain) {
    if is_wanted(domain) {
        // If it fails now, it has also failed at the start, and pygrub runs as root.
        let _ = share_disks(domain);
    }
}

/// Makes the domain's disks readable for [`USER`]. An error says why pygrub has to run as root.
fn share_disks(domain: &Domain) -> anyhow::Result<()> {
    ensure!(!shows_menu(domain), "its bootloader_args ask for the menu, which only root gets");
    ensure!(User::from_name(USER_RANGE)?.is_none(), "with {USER_RANGE}, xl would choose a user that cannot read it");
    let missing = || format!("this host lacks its user: useradd --system --shell /usr/sbin/nologin {USER}");
    let user = User::from_name(USER)?.with_context(missing)?;
    let first =
        domain.disks.first().and_then(|disk| disk.path()).context("its first disk is no plain device or file")?;
    share(first, user.uid).with_context(|| first.display().to_string())?;
    // Another disk becomes the first one only if it is a half of the guest's mirror, and so a volume.
    for path in domain.disks.iter().skip(1).filter_map(|disk| disk.path()) {
        let _ = share(path, user.uid);
    }
    Ok(())
}

fn shows_menu(domain: &Domain) -> bool {
    let words = domain.get("bootloader_args").map(Value::to_string).unwrap_or_default();
    words.split([' ', '"', ',', '[', ']']).any(|word| matches!(word, "-i" | "--interactive"))
}

/// A volume's node keeps its owner until the volume is deactivated. A file would keep it for ever, so it is left alone.
fn share(disk: &Path, user: Uid) -> anyhow::Result<()> {
    let status = fs::metadata(disk)?;
    if status.uid() == user.as_raw() || status.mode() & READABLE_BY_ALL != 0 {
        return Ok(());
    }
    if !status.file_type().is_block_device() || status.uid() != 0 {
        bail!("{USER} cannot read it: chown {USER} {}", disk.display());
    }
    Ok(chown(disk, Some(user.as_raw()), None)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn domain(lines: &str) -> Domain {
        Domain::resolved(&crate::file::parse(format!("name='g'\n{lines}").as_bytes()).unwrap()).unwrap()
    }

    #[test]
    fn only_pygrub_is_restricted_and_the_file_has_the_last_word() {
        for lines in ["bootloader='pygrub'", "bootloader='/usr/lib/xen/bin/pygrub'\nbootloader_restrict=1"] {
            assert!(is_wanted(&domain(lines)), "{lines}");
        }
        let own = ["bootloader='pygrub'\nbootloader_restrict=0", "bootloader='pygrub'\nbootloader_user='ada'"];
        for lines in ["kernel='/k'", "bootloader='/usr/bin/xenpvnetboot'"].into_iter().chain(own) {
            assert!(!is_wanted(&domain(lines)), "{lines}");
        }
    }

    #[test]
    fn a_guest_that_asks_for_the_menu_is_noticed() {
        let asks = |words: &str| shows_menu(&domain(&format!("bootloader='pygrub'\nbootloader_args={words}")));
        assert!(asks("['--entry=1', '-i']") && asks("'--interactive'") && !asks("['--args=-init']"));
    }
}
