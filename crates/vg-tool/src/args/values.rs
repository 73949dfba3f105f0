//! Option values that several commands read.

use lvm2_edit::{Alloc, Policy, Retag};

use crate::args::conf::Conf;
use crate::args::options::{Opt, Options, bad_value, opt};
use crate::args::stop::Result;

/// Which hosts may have a logical volume of a clustered group active: one or several.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LvMode {
    Exclusive,
    Shared,
}

/// The options that [`retag`] reads.
pub const TAG_OPTIONS: &[Opt] = &[
    opt("addtag", None, Some("TAG"), "add a tag; may be repeated"),
    opt("deltag", None, Some("TAG"), "remove a tag; may be repeated"),
];

/// The settings of lvm.conf that `--autobackup` and `--activationmode` stand for.
///
/// # Errors
/// LVM2 does not know a value.
pub fn settings(options: &Options) -> Result<impl Iterator<Item = &str>> {
    let is_backup_off = options.yes_no("autobackup")? == Some(false);
    let backup = is_backup_off.then_some("backup { backup = 0 archive = 0 }");
    let given_mode = match options.value("activationmode") {
        None if options.has("partial") => Some("partial"),
        given => given,
    };
    let mode = match given_mode {
        None => None,
        Some("complete") => Some("activation/activation_mode = \"complete\""),
        Some("degraded" | "partial") => Some("activation/activation_mode = \"degraded\""),
        Some(other) => return Err(bad_value("activationmode", other)),
    };
    Ok(backup.into_iter().chain(mode))
}

/// Reads `--activate`, y if it is absent. `None` means inactive.
///
/// # Errors
/// LVM2 does not know the value.
pub fn activation(options: &Options) -> Result<Option<LvMode>> {
    match options.value("activate").unwrap_or("y") {
        "y" | "ey" | "ly" | "ay" | "aly" | "aey" => Ok(Some(LvMode::Exclusive)),
        "sy" => Ok(Some(LvMode::Shared)),
        "n" | "en" | "ln" => Ok(None),
        other => Err(bad_value("activate", other)),
    }
}

/// Reads `--alloc` and `--contiguous`, and `cling_tag_list` from lvm.conf.
///
/// # Errors
/// LVM2 does not know the value.
pub fn alloc(options: &Options, conf: &Conf) -> Result<Alloc> {
    let word = options.value("alloc").filter(|word| *word != "inherit");
    let policy = word.map(|word| Policy::parse(word).ok_or_else(|| bad_value("alloc", word))).transpose()?;
    let tags = conf.list("allocation", "cling_tag_list").unwrap_or_default();
    Ok(Alloc {
        policy: if options.yes_no("contiguous")? == Some(true) { Some(Policy::Contiguous) } else { policy },
        tags: tags.into_iter().filter_map(|tag| tag.strip_prefix('@')).map(str::to_owned).collect(),
        shape: None,
    })
}

/// Reads every `--addtag`.
///
/// # Errors
/// A tag has characters that LVM2 does not allow, or is too long.
pub fn tags(options: &Options) -> Result<Vec<String>> {
    tags_of(options, "addtag")
}

/// Reads every `--addtag` and `--deltag`.
///
/// # Errors
/// As [`tags`].
pub fn retag(options: &Options) -> Result<Retag> {
    Ok(Retag { add: tags(options)?, remove: tags_of(options, "deltag")? })
}

fn tags_of(options: &Options, option: &str) -> Result<Vec<String>> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || "_+.-/=!:#&".contains(c);
    let tag = |text: &str| {
        let tag = text.trim_start_matches('@');
        if tag.is_empty() || tag.len() > 1024 || tag.starts_with('-') || !tag.chars().all(allowed) {
            return Err(bad_value(option, text));
        }
        Ok(tag.to_owned())
    };
    options.values(option).map(tag).collect()
}
