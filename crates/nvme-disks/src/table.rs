//! Parses the table of exports, `/etc/cluster/exports`, which says which disk is served at which address. Its lines are
//! those of aoe-vblade, so that a cluster can change its transport without changing the file.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use lvm2_format::Identity;

/// Each export costs a thread, and a subsystem for each other host.
const MAX_EXPORTS: usize = 128;

/// One export in the table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    /// The address, such as `e0.1`.
    pub export: String,
    pub path: PathBuf,
    /// The physical volume that had this address, and is gone for good.
    pub replaces: Option<Identity>,
}

pub(crate) fn read(path: &Path) -> anyhow::Result<Vec<Line>> {
    parse(&cluster_conf::file::read(path)?).with_context(|| path.display().to_string())
}

/// Parses the text of a table.
///
/// # Errors
/// Names the first wrong line.
pub fn parse(text: &str) -> anyhow::Result<Vec<Line>> {
    let mut lines: Vec<Line> = Vec::new();
    for (text, number) in text.trim_start_matches('\u{feff}').lines().zip(1..) {
        let Some(line) = line(text).with_context(|| format!("line {number}"))? else { continue };
        ensure!(lines.iter().all(|it| it.export != line.export), "line {number}: {} is exported twice", line.export);
        ensure!(lines.len() < MAX_EXPORTS, "line {number}: more than {MAX_EXPORTS} exports");
        lines.push(line);
    }
    Ok(lines)
}

/// Parses `[--replaces ID] SHELF SLOT NETIF PATH`. `None`: the line is empty or a comment.
fn line(text: &str) -> anyhow::Result<Option<Line>> {
    let words: Vec<&str> = nines_cli::words(text)?;
    let (replaces, rest) = match &words[..] {
        [] => return Ok(None),
        ["--replaces", id, rest @ ..] => (Some(*id), rest),
        [first, rest @ ..] if first.starts_with("--replaces=") => (first.strip_prefix("--replaces="), rest),
        all => (None, all),
    };
    if let Some(option) = rest.iter().find(|word| word.starts_with('-')) {
        bail!("{option} is only for AoE: remove it, or leave this disk to an aoe-vblade with a table of its own");
    }
    let [shelf, slot, _, path] = rest else { bail!("expected `shelf slot netif filename'") };
    let address = aoe_driver::sysfs::address(&format!("e{shelf}.{slot}"));
    let export =
        address.context("the shelf must be a number up to 65534, and the slot a number up to 254")?.to_string();
    let replaces = replaces.map(str::parse::<Identity>).transpose()?;
    Ok(Some(Line { export, path: path.into(), replaces }))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_lines_of_aoe_vblade_are_read_and_its_other_options_refused() {
        let text = "# disks\r\n0 01 eth1 /dev/md3 # by cluster-setup\n\n\
                    --replaces fZWnQj-3giP-9JNe-xyTJ-iXgK-3sfI-eG5yoN 1 1 eth1,eth2 \"/dev/a b\"\n";
        let told = parse(text).unwrap().into_iter().map(|it| (it.export, it.path, it.replaces.is_some()));
        assert_eq!(
            told.collect::<Vec<_>>(),
            [("e0.1".into(), "/dev/md3".into(), false), ("e1.1".into(), "/dev/a b".into(), true)]
        );
        assert!((0..text.len() - 1).all(|end| !parse(&text[..end]).is_ok_and(|lines| lines.len() == 2)));
        for (text, cause) in
            [("-r 0 1 a /b", "only for AoE"), ("0 255 a /b", "up to 254"), ("0 1 a /b\n0 1 a /c", "twice")]
        {
            assert!(format!("{:#}", parse(text).unwrap_err()).contains(cause), "{text}");
        }
    }

    proptest! {
        #[test]
        fn a_line_reads_back(shelf in 0..65535, slot in 0..255, path in "/[a-z #]{1,30}") {
            let lines = parse(&format!("{shelf}\t{slot} eth1 \"{path}\"")).unwrap();
            prop_assert_eq!(lines, [Line { export: format!("e{shelf}.{slot}"), path: path.into(), replaces: None }]);
        }
    }
}
