//! Groups and volumes as a command line names them: `vg`, `vg/lv`, and their paths below /dev.

use std::collections::HashSet;

use lvm2_format::name::{BadName, MAX_NAME, check, check_new_lv, dm_name, split_dm_name};
use lvm2_format::roles::Roles;
use lvm2_format::{Lv, Vg};

use crate::args::conf::Conf;
use crate::args::keep_going::each;
use crate::args::stop::{Result, Stop, wrong_usage};
use crate::changes::session::Session;
use crate::disks::groups::World;

/// A group, or a volume of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Named {
    pub vg: String,
    pub lv: Option<String>,
}

/// Returns the path with a single leading slash, as the kernel reads it, and its part below /dev, if it has one.
fn split_dev<'a>(conf: &Conf, text: &'a str) -> (&'a str, Option<&'a str>) {
    let rest = text.trim_start_matches('/');
    let path = if rest.len() < text.len() { &text[text.len() - rest.len() - 1..] } else { text };
    let dev = conf.dev_dir();
    let below = path.strip_prefix(dev.to_string_lossy().trim_end_matches('/')).and_then(|rest| rest.strip_prefix('/'));
    (path, below.map(|rest| rest.trim_start_matches('/')))
}

/// The part of a path below /dev, or else the whole path. Error messages show this if [`Named::parse`] refuses a path.
pub fn below_dev<'a>(conf: &Conf, text: &'a str) -> &'a str {
    let (path, below) = split_dev(conf, text);
    below.unwrap_or(path)
}

impl Named {
    /// Reads a name. `vg/` may come from `vg/$name` with an empty variable, so it must not mean the whole group: it
    /// names a volume with an empty name, which does not exist.
    ///
    /// # Errors
    /// The name has too many slashes, or is a path that is not below /dev.
    pub fn parse(conf: &Conf, text: &str) -> Result<Self> {
        let (path, below) = split_dev(conf, text);
        if let Some((vg, lv)) = below.and_then(|rest| rest.strip_prefix("mapper/")).and_then(split_dm_name) {
            return Ok(Self { vg, lv: Some(lv) });
        }
        let name = below.unwrap_or(path);
        let mut parts = name.split('/').filter(|part| !part.is_empty());
        match (parts.next(), parts.next(), parts.next()) {
            (Some(vg), lv, None) if !name.starts_with('/') => {
                let lv = lv.or_else(|| name.ends_with('/').then_some(""));
                Ok(Self { vg: vg.to_owned(), lv: lv.map(str::to_owned) })
            }
            _ => Err(Stop::usage(format_args!("\"{name}\": Invalid path for Logical Volume."))),
        }
    }

    /// As [`Named::parse`], for a command that works on volumes. With `$LVM_VG_NAME`, a word without a slash is a
    /// volume of that group, and never a whole group.
    ///
    /// # Errors
    /// As [`Named::parse`].
    pub fn volume(conf: &Conf, text: &str) -> Result<Self> {
        match default_group(conf) {
            Some(vg) if !text.contains('/') => Ok(Self { vg, lv: Some(text.to_owned()) }),
            _ => Self::parse(conf, text),
        }
    }
}

/// The volumes that a command line selects in one group. As in LVM2, their order and repetitions do not matter. The
/// name of a group selects all its volumes, even if some are named as well.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Selection {
    pub vg: String,
    /// Names of volumes, each once. `None` for all volumes.
    pub lvs: Option<Vec<String>>,
}

impl Selection {
    /// Reads the arguments; each group comes once, in the order of the command line.
    ///
    /// # Errors
    /// An argument is not the name of a group or a volume.
    pub fn parse(conf: &Conf, args: &[String]) -> Result<Vec<Self>> {
        let mut selections: Vec<Self> = Vec::new();
        let mut seen = HashSet::new();
        for text in args {
            let Named { vg, lv } = Named::volume(conf, text).map_err(|stop| Stop::failed(stop.message))?;
            let at = selections.iter().position(|other| other.vg == vg).unwrap_or(selections.len());
            if at == selections.len() {
                selections.push(Self { vg, lvs: Some(Vec::new()) });
            }
            let lvs = &mut selections[at].lvs;
            match (lv, lvs.as_mut()) {
                (None, _) => *lvs = None,
                (Some(lv), Some(names)) => {
                    let is_new = seen.insert((at, lv.clone()));
                    if is_new {
                        names.push(lv);
                    }
                }
                (Some(_), None) => {}
            }
        }
        Ok(selections)
    }

