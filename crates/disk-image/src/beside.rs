//! Looks at the other files in the folder of a disk image that is being imported. It finds the files that the image
//! names, without letting it reach other files of the host. And it refuses an image if the files beside it show that
//! its VM has snapshots or still runs, because the image then lacks data.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use nines_cli::clean;

use crate::disk::Span;
use crate::format::Refusal;
use crate::vmdk;

/// The endings of the files that a machine's export consists of.
const ENDINGS: [&str; 13] =
    ["vmdk", "vhd", "vhdx", "vdi", "qcow2", "qcow", "raw", "img", "iso", "gz", "mf", "cert", "nvram"];

/// The path of the file `name`, to which `image` refers. It must be a regular file in the same folder: a path or a link
/// could lead to any file of the host, and a mere name to a secret beside the image.
pub(crate) fn file(image: &Path, name: &str) -> anyhow::Result<PathBuf> {
    let path = image.with_file_name(name);
    let shown = clean(name);
    ensure!(!name.contains('/'), "refers to a file outside its own directory: {shown}");
    let found = fs::symlink_metadata(&path).with_context(|| format!("needs {shown} in the same directory"))?;
    ensure!(found.is_file(), "refers to {shown}, which is not a regular file");
    ensure!(!name.starts_with('.'), "refers to the hidden file {shown}");
    let is_disk = path.extension().is_some_and(|ending| ENDINGS.iter().any(|known| ending.eq_ignore_ascii_case(known)));
    ensure!(
        is_disk || found.mode() & 0o004 != 0,
        "refers to {shown}, which is private and not named like a disk. If it belongs to the image: chmod a+r {shown}"
    );
    Ok(path)
}

/// Refuses an image that looks whole, while newer data or the rest of the disk is in a file beside it.
pub(crate) fn check(image: &Path) -> anyhow::Result<()> {
    let own = image.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
    // VirtualBox writes to `Snapshots/{GUID}.vmdk`.
    let is_delta = |it: fs::DirEntry| {
        it.file_name().to_string_lossy().starts_with('{') && it.path().extension() == image.extension()
    };
    let has_delta =
        fs::read_dir(image.with_file_name("Snapshots")).is_ok_and(|entries| entries.flatten().any(is_delta));
    ensure!(!has_delta, Refusal::Snapshot);

    for entry in fs::read_dir(image.parent().unwrap_or(image))? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        let other = name.to_lowercase();
        if is_snapshot(&own, &other) || is_overlay(image, &own, &name) {
            bail!("has {} beside it, and so {}", clean(&name), Refusal::Snapshot);
        } else if is_in_use(&own, &other) {
            bail!(
                "has {} beside it, so its VM runs or is suspended: shut the VM down. If the VM is off, remove that file",
                clean(&name)
            );
        } else if let Some(disk) = split_from(&own).filter(|disk| other != own && split_from(&other) == Some(disk)) {
            bail!("is only one part of a split disk: import {}.vmdk", clean(disk));
        }
    }
    Ok(())
}

