//! Which volumes lvm.conf lets this host activate, and how: `volume_list`, `auto_activation_volume_list`,
//! `read_only_volume_list` and `activation_mode`. These lists let two hosts with shared disks activate different
//! volumes.

use lvm2_edit::disks;
use lvm2_format::{Lv, Vg};

use crate::args::conf::Conf;
use crate::args::stop::{Result, Stop};
use crate::disks::groups::Group;

/// Whether this host may activate the volume at all.
#[must_use]
pub fn may_activate(conf: &Conf, vg: &Vg, lv: &Lv) -> bool {
    // If the host has tags but no `volume_list`, it may activate only volumes that have one of its tags.
    match conf.list("activation", "volume_list") {
        Some(list) => matches(conf, &list, vg, lv),
        None => conf.tags().is_empty() || matches(conf, &["@*"], vg, lv),
    }
}

/// Whether the volume is activated by `-aay`, as it is when the host starts.
#[must_use]
pub fn starts_by_itself(conf: &Conf, vg: &Vg, lv: &Lv) -> bool {
    !vg.flags.has("NOAUTOACTIVATE")
        && !lv.flags.has("NOAUTOACTIVATE")
        && listed(conf, "auto_activation_volume_list", vg, lv).unwrap_or(true)
}

/// Whether this host activates the volume read-only, because the metadata or lvm.conf says so.
#[must_use]
pub fn is_read_only(conf: &Conf, vg: &Vg, lv: &Lv) -> bool {
    !lv.is_writeable() || !vg.is_writeable() || listed(conf, "read_only_volume_list", vg, lv).unwrap_or(false)
}

/// Checks that a mirrored volume has all its disks, if lvm.conf asks for that.
///
/// # Errors
/// The volume would be degraded.
pub fn check_complete(conf: &Conf, group: &Group, lv: &Lv) -> Result<()> {
    if conf.text("activation", "activation_mode") != Some("complete") {
        return Ok(());
    }
    let vg = &group.vg;
    let missing = group.missing();
    if vg.parts(vg.root(lv)).into_iter().flat_map(|part| disks(vg, part)).any(|pv| missing.contains(&pv)) {
        return Err(Stop::activation_refused(format_args!("partial LV {}/{}.", vg.name, lv.name))
            .then("lvm.conf has activation_mode = \"complete\". Use --activationmode degraded."));
    }
    Ok(())
}

/// Whether the list `key` in lvm.conf has the volume. `None`: that list is not set.
fn listed(conf: &Conf, key: &str, vg: &Vg, lv: &Lv) -> Option<bool> {
    conf.list("activation", key).map(|list| matches(conf, &list, vg, lv))
}

/// Whether a list has the volume: `VG`, `VG/LV`, `@TAG` of the volume or its group, `@*` for the host's own tags.
fn matches(conf: &Conf, list: &[&str], vg: &Vg, lv: &Lv) -> bool {
    let has = |tag: &str| vg.tags.iter().chain(&lv.tags).any(|other| other == tag);
    list.iter().any(|item| match (item.strip_prefix('@'), item.split_once('/')) {
        (Some("*"), _) => conf.tags().iter().any(|tag| has(tag)),
        (Some(tag), _) => has(tag),
        (None, Some((group, volume))) => group == vg.name && volume == lv.name,
        (None, None) => *item == vg.name,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Which of `names` the host `node1` may activate with these files. The group fx1 has the tag `vgtag`.
    fn allowed(texts: &[&str]) -> Vec<&'static str> {
        let vg = Vg::parse(include_bytes!("../../../../tests/golden/lvm/01-single.vgcfgbackup")).unwrap();
        let conf = Conf::from_texts(texts, "node1");
        ["a", "b-dash"].into_iter().filter(|name| may_activate(&conf, &vg, vg.lv(name).unwrap())).collect()
    }

    #[test]
    fn a_host_activates_what_its_list_names() {
        let all = ["a", "b-dash"];
        assert_eq!(allowed(&[""]), all);
        for (list, wanted) in [
            (r#"["fx1"]"#, &all[..]),
            (r#""fx1""#, &all),
            (r#"["fx1/a"]"#, &["a"]),
            (r#"["fx", "fx1/", "fx1/a/", "a", "@", "@fx1"]"#, &[]),
            ("[]", &[]),
            (r#"["@vgtag"]"#, &all),
            (r#"["@*"]"#, &[]),
        ] {
            assert_eq!(allowed(&[&format!("activation {{ volume_list = {list} }}")]), wanted, "{list}");
        }
    }

    #[test]
    fn a_host_with_tags_activates_what_has_one_of_them() {
        assert_eq!(allowed(&["tags { vgtag { } }"]).len(), 2);
        assert_eq!(allowed(&["tags { @vgtag { host_list = [ \"node1\" ] } }"]).len(), 2);
        assert_eq!(allowed(&["tags { vgtag { host_list = [ \"node2\" ] } hosttags = 1 }"]), [""; 0]);
        // A host that gets no tag may activate every volume.
        assert_eq!(allowed(&["tags { vgtag { host_list = [ \"node2\" ] } }"]).len(), 2);
        assert_eq!(allowed(&["tags { web { } }", "activation { volume_list = [\"@vgtag\"] }"]).len(), 2);
    }

    #[test]
    fn what_starts_by_itself_is_a_choice_of_its_own() {
        let vg = Vg::parse(include_bytes!("../../../../tests/golden/lvm/01-single.vgcfgbackup")).unwrap();
        let starts = |text: &str| starts_by_itself(&Conf::from_text(text), &vg, vg.lv("a").unwrap());
        assert!(starts("") && starts("activation/auto_activation_volume_list = [\"fx1\"]"));
        assert!(!starts("activation/auto_activation_volume_list = []"));
    }

    #[test]
    fn several_files_make_one_list_and_the_last_section_of_a_file_counts() {
        let first = r#"activation { volume_list = ["fx1"] } activation { volume_list = ["other"] }"#;
        assert_eq!(allowed(&[first]), [""; 0]);
        assert_eq!(allowed(&[first, r#"activation/volume_list = "fx1/b-dash""#]), ["b-dash"]);
    }
}
