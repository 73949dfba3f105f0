//! Names of volume groups and logical volumes, and the names of their device-mapper devices.

/// The longest name, in bytes.
pub const MAX_NAME: usize = 127;
/// Names that begin like this are reserved for LVM2.
const RESERVED_STARTS: [&str; 2] = ["snapshot", "pvmove"];
/// Names that contain one of these are reserved for LVM2's hidden volumes.
const RESERVED_PARTS: [&str; 17] = [
    "_cdata", "_cmeta", "_corig", "_cpool", "_cvol", "_wcorig", "_mimage", "_mlog", "_rimage", "_rmeta", "_tdata",
    "_tmeta", "_vdata", "_imeta", "_iorig", "_pmspare", "_vorigin",
];

/// Why a text is not a valid name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadName {
    #[error("the name is empty")]
    Empty,
    #[error("the name is longer than {MAX_NAME} characters")]
    TooLong,
    #[error("`{0}' begins with a hyphen")]
    Hyphen(String),
    #[error("`{0}' is not a name for a volume")]
    Dots(String),
    #[error("`{0}' has characters other than letters, digits, `+', `_', `.' and `-'")]
    Characters(String),
    #[error("Names starting \"{0}\" are reserved. Please choose a different LV name.")]
    ReservedStart(&'static str),
    #[error("Names including \"{0}\" are reserved. Please choose a different LV name.")]
    ReservedPart(&'static str),
}

/// Checks that `name` is valid for a volume group or a logical volume.
///
/// # Errors
/// The rule that the name breaks.
pub fn check(name: &str) -> Result<(), BadName> {
    if name.is_empty() {
        return Err(BadName::Empty);
    }
    if name.len() > MAX_NAME {
        return Err(BadName::TooLong);
    }
    if !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+_.-".contains(&byte)) {
        return Err(BadName::Characters(name.chars().take(40).collect()));
    }
    if name.starts_with('-') {
        return Err(BadName::Hyphen(name.to_owned()));
    }
    if name == "." || name == ".." {
        return Err(BadName::Dots(name.to_owned()));
    }
    Ok(())
}

/// Checks that an admin may give this name to a new logical volume.
///
/// # Errors
/// The rule that the name breaks. For a reserved name, the message is the same as LVM2's.
pub fn check_new_lv(name: &str) -> Result<(), BadName> {
    check(name)?;
    if let Some(start) = RESERVED_STARTS.into_iter().find(|start| name.starts_with(start)) {
        return Err(BadName::ReservedStart(start));
    }
    match RESERVED_PARTS.into_iter().find(|part| name.contains(part)) {
        Some(part) => Err(BadName::ReservedPart(part)),
        None => Ok(()),
    }
}

/// The device-mapper name of a logical volume. One hyphen is between the two names. Hyphens inside a name are doubled.
#[must_use]
pub fn dm_name(vg: &str, lv: &str) -> String {
    format!("{}-{}", vg.replace('-', "--"), lv.replace('-', "--"))
}

/// Splits a device-mapper name into group and volume. The name must not have a layer suffix such as `-real`.
#[must_use]
pub fn split_dm_name(name: &str) -> Option<(String, String)> {
    // A doubled hyphen is part of a name. The first single hyphen separates the two names.
    let bytes = name.as_bytes();
    let mut at = 0;
    while at < bytes.len() {
        if bytes[at] != b'-' {
            at += 1;
        } else if bytes.get(at + 1) == Some(&b'-') {
            at += 2;
        } else {
            let vg = &name[..at];
            let lv = &name[at + 1..];
            return (!vg.is_empty() && !lv.is_empty()).then(|| (vg.replace("--", "-"), lv.replace("--", "-")));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn device_mapper_names_split_where_they_were_joined() {
        for (vg, lv) in [("fx2", "ta-g-ged"), ("a-b", "c"), ("v-", "x"), ("v", "a.b_c+d")] {
            assert_eq!(split_dm_name(&dm_name(vg, lv)), Some((vg.to_owned(), lv.to_owned())));
        }
        assert_eq!(dm_name("fx2", "ta-g-ged"), "fx2-ta--g--ged");
        assert_eq!(split_dm_name("plain"), None);
    }

    #[test]
    fn reserved_names_are_refused_with_lvms_words() {
        assert_eq!(
            check_new_lv("x_rimage_0").unwrap_err().to_string(),
            "Names including \"_rimage\" are reserved. Please choose a different LV name."
        );
        assert!(check_new_lv("snapshot1").is_err());
        assert!(check_new_lv("web-00.disk+1").is_ok());
        for name in ["", "-a", ".", "..", "a/b", "a b", "\u{e9}"] {
            assert!(check(name).is_err(), "{name}");
        }
    }
}
