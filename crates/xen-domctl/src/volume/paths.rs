//! Finds the volume that a path leads to, from vg-tool's list of volumes. An inactive volume has no device, so it can
//! only be found by its names.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Component, Path, PathBuf};

use nines_proto::records::Volume;
use nix::sys::stat::{major, minor};

/// How many links are followed in one path, as in the kernel.
const MAX_LINKS: usize = 40;
/// The length of a group's UUID. The id of each device of the group begins with this UUID.
const GROUP_ID: usize = 32;
/// udev links device-mapper's devices here, as `dm-name-NAME` and `dm-uuid-LVM-ID`.
const BY_ID: &str = "/dev/disk/by-id";

/// A row of vg-tool's table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    pub volume: Volume,
    /// The UUIDs of the group and of the volume, joined and without dashes.
    pub id: String,
    /// The volume's group is clustered, so the volume may be active on another host.
    pub clustered: bool,
    /// The volume has a device on this host.
    pub active: bool,
    /// The volume's device is open on this host.
    pub open: bool,
    /// The volume is a plain one, and this host does not see all its disks.
    pub lacks_disk: bool,
    /// The host mirrors the volume.
    pub mirrored: bool,
    pub has_snapshot: bool,
    /// A snapshot is being merged into the volume, or will be at the next activation.
    pub merges: bool,
    pub tags: Vec<String>,
    /// `/dev/VG/LV`.
    pub path: String,
    /// The volume's path in /dev/mapper.
    pub mapper_path: String,
    /// The volume's major and minor number while it is active here.
    pub device: Option<(u64, u64)>,
}

/// The UUIDs of the group and of the active volume that this path leads to.
#[must_use]
pub fn volume_id(path: &Path) -> Option<String> {
    let (major, minor) = device(path)?;
    let uuid = fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/dm/uuid")).ok()?;
    Some(uuid.trim_end().strip_prefix("LVM-")?.to_owned())
}

/// Whether the path may be a volume: it leads to an LVM device, or to a name below /dev that does not exist.
#[must_use]
pub fn may_be_volume(path: &Path) -> bool {
    match device(path) {
        Some(_) => volume_id(path).is_some(),
        None => !path.exists() && follow(path).starts_with("/dev"),
    }
}

/// The volume at `path`, if there is one.
#[must_use]
pub fn volume_at<'a>(path: &Path, table: &'a [Listed]) -> Option<&'a Listed> {
    if let Some(numbers) = device(path)
        && let Some(row) = table.iter().find(|row| row.device == Some(numbers))
    {
        return Some(row);
    }
    let places = [path.components().collect(), follow(path)];
    table.iter().find(|row| places.iter().any(|place: &PathBuf| is_name(place, row)))
}

/// The name VG/LV that `path` stands for, if the group exists and the volume does not. Such a path must be reported as
/// a missing volume, not treated as some other device.
#[must_use]
pub fn missing_volume(path: &Path, table: &[Listed]) -> Option<String> {
    if path.exists() {
        return None;
    }
    let place = follow(path);
    table.iter().find_map(|row| {
        let own = Path::new(&row.path);
        let mapper = Path::new(&row.mapper_path);
        let name = if place.parent() == own.parent() {
            place.file_name()?.to_str()?.to_owned()
        } else {
            // Device-mapper doubles the dashes in both names and puts a single one between them.
            let group = mapper.to_str()?.strip_suffix(&row.volume.lv.replace('-', "--"))?;
            let rest = place.to_str()?.strip_prefix(group)?;
            if rest.starts_with('-') {
                return None;
            }
            rest.replace("--", "-")
        };
        Some(format!("{}/{name}", row.volume.vg))
    })
}

/// Whether device `id` (see [`volume_id`]) is an internal device of a clustered group, such as a leg or the device
/// behind a gate. A guest that writes to such a device would bypass the rest of the volume.
#[must_use]
pub fn is_hidden(id: &str, table: &[Listed]) -> bool {
    let is_in_group = |row: &Listed| row.clustered && row.id.get(..GROUP_ID).is_some_and(|group| id.starts_with(group));
    table.iter().any(is_in_group) && table.iter().all(|row| row.id != id)
}