fn is_number(text: &str, digits: usize) -> bool {
    text.len() == digits && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// `shop` for `shop-s001.vmdk`.
fn split_from(name: &str) -> Option<&str> {
    let (disk, part) = name.strip_suffix(".vmdk")?.rsplit_once('-')?;
    is_number(part.strip_prefix(['s', 'f'])?, 3).then_some(disk)
}

/// Whether the file name `other` is that of a snapshot of the image `own`. VMware writes to `shop-000001.vmdk` after a
/// snapshot, and Hyper-V to `shop_GUID.avhdx`. VMware counts from 1, so `shop-261231.vmdk` is somebody's dated copy.
fn is_snapshot(own: &str, other: &str) -> bool {
    let Some((disk, kind)) = own.rsplit_once('.') else { return false };
    let Some((other, ending)) = other.rsplit_once('.') else { return false };
    let rest = |disk: &str, dash| other.strip_prefix(disk).and_then(|rest| rest.strip_prefix(dash)).unwrap_or_default();
    match (kind, ending) {
        ("vmdk", "vmdk") => {
            let rest = rest(split_from(own).or(disk.strip_suffix("-flat")).unwrap_or(disk), '-');
            rest.starts_with("00") && rest.split('-').next().is_some_and(|number| is_number(number, 6))
        }
        ("vhd", "avhd") | ("vhdx", "avhdx") => rest(disk, '_').len() == 36,
        _ => false,
    }
}

/// Whether the file name `other` shows that the VM of the image `own` runs or is suspended. Workstation locks a disk
/// with `shop.vmdk.lck`. ESXi swaps to `shop-1a2b3c4d.vswp`, and both suspend to a `.vmss`. The machine's second disk
/// is `shop_1.vmdk`, or `shop-0.vmdk`.
fn is_in_use(own: &str, other: &str) -> bool {
    let Some(disk) = own.strip_suffix(".vmdk").map(|disk| disk.trim_end_matches("-flat")) else { return false };
    let is_of = |machine: &str| {
        let number = disk.strip_prefix(machine).and_then(|rest| rest.strip_prefix(['_', '-']));
        disk == machine || number.is_some_and(|number| number.parse::<u8>().is_ok())
    };
    match other.rsplit_once('.') {
        Some((locked, "lck")) => locked.strip_suffix(".vmdk") == Some(disk),
        Some((stem, "vswp" | "vmss")) => {
            is_of(stem) || stem.rsplit_once('-').is_some_and(|(machine, hash)| hash.len() == 8 && is_of(machine))
        }
        _ => false,
    }
}

/// Whether `other` has the disk's name, but for its ending or VMware's number, and names `image` as its parent. So libvirt
/// writes to `shop.snap1`. An overlay of another name is another machine, for which `image` is a template.
fn is_overlay(image: &Path, own: &str, other: &str) -> bool {
    let path = image.with_file_name(other);
    let stem = own.rsplit_once('.').map_or(own, |(stem, _)| stem);
    let disk = match stem.rsplit_once('-') {
        Some((disk, number)) if is_number(number, 6) => disk,
        _ => stem,
    };
    let has_similar_name =
        other.to_lowercase().strip_prefix(disk).is_some_and(|rest| rest.starts_with('.') || rest.starts_with("-00"));
    let parent = || {
        let head = Span::whole(&path).ok()?.read(0, vmdk::HEAD).ok()?;
        parent_in(&head)
    };
    has_similar_name
        && path.is_file()
        && parent().is_some_and(|name| name.to_lowercase().rsplit(['/', '\\']).next() == Some(own))
}

/// The parent that the start of a qcow2 or a vmdk names.
#[must_use]
pub fn parent_in(head: &[u8]) -> Option<String> {
    let Some(header) = head.strip_prefix(b"QFI\xfb") else {
        return vmdk::value(&String::from_utf8_lossy(head), "parentFileNameHint").map(Into::into);
    };
    let at: usize = u64::from_be_bytes(*header.get(4..)?.first_chunk()?).try_into().ok()?;
    let length: usize = u32::from_be_bytes(*header.get(12..)?.first_chunk()?).try_into().ok()?;
    Some(String::from_utf8_lossy(head.get(at..)?.get(..length)?).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_gets_no_private_file_beside_it_unless_that_is_a_disk() {
        use std::os::unix::fs::PermissionsExt;
        let folder = tempfile::tempdir().unwrap();
        let cases = [
            (".bash_history", 0o644, false),
            ("id_rsa", 0o600, false),
            ("a-flat.VMDK", 0o600, true),
            ("disk1", 0o644, true),
        ];
        for (name, mode, is_taken) in cases {
            fs::write(folder.path().join(name), "x").unwrap();
            fs::set_permissions(folder.path().join(name), fs::Permissions::from_mode(mode)).unwrap();
            assert_eq!(file(&folder.path().join("a.vmdk"), name).is_ok(), is_taken, "{name}");
        }
    }

    #[test]
    fn only_the_disks_own_snapshots_count() {
        for own in ["a.vmdk", "a-flat.vmdk", "a-f001.vmdk"] {
            assert!(["a-000001.vmdk", "a-000012-sesparse.vmdk"].iter().all(|other| is_snapshot(own, other)));
            assert!(!["a_1-000001.vmdk", "a-261231.vmdk", "a-ctk.vmdk"].iter().any(|other| is_snapshot(own, other)));
        }
        assert!(is_snapshot("a.vhdx", "a_8f07fe28-753f-2729-d76d-bdbd892f949a.avhdx"));
    }

    #[test]
    fn only_the_disks_own_machine_uses_it() {
        for other in ["a_1.vmdk.lck", "a.vmss", "a-1a2b3c4d.vswp"] {
            let disks = ["a_1.vmdk", "a_1-flat.vmdk", "a-clone.vmdk", "a-disk1.vmdk", "a_1.qcow2"];
            assert_eq!(disks.map(|own| is_in_use(own, other)), [true, true, false, false, false], "{other}");
        }
    }

    #[test]
    fn an_overlay_that_is_cut_at_any_length_names_no_parent() {
        let head = b"QFI\xfb\0\0\0\x03\0\0\0\0\0\0\0\x14\0\0\0\x05a.img";
        assert_eq!(parent_in(head).unwrap(), "a.img");
        assert!((0..head.len()).all(|end| parent_in(&head[..end]).is_none()));
    }
}
