//! Turns a domain file into a configuration for xl. The file may be written for xl, or for xm and xend, Xen's former
//! toolstack. *Resolving* it checks the values, translates xm's keys, and fills in defaults such as the domain's type.

mod boot;
mod buildable;
mod edit;
mod keys;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::Path;

use nines_proto::records::Access;

pub use self::boot::is_pv_grub;
use crate::disk::Disk;
use crate::domain::keys::known_to_xl;
use crate::file::{Assignment, At, SyntaxError, Value};
use crate::needs::vif_value;
use boot::{ARGUMENTS, Boot};

/// The keys that come first in the configuration for xl, in this order. Their values are computed, not copied.
const LEADING: [&str; 13] = [
    "name",
    "uuid",
    "type",
    "builder",
    "bootloader",
    "kernel",
    "ramdisk",
    "cmdline",
    "memory",
    "vcpus",
    "vif",
    "disk",
    SHARED,
];
/// A key of our own, which xl ignores. It lists the disks of mode `w!`, because xl gets their mode as `w`.
const SHARED: &str = "shared_disks";
/// A key of our own, which is not passed to xl. It says how long a guest waits for a failed disk that has no mirror.
const TIMEOUTS: &str = "disk_timeouts";
/// A key of our own, which xl ignores. It names the operating system in the guest.
pub const SYSTEM: &str = "guest_os";
/// Longest domain name. It leaves room for the longer names of the domain's lock and of xl's copies in a migration.
const MAX_NAME: usize = 100;

/// A domain's configuration, resolved so that xl can start the domain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Domain {
    pub name: String,
    pub disks: Vec<Disk>,
    /// For each disk, by its name in the guest: the seconds after which a failed disk returns I/O errors.
    pub timeouts: BTreeMap<String, u64>,
    /// The keys and values for xl, in this order.
    pub settings: Vec<(String, Value)>,
    /// Lines of the file that have no effect.
    pub warnings: Vec<SyntaxError>,
    /// The keys among `settings` that xl does not know. Each has a warning.
    pub unknown_keys: Vec<String>,
}

impl Domain {
    /// Resolves a file's assignments. `exists` says whether a file is there.
    ///
    /// # Errors
    /// The first assignment that makes no sense.
    pub fn resolve(file: &[Assignment], exists: impl Fn(&Path) -> bool) -> Result<Self, SyntaxError> {
        Self::read(file, Some(&exists))
    }

    /// Reads what [`Self::to_xl`] has written, perhaps on another host. The result does not depend on this host's
    /// files.
    ///
    /// # Errors
    /// As [`Self::resolve`].
    pub fn resolved(file: &[Assignment]) -> Result<Self, SyntaxError> {
        Self::read(file, None)
    }

    /// `exists` is `None` if the configuration is resolved already, so that no file is checked.
    fn read(file: &[Assignment], exists: Option<&dyn Fn(&Path) -> bool>) -> Result<Self, SyntaxError> {
        let find = |key: &str| file.iter().find(|assignment| assignment.key == key);
        let start = At { line: 1, column: 1 };
        let name = find("name").ok_or_else(|| SyntaxError::new(start, "a domain needs a `name'"))?;
        let name_text = text(name)?;
        check_name(name_text).map_err(|cause| SyntaxError::new(name.value_at, cause))?;

        let mut settings = vec![("name".to_owned(), Value::Text(name_text.to_owned()))];
        let mut set = |key: &str, value: Value| settings.push((key.to_owned(), value));
        if let Some(uuid) = find("uuid") {
            check_uuid(text(uuid)?).map_err(|cause| SyntaxError::new(uuid.value_at, cause))?;
            set("uuid", uuid.value.clone());
        }
        let mut warnings = Vec::new();
        for (key, value) in (Boot { file, exists, warnings: &mut warnings }).settings()? {
            set(key, Value::Text(value));
        }
        for key in ["memory", "vcpus"] {
            if let Some(assignment) = find(key) {
                set(key, Value::Number(positive(assignment)?));
            }
        }
        if let Some(vif) = find("vif") {
            for (nic, at) in texts(vif)? {
                if vif_value(nic, "vlan").is_some() && vif_value(nic, "script").is_none() {
                    let cause = "Xen's vif-bridge ignores `vlan'; for VLAN 30 of xenbr0, write bridge=xenbr0v30";
                    warnings.push(SyntaxError::new(at, cause));
                }
            }
            set("vif", vif.value.clone());
        }

        let disks = disks_of(file)?;
        if !disks.is_empty() {
            set("disk", Value::list(disks.iter().map(|disk| disk.specification.as_str())));
        }
        if let Some(shared) = shared(&disks) {
            set(SHARED, shared);
        }
        let timeouts = match find(TIMEOUTS) {
            Some(assignment) => timeouts(assignment, &disks)?,
            None => BTreeMap::new(),
        };
        let unknown_keys = pass_on_others(file, &mut settings, &mut warnings)?;

        let mut domain = Self { name: name_text.to_owned(), disks, timeouts, settings, warnings, unknown_keys };
        if domain.boots_by_uefi() && find("bios_path_override").is_none() {
            let cause = "Debian's OVMF does not run on Xen: name another in `bios_path_override', see domu-new(8)";
            if let Some(firmware) = find("bios").or(find("firmware")) {
                domain.warnings.push(SyntaxError::new(firmware.at, cause));
            }
        }
        Ok(domain)
    }

