//! Decides which old backups are removed, by the setting KEEP. restic applies that policy in a dry run, and only the
//! snapshots that also pass the checks in this file count as expired.

use anyhow::{Context, ensure};
use serde::Deserialize;

use crate::catalog::{Catalog, SCHEDULED, Stored};
use crate::restic::Restic;

/// The policy if the settings file exists, and does not set KEEP.
pub const DEFAULT: &str = "--keep-daily 7 --keep-weekly 4 --keep-monthly 6";

/// The parsed value of KEEP. `Keep::default()` removes nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Keep {
    /// Options of `restic forget`.
    policy: Vec<String>,
    /// Options of `restic prune`.
    pub pruning: Vec<String>,
}

impl Keep {
    /// # Errors
    /// The text has other options, which could select other backups, or it keeps nothing.
    pub fn parse(text: &str) -> anyhow::Result<Self> {
        let mut keep = Self::default();
        let mut words = text.split_whitespace();
        let mut keeps_any = false;
        if text.trim().eq_ignore_ascii_case("all") {
            return Ok(keep);
        }
        while let Some(word) = words.next() {
            if word.starts_with("--repack-") {
                keep.pruning.push(word.into());
                continue;
            }
            if ["--prune", "--compact", "--quiet"].contains(&word) {
                continue;
            }

            let (option, value) = match split_option(word) {
                Some(split) => split,
                None => (word, words.next().unwrap_or_default()),
            };
            if option.starts_with("--keep-") || ["-l", "-H", "-d", "-w", "-m", "-y"].contains(&option) {
                // restic 0.14 takes a negative number as 0, and later versions take -1 as no limit.
                let value = if ["-1", "unlimited"].contains(&value) { "1000000" } else { value };
                ensure!(!value.is_empty() && !value.starts_with('-'), "{option} needs a value");
                keeps_any |= option != "--keep-tag" && value.contains(|digit| ('1'..='9').contains(&digit));
                keep.policy.push(format!("{option}={value}"));
            } else if ["--max-", "--limit-"].iter().any(|start| option.starts_with(start)) {
                keep.pruning.push(format!("{option}={value}"));
            } else if ["-o", "--option"].contains(&option) {
                ensure!(!value.is_empty() && !value.starts_with('-'), "{option} needs a value");
                keep.policy.push(format!("--option={value}"));
                keep.pruning.push(format!("--option={value}"));
            } else {
                // The policy always applies to each guest.
                // With another grouping, one guest's backups would replace another's.
                let is_grouping = ["-g", "--group-by"].contains(&option) && !value.starts_with('-');
                ensure!(is_grouping, "{word} is not one of restic's --keep-... options");
            }
        }
        ensure!(keeps_any, "these options would keep no backup");
        Ok(keep)
    }

    /// Whether all backups are kept.
    #[must_use]
    pub fn is_all(&self) -> bool {
        self.policy.is_empty()
    }

    /// As a value of KEEP, but without the options of restic's back end, which may have a secret.
    #[must_use]
    pub fn public(&self) -> String {
        let words = self.policy.iter().chain(&self.pruning).filter(|word| !word.starts_with("--option="));
        if self.is_all() { "all".into() } else { words.cloned().collect::<Vec<_>>().join(" ") }
    }

    /// The nightly backups of the cluster with this id that the policy gives up. Each guest and each host has a path of
    /// its own, so the policy applies to each separately. A backup expires only if a later nightly backup of the same
    /// path exists, so the last one stays whatever the clock has said. A suspect backup replaces only others that are
    /// suspect.
    ///
    /// # Errors
    /// restic refuses the policy.
    pub fn expired(&self, restic: &Restic<'_>, catalog: &Catalog, cluster: &str) -> anyhow::Result<Vec<Stored>> {
        #[derive(Deserialize)]
        struct Group {
            remove: Option<Vec<Stored>>,
        }
        if self.is_all() {
            return Ok(Vec::new());
        }
        let tags = format!("--tag={SCHEDULED},cluster={cluster}");
        let arguments = ["forget", "--dry-run", "--no-lock", "--json", "--group-by=paths", &tags].map(String::from);
        let answer = restic.run(&[&arguments[..], &self.policy].concat())?;
        let first_value = serde_json::Deserializer::from_slice(&answer).into_iter::<Option<Vec<Group>>>().next();
        let groups = first_value.transpose().context("cannot parse the output of restic forget --dry-run")?;
        let groups = groups.flatten().unwrap_or_default();

        let is_ours = |it: &Stored| it.cluster() == Some(cluster) && it.is_nightly();
        let is_replaced = |old: &Stored| {
            let mut later = catalog.all.iter().filter(|it| it.paths == old.paths && it.serial() > old.serial());
            later.any(|it| is_ours(it) && (!catalog.is_suspect(it) || catalog.is_suspect(old)))
        };
        let given_up = groups.into_iter().filter_map(|group| group.remove).flatten();
        Ok(given_up.filter(|backup| is_ours(backup) && is_replaced(backup)).collect())
    }
}

/// Splits `--keep-daily=7`, `-d=7` or `-d7`. `None`: the value is the next word.
fn split_option(word: &str) -> Option<(&str, &str)> {
    if let Some((option, value)) = word.split_once('=')
        && (option.starts_with("--") || option.len() == 2)
    {
        return Some((option, value));
    }
    let (option, value) = word.split_at_checked(2)?;
    if option == "--" || value.is_empty() { None } else { Some((option, value)) }
}
