//! Checks for things that the daemon needs, and that a booting host may get late: mounted disks, its address and its
//! name. Each check returns the error [`NotYet`] while the thing is missing. `serve.rs` then waits and tries again.

use std::fs;
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};

use anyhow::Context;
use nines_cli::NotYet;

/// Decodes a field of fstab or mountinfo, in which blanks and backslashes are octal numbers.
fn unescaped(field: &str) -> PathBuf {
    let codes = [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")];
    codes.iter().fold(field.to_owned(), |text, (code, plain)| text.replace(code, plain)).into()
}

/// Finds a directory above `path` at which a disk should be mounted at boot, according to fstab, and is not mounted
/// yet. Returns the directory and the disk's device.
fn missing(path: &Path, fstab: &str, mountinfo: &str) -> Option<(PathBuf, String)> {
    let mounted: Vec<PathBuf> = mountinfo.lines().filter_map(|line| line.split(' ').nth(4)).map(unescaped).collect();
    for line in fstab.lines().filter(|line| !line.trim_start().starts_with('#')) {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [device, mount_point, kind, options, ..] = fields[..] else { continue };
        let mount_point = unescaped(mount_point);
        let is_mounted_at_boot = kind != "swap" && !options.split(',').any(|option| option == "noauto");
        if is_mounted_at_boot && path.starts_with(&mount_point) && !mounted.contains(&mount_point) {
            return Some((mount_point, device.to_owned()));
        }
    }
    None
}

/// Follows the links in the part of `path` that exists. A link may lead to a disk that is mounted later.
fn resolved(path: &Path) -> PathBuf {
    let target = fs::read_link(path).map(|target| path.parent().unwrap_or(Path::new("/")).join(target));
    let path = target.as_deref().unwrap_or(path);
    for ancestor in path.ancestors() {
        if let Ok(real) = fs::canonicalize(ancestor) {
            let rest = path.strip_prefix(ancestor).unwrap_or(Path::new(""));
            return real.join(rest);
        }
    }
    path.into()
}

/// Checks that the disk with `path` is mounted. If it is not, `path` leads into the empty directory at the mount point.
///
/// # Errors
/// [`NotYet`]: the disk is not mounted.
pub fn mounted(path: &Path) -> anyhow::Result<()> {
    let read = |name: &str| fs::read_to_string(name).unwrap_or_default();
    let fstab = read("/etc/fstab");
    let mountinfo = read("/proc/self/mountinfo");
    let path = std::path::absolute(path)?;
    match missing(&resolved(&path), &fstab, &mountinfo) {
        Some((at, from)) if !mountinfo.is_empty() => {
            let at = at.display();
            let path = path.display();
            Err(NotYet(format!("{path}: {from} is not mounted at {at} yet, although it is in /etc/fstab")).into())
        }
        _ => Ok(()),
    }
}

/// Checks that this host has the address of its node's name, or that of its altname. `found` is the result of looking
/// up these two names.
///
/// # Errors
/// [`NotYet`]: no interface has either address, or no name server answers. Any other error: the name does not exist.
pub fn own_address(found: anyhow::Result<[Option<SocketAddr>; 2]>) -> anyhow::Result<()> {
    let own = found.map_err(|error| {
        let is_temporary = |cause: &(dyn std::error::Error + 'static)| {
            // Rust's std reports EAI_AGAIN only as text. These are the messages of glibc and musl.
            let text = cause.downcast_ref::<io::Error>().map(io::Error::to_string).unwrap_or_default();
            text.ends_with("Temporary failure in name resolution") || text.ends_with("Try again")
        };
        let text = format!("{error:#}: is the name in /etc/hosts?");
        if error.chain().any(is_temporary) { NotYet(text).into() } else { anyhow::anyhow!(text) }
    })?;
    // One is enough. A NIC without a carrier may get no address, such as that of a cable to a dead host.
    let is_missing = |address: &SocketAddr| {
        UdpSocket::bind((address.ip(), 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
    };
    match own[0] {
        Some(address) if own.iter().flatten().all(is_missing) => {
            Err(NotYet(format!("no interface has this node's address {} yet", address.ip())).into())
        }
        _ => Ok(()),
    }
}

/// This host's name.
///
/// # Errors
/// [`NotYet`]: the host has no name yet.
pub fn host_name() -> anyhow::Result<String> {
    let name = fs::read_to_string("/proc/sys/kernel/hostname").context("hostname")?.trim_end().to_owned();
    if name.is_empty() || name == "(none)" { Err(NotYet("this host has no name yet".into()).into()) } else { Ok(name) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FSTAB: &str = "# <file system> <mount point>
UUID=1 / ext4 errors=remount-ro 0 1
UUID=2 /var ext4 defaults 0 2
/dev/vg/state /var/lib/cluster\\040state xfs defaults,nofail 0 2
/dev/sdb1 /mnt ext4 noauto 0 0
UUID=3 none swap sw 0 0
";

    #[test]
    fn a_folder_whose_disk_is_not_mounted_yet_is_told_from_an_empty_one() {
        let info = |points: &[&str]| {
            let line = |point: &&str| format!("36 35 98:0 / {point} rw,noatime master:1 - ext3 /dev/root rw\n");
            points.iter().map(line).collect::<String>()
        };
        let at = |path: &str, points: &[&str]| missing(Path::new(path), FSTAB, &info(points)).map(|(at, _)| at);
        assert_eq!(at("/var/lib/cluster", &["/"]), Some("/var".into()));
        assert_eq!(at("/var/lib/cluster", &["/", "/var"]), None);
        assert_eq!(at("/var/lib/cluster state/x", &["/", "/var"]), Some("/var/lib/cluster state".into()));
        assert_eq!(at("/var/lib/cluster state/x", &["/", "/var", "/var/lib/cluster\\040state"]), None);
        assert_eq!(at("/mnt/cluster", &["/"]), None, "nobody mounts that by himself");
        assert_eq!(at("/variable", &["/"]), None);
    }

    #[test]
    fn a_link_to_a_disk_that_comes_later_is_followed() {
        let directory = tempfile::tempdir().unwrap();
        let real = fs::canonicalize(directory.path()).unwrap();
        let link = directory.path().join("state");
        std::os::unix::fs::symlink(real.join("disk/cluster"), &link).unwrap();
        assert_eq!(resolved(&link), real.join("disk/cluster"));
        assert_eq!(resolved(&real.join("a/b")), real.join("a/b"));
    }

    #[test]
    fn an_address_that_is_not_here_yet_is_waited_for_and_a_wrong_name_is_not() {
        let found = |ip: &str| Ok([Some(SocketAddr::new(ip.parse().unwrap(), 5405)), None]);
        own_address(found("127.0.0.1")).unwrap();
        assert!(own_address(found("192.0.2.1")).unwrap_err().is::<NotYet>());
        let failed = |text: &str| Err(anyhow::Error::from(io::Error::other(text.to_owned())).context("node n1"));
        let text = "failed to lookup address information: ";
        let later = own_address(failed(&format!("{text}Temporary failure in name resolution"))).unwrap_err();
        assert!(later.is::<NotYet>());
        assert!(!own_address(failed(&format!("{text}Name or service not known"))).unwrap_err().is::<NotYet>());
    }
}