    /// The configuration in xl's syntax.
    #[must_use]
    pub fn to_xl(&self) -> String {
        let mut out = String::from("# Written by xen-domctl; the domain runs from this, do not edit.\n");
        for (key, value) in &self.settings {
            // Writing to a String does not fail.
            let _ = writeln!(out, "{key} = {value}");
        }
        out
    }
}

/// Adds the keys that are not among the [`LEADING`] ones to `settings`, under the names that xl knows. Returns those of
/// them that xl does not know.
fn pass_on_others(
    file: &[Assignment],
    settings: &mut Vec<(String, Value)>,
    warnings: &mut Vec<SyntaxError>,
) -> Result<Vec<String>, SyntaxError> {
    let mut unknown_keys = Vec::new();
    let find = |key: &str| file.iter().find(|assignment| assignment.key == key);
    for assignment in file.iter().filter(|it| !LEADING.contains(&it.key.as_str())) {
        match assignment.key.as_str() {
            key if ARGUMENTS.contains(&key) => {}
            // xend took the number of interfaces from `nics`. xl counts the entries of `vif` instead.
            "nics" | TIMEOUTS => {}
            SYSTEM => match text(assignment)?.to_ascii_lowercase().as_str() {
                system @ ("linux" | "windows" | "other") => {
                    settings.push((SYSTEM.into(), Value::Text(system.into())));
                }
                _ => {
                    return Err(SyntaxError::new(assignment.value_at, "`guest_os' must be linux, windows or other"));
                }
            },
            "cpu_cap" if find("cap").is_none() => settings.push(("cap".into(), assignment.value.clone())),
            // xend's -1 means any CPU, which is xl's default.
            "cpu" if matches!(assignment.value, Value::Number(number) if number < 0) => {}
            "cpu" if find("cpus").is_none() => {
                settings.push(("cpus".into(), Value::Text(assignment.value.to_string().replace('"', ""))));
            }
            key if key.starts_with("on_") && text(assignment).is_ok_and(|what| what == "rename-restart") => {
                let cause = format!("`{key}': rename-restart is not supported: the old domain would keep the disks");
                return Err(SyntaxError::new(assignment.value_at, cause));
            }
            key if known_to_xl(key) => settings.push((key.to_owned(), assignment.value.clone())),
            // A later Xen may know this key. xl ignores an unknown key, but refuses a key with capital letters.
            key if key.starts_with(|c: char| c.is_ascii_lowercase()) && key == key.to_ascii_lowercase() => {
                settings.push((key.to_owned(), assignment.value.clone()));
                unknown_keys.push(key.to_owned());
                warnings.push(SyntaxError::new(assignment.at, format!("xl 4.20 does not know `{key}'; passed on")));
            }
            key => warnings.push(SyntaxError::new(assignment.at, format!("xl does not know `{key}'; ignored"))),
        }
    }
    Ok(unknown_keys)
}

/// Refuses a name that could be a path or an option, or that xl uses during a migration.
///
/// # Errors
/// What is wrong with the name.
pub fn check_name(name: &str) -> Result<(), String> {
    let plain = |c: u8| c.is_ascii_alphanumeric() || matches!(c, b'_' | b'.' | b'+' | b'-');
    if name.is_empty() || !name.bytes().all(plain) || name.starts_with(['-', '.']) {
        return Err(format!("`{name}' is not a domain name: letters, digits and _ . + -, with no dash or dot first"));
    }
    if name.len() > MAX_NAME {
        return Err(format!("a domain name must not have more than {MAX_NAME} characters"));
    }
    if name.ends_with("--incoming") || name.ends_with("--migratedaway") {
        return Err(format!("`{name}' is what xl calls a domain during a migration"));
    }
    if name.bytes().all(|c| c.is_ascii_digit()) || name == "Domain-0" {
        return Err(format!("`{name}' would be taken for a domain's number or for the host itself"));
    }
    Ok(())
}

