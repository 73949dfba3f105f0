//! xl's disk syntax, as xl-disk-configuration(5) describes it and Xen 4.17's libxlu reads it. Commas separate the
//! parameters. Each is known by its position or written as `KEY=VALUE`, in any mixture. Old prefixes that end in a
//! colon may precede each of them. The value of `target=` is the rest of the text.

use std::ops::Range;

use nines_proto::records::Access;

/// The parameters of a disk specification. Each range is a position in its text.
#[derive(Debug, Default)]
pub struct Parameters {
    pub target: Option<Range<usize>>,
    pub vdev: String,
    pub script: Option<String>,
    pub backend: Option<String>,
    pub access: Access,
    /// The position of xm's mode for shared writing, `w!`. xl does not know that mode.
    pub shared: Option<Range<usize>>,
    /// The prefix `phy:` was given: a relative path is below /dev.
    pub from_dev: bool,
    /// The format or the type of back end rules xen-blkback out.
    pub avoids_blkback: bool,
    format: Option<String>,
    cdrom: bool,
    /// A prefix was given. Then the format is not one of the positional parameters.
    prefixed: bool,
    has_vdev: bool,
    has_access: bool,
}

impl Parameters {
    /// # Errors
    /// What is wrong, and in which part of the text.
    pub fn read(text: &str) -> Result<Self, String> {
        if text.contains('\n') {
            return Err("a disk must not contain a line break".into());
        }
        let mut read = Self::default();
        let mut at = 0;
        loop {
            at = text.len() - text[at..].trim_start_matches([' ', '\t']).len();
            let rest = &text[at..];
            if rest.is_empty() {
                break;
            }
            if rest.starts_with("target=") {
                let end = if rest.ends_with(',') { text.len() - 1 } else { text.len() };
                read.target(text, at + "target=".len()..end)?;
                break;
            }
            if let Some(prefix) = prefix(rest) {
                read.prefix(prefix)?;
                at += prefix.len() + 1;
                continue;
            }
            let end = at + rest.find(',').unwrap_or(rest.len());
            match text[at..end].split_once('=') {
                Some((key, value)) => read.keyed(key, value, end - value.len()..end)?,
                None => read.word(text, at..end)?,
            }
            at = text.len().min(end + 1);
        }
        read.finish(text)
    }

    fn finish(mut self, text: &str) -> Result<Self, String> {
        if !self.has_vdev {
            return Err(format!("`{text}' does not say which disk of the guest it is (vdev)"));
        }
        if self.target.is_none() && !self.cdrom {
            return Err(format!("`{text}' has no target, and is not a cdrom"));
        }
        if self.cdrom {
            self.access = Access::Read;
        }
        if self.format.as_deref() == Some("empty") {
            self.target = None;
        }
        Ok(self)
    }

