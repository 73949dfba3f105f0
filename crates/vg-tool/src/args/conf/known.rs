//! Looks names up in `settings.txt`, which lists every setting of LVM2 and how vg-tool treats it. That is how a
//! mistyped setting in lvm.conf is found.

use lvm2_format::text::{Content, Section};

/// How vg-tool treats a setting, such as `obeyed`: the first word of the setting's line in `settings.txt`.
fn verdict(name: &str) -> Option<&'static str> {
    include_str!("settings.txt").lines().filter(|line| !line.starts_with('#')).find_map(|line| {
        let mut words = line.split_whitespace();
        let verdict = words.next()?;
        words.any(|word| fits(word, name)).then_some(verdict)
    })
}

/// Whether a name fits a pattern, which may end with `*`.
pub fn fits(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == name, |start| name.starts_with(start))
}

pub fn is_known(name: &str) -> bool {
    verdict(name).is_some()
}

/// Whether `settings.txt` lists the setting as one that vg-tool reads.
pub fn is_read(name: &str) -> bool {
    matches!(verdict(name), Some("obeyed" | "refused"))
}

/// The first setting in a section that LVM2 does not know. `path` is empty, or the section's name and a slash.
pub fn first_unknown(section: &Section<'_>, path: &str) -> Option<String> {
    section.0.iter().find_map(|node| {
        let name = format!("{path}{}", node.key);
        match &node.content {
            Content::Section(inner) => first_unknown(inner, &(name + "/")),
            Content::Value(_) => verdict(&name).is_none().then_some(name),
        }
    })
}