    /// The selected volumes, in the group's order. Hidden ones only if they are named.
    #[must_use]
    pub fn volumes<'a>(&self, vg: &'a Vg) -> Vec<&'a Lv> {
        let roles = Roles::of(vg);
        let names = self.lvs.as_ref().map(|names| names.iter().collect::<HashSet<_>>());
        let is_selected = |lv: &&Lv| names.as_ref().map_or(roles.is_visible(lv), |names| names.contains(&lv.name));
        vg.lvs.iter().filter(is_selected).collect()
    }

    /// Prints an error for each selected volume that the group lacks. Returns whether the group has all of them.
    pub fn check_names(&self, vg: &Vg) -> bool {
        each(self.lvs.iter().flatten(), |name| lvm2_edit::find(vg, name).map(|_| true).map_err(Stop::from))
    }
}

/// The groups that the command line names, each once.
///
/// # Errors
/// An argument is not the name of a group.
pub fn groups(session: &Session) -> Result<Vec<String>> {
    let mut groups = Vec::new();
    for text in &session.options.args {
        let name = group(session, text)?;
        if !groups.contains(&name) {
            groups.push(name);
        }
    }
    Ok(groups)
}

/// As [`groups`]. If the command line names none, every group that this host may use.
///
/// # Errors
/// As [`groups`], or the disks cannot be read.
pub fn groups_or_all(session: &Session) -> Result<Vec<String>> {
    if !session.options.args.is_empty() {
        return groups(session);
    }
    let world = session.read_disks()?;
    let usable = world.groups.iter().filter(|group| session.check_access(&group.vg).is_ok() && !group.vg.is_exported());
    Ok(usable.map(|group| group.vg.name.clone()).collect())
}

/// The group that one argument names.
///
/// # Errors
/// The argument is not the name of a group.
pub fn group(session: &Session, text: &str) -> Result<String> {
    let name = match Named::parse(&session.conf, text) {
        Ok(Named { vg, lv: None }) => return Ok(vg),
        Ok(Named { vg, lv: Some(lv) }) => format!("{vg}/{lv}"),
        Err(_) => below_dev(&session.conf, text).to_owned(),
    };
    Err(wrong_usage(session.command, format_args!("Invalid volume group name {name}.")))
}

/// The name that an argument gives to a new group.
///
/// # Errors
/// No group can have this name.
pub fn new_group(session: &Session, name: &str) -> Result<String> {
    let name = match Named::parse(&session.conf, name) {
        Ok(Named { vg, lv: None }) => vg,
        // Keep the slash in the name, so that the check below refuses it.
        Ok(Named { vg, lv: Some(lv) }) => format!("{vg}/{lv}"),
        Err(_) => below_dev(&session.conf, name).to_owned(),
    };
    check(&name).map_err(|error| {
        Stop::failed(what_is_wrong(&error)).then(format_args!("New volume group name \"{name}\" is invalid."))
    })?;
    Ok(name)
}

/// Checks the name that `command` is to give to a new volume of the group `vg`.
///
/// # Errors
/// No volume can have this name.
pub fn check_new_volume(command: &str, vg: &str, name: &str) -> Result<()> {
    check_new_lv(name).map_err(|error| match error {
        BadName::ReservedStart(_) | BadName::ReservedPart(_) => wrong_usage(command, error),
        _ => wrong_usage(command, format_args!("Logical volume name \"{name}\" is invalid: {error}")),
    })?;
    if dm_name(vg, name).len() > MAX_NAME {
        return Err(Stop::usage(format_args!("Names of {vg}/{name} are too long together for device-mapper.")));
    }
    Ok(())
}