/// Refuses a text that xl would not accept as a UUID.
fn check_uuid(uuid: &str) -> Result<(), String> {
    let parts: Vec<_> = uuid.split('-').map(str::len).collect();
    let plain = uuid.bytes().all(|c| c == b'-' || c.is_ascii_hexdigit());
    if plain && parts == [8, 4, 4, 4, 12] {
        Ok(())
    } else {
        Err(format!("`{uuid}' is not a UUID: leave it out, and the domain gets a permanent one"))
    }
}

fn text(assignment: &Assignment) -> Result<&str, SyntaxError> {
    match &assignment.value {
        Value::Text(text) => Ok(text),
        _ => Err(SyntaxError::new(assignment.value_at, format!("`{}' must be a string", assignment.key))),
    }
}

fn positive(assignment: &Assignment) -> Result<i64, SyntaxError> {
    let number = match &assignment.value {
        Value::Number(number) => Some(*number),
        Value::Text(text) => text.trim().parse().ok(),
        Value::List(_) => None,
    };
    number.filter(|number| *number > 0).ok_or_else(|| {
        SyntaxError::new(assignment.value_at, format!("`{}' must be a number greater than 0", assignment.key))
    })
}

fn texts(assignment: &Assignment) -> Result<Vec<(&str, At)>, SyntaxError> {
    let fail = |at| SyntaxError::new(at, format!("`{}' must be a list of strings", assignment.key));
    let Value::List(items) = &assignment.value else { return Err(fail(assignment.value_at)) };
    items
        .iter()
        .map(|item| match &item.value {
            Value::Text(text) => Ok((text.as_str(), item.at)),
            _ => Err(fail(item.at)),
        })
        .collect()
}

/// The disks of a domain file.
///
/// # Errors
/// The first disk that makes no sense.
pub fn disks_of(file: &[Assignment]) -> Result<Vec<Disk>, SyntaxError> {
    let texts_of = |key: &str| file.iter().find(|assignment| assignment.key == key).map_or(Ok(Vec::new()), texts);
    let parse = |(text, at)| Disk::parse(text).map_err(|cause| SyntaxError::new(at, cause));
    let mut disks = texts_of("disk")?.into_iter().map(parse).collect::<Result<Vec<_>, _>>()?;
    let mut shared: Vec<_> = texts_of(SHARED)?.into_iter().map(|(vdev, _)| vdev.to_owned()).collect();
    shared.extend(disks.iter().filter(|disk| disk.access == Access::WriteShared).map(|disk| disk.vdev.clone()));
    for disk in disks.iter_mut().filter(|disk| disk.access == Access::Write && shared.contains(&disk.vdev)) {
        disk.access = Access::WriteShared;
    }
    Ok(disks)
}

/// The value of the key [`SHARED`], if any disk is shared.
fn shared(disks: &[Disk]) -> Option<Value> {
    let shared = disks.iter().filter(|disk| disk.access == Access::WriteShared);
    let vdevs: BTreeSet<_> = shared.map(|disk| disk.vdev.as_str()).collect();
    (!vdevs.is_empty()).then(|| Value::list(vdevs.into_iter()))
}

/// Reads the value of the key [`TIMEOUTS`], a list of `DISK=SECONDS`.
fn timeouts(assignment: &Assignment, disks: &[Disk]) -> Result<BTreeMap<String, u64>, SyntaxError> {
    let parse = |(text, at): (&str, At)| {
        let parts = text.split_once('=').and_then(|(vdev, seconds)| Some((vdev.trim(), seconds.trim().parse().ok()?)));
        let cause = match parts {
            None => format!("`{text}' is not DISK=SECONDS, such as xvdb=60"),
            Some((vdev, seconds)) => match disks.iter().find(|disk| disk.vdev == vdev).map(|disk| disk.access) {
                Some(Access::Write) => return Ok((vdev.to_owned(), seconds)),
                Some(_) => format!("`{vdev}' cannot have a timeout, because other domains may use it too"),
                None => format!("`{vdev}' is not one of the domain's disks"),
            },
        };
        Err(SyntaxError::new(at, cause))
    };
    texts(assignment)?.into_iter().map(parse).collect()
}
