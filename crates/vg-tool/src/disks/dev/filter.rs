//! The lists `filter` and `global_filter` in lvm.conf. Each entry is a pattern that accepts (`a`) or rejects (`r`). For
//! each name of a device, the first pattern that matches the name decides. The device passes the list if one of its
//! names is accepted, or if none is rejected.

use lvm2_format::Id;
use regex_lite::Regex;

use super::Device;
use super::devices_file::DevicesFile;
use crate::args::conf::Conf;
use crate::args::stop::{Context, Result, Stop};

#[derive(Debug)]
struct Pattern {
    /// Whether a name that matches is accepted. Otherwise it is rejected.
    accepts: bool,
    regex: Regex,
}

#[derive(Debug, Default)]
struct Patterns(Vec<Pattern>);

/// The device filters from lvm.conf and the command line. A device must pass all of them.
#[derive(Debug, Default)]
pub struct Filter {
    lists: Vec<Patterns>,
    /// The devices from `--devices`. If there are any, only these pass, whatever the lists say.
    only: Vec<String>,
    /// LVM2's devices file. `None` if it is not used.
    file: Option<DevicesFile>,
}

impl Filter {
    /// Reads the filter lists and the devices file. `only` has the devices from `--devices`.
    ///
    /// # Errors
    /// A pattern is not valid, or the devices file cannot be read.
    pub fn new(conf: &Conf, only: Vec<String>) -> Result<Self> {
        let mut lists = Vec::new();
        for key in ["global_filter", "filter"] {
            if let Some(patterns) = conf.list("devices", key) {
                lists.push(Patterns(patterns.into_iter().map(pattern).collect::<Result<_>>()?));
            }
        }
        let file = if only.is_empty() { DevicesFile::load(conf)? } else { None };
        Ok(Self { lists, only, file })
    }

    /// Whether the devices file, if there is one, lists a device. `id` is the id in the device's label.
    #[must_use]
    pub fn lists(&self, device: &Device, id: Option<Id>) -> bool {
        self.file.as_ref().is_none_or(|file| file.lists(device, id))
    }

    /// Checks that a device still passes the filter with a new label. Only LVM2 can update the devices file.
    ///
    /// # Errors
    /// The devices file identifies the device only by the PV id in its present label.
    pub fn check_stays_listed(&self, device: &Device, id: Id) -> Result<()> {
        if self.lists(device, Some(id)) {
            return Ok(());
        }
        Err(Stop::failed(format_args!(
            "With a new label, {} would no longer match its entry in LVM2's devices file.",
            device.name()
        ))
        .then("Use LVM2's pvcreate, which changes that file too."))
    }

    /// Whether a device with this name passes, whatever other names it has.
    #[must_use]
    pub fn surely_accepts(&self, name: &str) -> bool {
        if !self.only.is_empty() {
            return self.accepts(&[name]);
        }
        self.lists.iter().all(|list| list.verdict(name) == Some(true))
    }

    /// Whether a device with these names passes.
    #[must_use]
    pub fn accepts(&self, names: &[&str]) -> bool {
        if !self.only.is_empty() {
            return names.iter().any(|name| self.only.iter().any(|only| only == name));
        }
        self.lists.iter().all(|list| list.accepts(names))
    }
}

impl Patterns {
    /// Whether the first pattern that matches `name` accepts it. `None`: no pattern matches.
    fn verdict(&self, name: &str) -> Option<bool> {
        self.0.iter().find(|pattern| pattern.regex.is_match(name)).map(|pattern| pattern.accepts)
    }

    fn accepts(&self, names: &[&str]) -> bool {
        let mut rejected = false;
        for name in names {
            match self.verdict(name) {
                Some(true) => return true,
                Some(false) => rejected = true,
                None => {}
            }
        }
        !rejected
    }
}

/// Reads a pattern such as `a|/dev/etherd/.*|`: a letter, then a regex between two equal characters or two brackets.
fn pattern(text: &str) -> Result<Pattern> {
    let wrong = || Stop::failed(format_args!("Invalid filter pattern \"{text}\" in lvm.conf."));
    let mut chars = text.chars();
    let accepts = match chars.next() {
        Some('a') => true,
        Some('r') => false,
        _ => return Err(wrong()),
    };
    let close = match chars.next().ok_or_else(wrong)? {
        '(' => ')',
        '[' => ']',
        '{' => '}',
        other => other,
    };
    let regex = chars.as_str().strip_suffix(close).ok_or_else(wrong)?;
    let regex = Regex::new(regex).at(format_args!("Invalid filter pattern \"{text}\""))?;
    Ok(Pattern { accepts, regex })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filter(text: &str) -> Filter {
        Filter::new(&Conf::from_text(text), Vec::new()).unwrap()
    }

    #[test]
    fn the_first_pattern_that_matches_a_name_decides() {
        let filter = filter(r#"devices { filter = [ "a|/dev/etherd/.*|", "a/^\/dev\/md3$/", "r|.*|" ] }"#);
        assert!(filter.accepts(&["/dev/etherd/e0.1"]));
        assert!(filter.accepts(&["/dev/md3"]));
        assert!(!filter.accepts(&["/dev/md33"]));
        assert!(filter.accepts(&["/dev/disk/by-id/x", "/dev/md3"]), "one accepted name is enough");
    }

    #[test]
    fn what_nothing_matches_is_accepted() {
        assert!(filter(r#"devices { filter = "r|/dev/cdrom|" }"#).accepts(&["/dev/sda"]));
        assert!(filter("").surely_accepts("/dev/sda"));
    }

    #[test]
    fn both_lists_must_accept() {
        let filter = filter(r#"devices { filter = [ "a|loop|" ] global_filter = [ "r|loop1|" ] }"#);
        assert!(filter.accepts(&["/dev/loop0"]));
        assert!(!filter.accepts(&["/dev/loop1"]));
    }

    #[test]
    fn what_is_no_pattern_is_said() {
        for text in ["x|a|", "a", "a|b", "a|(|"] {
            assert!(pattern(text).is_err(), "{text}");
        }
    }
}