    /// Reads `KEY=VALUE`. `place` is the position of the value.
    fn keyed(&mut self, key: &str, value: &str, place: Range<usize>) -> Result<(), String> {
        match key {
            "format" => self.format(value),
            "vdev" => self.vdev(value),
            "access" => self.access(value, place),
            "script" => once(&mut self.script, value, "script"),
            "backend" => once(&mut self.backend, value, "backend"),
            "devtype" => self.devtype(value),
            "backendtype" if !matches!(value, "phy" | "tap" | "qdisk" | "standalone") => {
                Err(format!("`{value}' is not a backendtype: phy, tap or qdisk"))
            }
            "backendtype" => {
                self.avoids_blkback |= value != "phy";
                Ok(())
            }
            // Accept an unknown key and let xl check it, because other versions of xl know other parameters.
            _ if key.starts_with(|c: char| c.is_ascii_lowercase())
                && key.bytes().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, b'-' | b'_')) =>
            {
                Ok(())
            }
            _ => {
                Err(format!("`{key}=' is not a parameter of a disk; a path with `=' in it comes last, as target=PATH"))
            }
        }
    }

    /// A flag, or a parameter known by its position.
    fn word(&mut self, text: &str, place: Range<usize>) -> Result<(), String> {
        let word = &text[place.clone()];
        match word {
            "cdrom" => self.cdrom = true,
            "direct-io-safe" | "discard" | "no-discard" | "colo" | "no-colo" | "trusted" | "untrusted" => {}
            _ if self.target.is_none() => self.target = Some(place),
            _ if !self.prefixed && self.format.is_none() => {
                if self.target.as_ref().is_some_and(Range::is_empty) && word.contains(':') {
                    self.vdev_and_type(word)?;
                    self.format = Some("empty".into());
                } else {
                    self.format(word)?;
                }
            }
            _ if !self.has_vdev => self.vdev_and_type(word)?,
            _ if !self.has_access => {
                self.has_access = true;
                self.access(word, place)?;
            }
            _ => return Err(format!("`{word}' is one parameter too many")),
        }
        Ok(())
    }

    fn prefix(&mut self, prefix: &str) -> Result<(), String> {
        self.prefixed = true;
        match prefix {
            "raw" | "qcow" | "qcow2" | "vhd" => self.format(prefix),
            "iscsi" | "nbd" | "enbd" | "drbd" => once(&mut self.script, &format!("block-{prefix}"), "script"),
            "phy" => {
                self.from_dev = true;
                Ok(())
            }
            "tap" | "tap2" | "tapdisk" | "aio" | "ioemu" | "file" => Ok(()),
            _ => Err(format!("`{prefix}:' is not a prefix that xl knows")),
        }
    }

    fn target(&mut self, text: &str, place: Range<usize>) -> Result<(), String> {
        match &self.target {
            Some(first) if !first.is_empty() => {
                Err(format!("the disk has two targets, `{}' and `{}'", &text[first.clone()], &text[place]))
            }
            _ => {
                self.target = Some(place);
                Ok(())
            }
        }
    }

    fn vdev(&mut self, value: &str) -> Result<(), String> {
        if !self.vdev.is_empty() {
            return Err(format!("the disk has two names in the guest, `{}' and `{value}'", self.vdev));
        }
        self.has_vdev = true;
        value.clone_into(&mut self.vdev);
        Ok(())
    }

    /// Reads `VDEV` or `VDEV:TYPE`.
    fn vdev_and_type(&mut self, word: &str) -> Result<(), String> {
        let Some((vdev, kind)) = word.rsplit_once(':') else { return self.vdev(word) };
        self.vdev(vdev)?;
        self.devtype(kind)
    }

    fn devtype(&mut self, value: &str) -> Result<(), String> {
        self.cdrom = match value {
            "cdrom" => true,
            "disk" => false,
            _ => return Err(format!("`{value}' is not a type of disk: cdrom or disk")),
        };
        Ok(())
    }

    fn format(&mut self, value: &str) -> Result<(), String> {
        let value = if value.is_empty() { "raw" } else { value };
        if !matches!(value, "raw" | "qcow" | "qcow2" | "vhd" | "qed" | "empty") {
            return Err(format!("`{value}' is not a format: raw, qcow, qcow2, qed, vhd or empty"));
        }
        self.avoids_blkback |= !matches!(value, "raw" | "empty");
        match &self.format {
            Some(first) if first != value => Err(format!("the disk has two formats, `{first}' and `{value}'")),
            _ => {
                self.format = Some(value.to_owned());
                Ok(())
            }
        }
    }

    fn access(&mut self, value: &str, place: Range<usize>) -> Result<(), String> {
        self.shared = None;
        self.access = match value {
            "r" | "ro" => Access::Read,
            "w" | "rw" | "" => Access::Write,
            "w!" | "!" => {
                self.shared = Some(place);
                Access::WriteShared
            }
            _ => return Err(format!("`{value}' is not an access mode: r, w, or w! to write together with others")),
        };
        Ok(())
    }
}

/// The old-style prefix at the start of the text, such as `phy`. If a lowercase letter or a digit follows the colon,
/// the word is taken as a prefix only if xl knows it.
fn prefix(text: &str) -> Option<&str> {
    const KNOWN: [&str; 15] = [
        "raw", "qcow", "qcow2", "vhd", "iscsi", "nbd", "enbd", "drbd", "phy", "tap", "tap2", "tapdisk", "aio", "ioemu",
        "file",
    ];
    let (word, rest) = text.split_once(':')?;
    let plain = word.starts_with(|c: char| c.is_ascii_lowercase())
        && word.bytes().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit());
    let opaque = !rest.starts_with(|c: char| c.is_ascii_lowercase() || c.is_ascii_digit());
    (plain && (opaque || KNOWN.contains(&word))).then_some(word)
}

/// Sets a value that may be given once. An empty value may be replaced.
fn once(value: &mut Option<String>, new: &str, what: &str) -> Result<(), String> {
    match value {
        Some(first) if !first.is_empty() => Err(format!("the disk has two values of {what}, `{first}' and `{new}'")),
        _ => {
            *value = Some(new.to_owned());
            Ok(())
        }
    }
}