/// Whether `place` is one of the paths that the volume has while it is active.
fn is_name(place: &Path, row: &Listed) -> bool {
    let mapper = Path::new(&row.mapper_path);
    let by_id = || {
        let name = place.strip_prefix(BY_ID).ok()?.to_str()?;
        let named = name.strip_prefix("dm-name-").is_some_and(|name| mapper.file_name().is_some_and(|own| own == name));
        Some(named || name.strip_prefix("dm-uuid-LVM-").is_some_and(|id| id == row.id))
    };
    place == Path::new(&row.path) || place == mapper || by_id().unwrap_or(false)
}

/// The major and minor number of the block device at `path`.
fn device(path: &Path) -> Option<(u64, u64)> {
    let metadata = fs::metadata(path).ok().filter(|metadata| metadata.file_type().is_block_device())?;
    Some((major(metadata.rdev()), minor(metadata.rdev())))
}

/// Follows the links in a path. Parts that do not exist keep their names.
fn follow(path: &Path) -> PathBuf {
    let mut place = PathBuf::from("/");
    let parts = |path: &Path| -> Vec<OsString> { path.components().map(|part| part.as_os_str().to_owned()).collect() };
    let mut left = VecDeque::from(parts(path));
    let mut links = 0;
    while let Some(part) = left.pop_front() {
        match Path::new(&part).components().next() {
            Some(Component::ParentDir) => {
                place.pop();
            }
            Some(Component::Normal(name)) => {
                let next = place.join(name);
                match fs::read_link(&next) {
                    Ok(target) if links < MAX_LINKS => {
                        links += 1;
                        if target.is_absolute() {
                            place = "/".into();
                        }
                        for part in parts(&target).into_iter().rev() {
                            left.push_front(part);
                        }
                    }
                    _ => place = next,
                }
            }
            _ => {}
        }
    }
    place
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    fn table() -> Vec<Listed> {
        let row = |vg: &str, lv: &str, mapper: &str| Listed {
            volume: format!("{vg}/{lv}").parse().unwrap(),
            id: format!("ID{vg}{lv}"),
            clustered: true,
            active: false,
            open: false,
            lacks_disk: false,
            mirrored: false,
            has_snapshot: false,
            merges: false,
            tags: Vec::new(),
            path: format!("/dev/{vg}/{lv}"),
            mapper_path: format!("/dev/mapper/{mapper}"),
            device: None,
        };
        vec![row("nines-vg", "a-b", "nines--vg-a--b"), row("xen", "web", "xen-web")]
    }

    #[test]
    fn a_volume_is_found_by_each_of_its_names_while_it_is_off() {
        let folder = tempfile::tempdir().unwrap();
        let link = |name: &str, to: &str| {
            let path = folder.path().join(name);
            symlink(to, &path).unwrap();
            path.to_str().unwrap().to_owned()
        };
        let table = table();
        let find = |path: &str| volume_at(Path::new(path), &table).map(|row| row.volume.to_string());
        let relative = format!("{}dev/xen", "../".repeat(folder.path().components().count() - 1));
        let group = link("group", &relative);
        for path in [
            "/dev/xen/web",
            "//dev//xen/./web",
            "/dev/mapper/xen-web",
            "/dev/disk/by-id/dm-name-xen-web",
            "/dev/disk/by-id/dm-uuid-LVM-IDxenweb",
            &link("web", "/dev/mapper/xen-web"),
            &link("again", "web"),
            &format!("{group}/web"),
        ] {
            assert_eq!(find(path).as_deref(), Some("xen/web"), "{path}");
            assert!(may_be_volume(Path::new(path)), "{path}");
        }
        assert_eq!(find("/dev/mapper/nines--vg-a--b").as_deref(), Some("nines-vg/a-b"));
        for path in ["/dev/xen/we", "/dev/etherd/e1.0", "/dev/null", &link("loop", "loop"), "/srv/web.img"] {
            assert_eq!(find(path), None, "{path}");
        }
        assert!(!may_be_volume(Path::new("/srv/web.img")) && !may_be_volume(Path::new("/dev/null")));
    }

    #[test]
    fn a_name_that_its_group_lacks_is_a_mistake() {
        let missing = |path: &str| missing_volume(Path::new(path), &table());
        assert_eq!(missing("/dev/xen/www").as_deref(), Some("xen/www"));
        assert_eq!(missing("/dev/mapper/nines--vg-c--d").as_deref(), Some("nines-vg/c-d"));
        for path in ["/dev/etherd/e1.0", "/dev/mapper/xen--x-y", "/dev/null", "/dev/mapper/crypt"] {
            assert_eq!(missing(path), None, "{path}");
        }
    }
}