fn what_is_wrong(error: &BadName) -> String {
    match error {
        BadName::Empty => "Name is zero length.".to_owned(),
        BadName::TooLong => format!("Name length exceeds maximum limit of {MAX_NAME}."),
        BadName::Hyphen(_) => "Name cannot start with hyphen.".to_owned(),
        BadName::Dots(_) => "Name starts with . or .. and has no following character(s).".to_owned(),
        BadName::Characters(_) => "Name contains invalid character, valid set includes: [a-zA-Z0-9.-_+].".to_owned(),
        BadName::ReservedStart(_) | BadName::ReservedPart(_) => error.to_string(),
    }
}

/// `$LVM_VG_NAME`, the group for a command line that names none. An empty value counts too, as in LVM2: it may come
/// from a script's empty variable, and must not turn the name of a volume into that of a group.
#[must_use]
pub fn default_group(conf: &Conf) -> Option<String> {
    Some(below_dev(conf, &std::env::var_os("LVM_VG_NAME")?.to_string_lossy()).to_owned())
}

/// The index in [`World::pvs`] of the physical volume on a device.
///
/// # Errors
/// The device is not a physical volume.
pub fn pv(world: &World, path: &str) -> Result<usize> {
    let found = crate::disks::dev::find(&world.devices, path).ok().and_then(|device| world.pv_on(device));
    found.ok_or_else(|| lvm2_edit::Refusal::NoSuchPv(path.to_owned()).into())
}

/// The name of the group that a device belongs to.
///
/// # Errors
/// The device belongs to no group.
pub fn group_of(session: &Session, path: &str) -> Result<String> {
    let world = session.read_disks()?;
    let group = world.group_of(pv(&world, path)?).map(|(group, _)| group.vg.name.clone());
    group.ok_or_else(|| Stop::failed(format_args!("Physical volume {path} not in a volume group.")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_may_be_named_by_its_path() {
        let conf = Conf::default();
        for text in ["v-g/l-v", "/dev/v-g/l-v", "//dev//v-g/l-v", "/dev/mapper/v--g-l--v"] {
            assert_eq!(
                Named::parse(&conf, text).unwrap(),
                Named { vg: "v-g".into(), lv: Some("l-v".into()) },
                "{text}"
            );
        }
        assert_eq!(Named::parse(&conf, "/dev/vg").unwrap(), Named { vg: "vg".into(), lv: None });
        for text in ["vg/", "/dev/vg/", "vg//"] {
            assert_eq!(Named::parse(&conf, text).unwrap().lv.as_deref(), Some(""), "{text}");
        }
        // `/devvg/web` is a mistyped path, and not the volume `vg/web`.
        for text in ["a/b/c", "/", "/dev", "/devvg/web", "/mnt/web", "/vg"] {
            assert!(Named::parse(&conf, text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_thing_named_twice_is_selected_once() {
        let parse = |line: &str| {
            let args: Vec<String> = line.split(' ').map(str::to_owned).collect();
            let selections = Selection::parse(&Conf::default(), &args).unwrap();
            selections.into_iter().map(|one| (one.vg, one.lvs.map(|lvs| lvs.join(",")))).collect::<Vec<_>>()
        };
        let some = |vg: &str, lvs: &str| (vg.to_owned(), Some(lvs.to_owned()));
        assert_eq!(parse("v/b w/a v/a /dev/v/b w/a"), [some("v", "b,a"), some("w", "a")]);
        for line in ["v v/a", "v/a v", "v v", "v/a v v/b"] {
            assert_eq!(parse(line), [("v".to_owned(), None)], "{line}");
        }
    }

    #[test]
    fn volumes_come_in_the_order_of_the_group() {
        let vg = Vg::parse(include_bytes!("../../../../tests/golden/lvm/01-single.vgcfgbackup")).unwrap();
        let names = |lvs: Option<&[&str]>| {
            let lvs = lvs.map(|lvs| lvs.iter().map(|name| (*name).to_owned()).collect());
            let selection = Selection { vg: "fx1".into(), lvs };
            selection.volumes(&vg).iter().map(|lv| lv.name.clone()).collect::<Vec<_>>()
        };
        assert_eq!(names(Some(&["b-dash", "none", "a"])), ["a", "b-dash"]);
        assert_eq!(names(None).len(), vg.lvs.len());
    }
}
