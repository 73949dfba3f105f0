//! Finds out why restic has failed. Version 0.14 has one exit status for all causes, so this file searches its messages
//! for known words.

use std::io;

/// restic has failed. The fields say what its messages have shown.
#[derive(Debug, Default, thiserror::Error)]
#[error("restic {verb} has failed")]
pub struct Failed {
    /// restic's subcommand, such as `backup`.
    pub(crate) verb: String,
    /// The repository has no space left.
    pub is_full: bool,
    /// restic has found errors in the repository.
    pub is_damaged: bool,
    /// restic has saved a snapshot that may lack files.
    pub is_partial: bool,
    /// restic could not open the repository. Ctrl-C has that effect too, while ssh has the terminal.
    pub cannot_open: bool,
    /// restic could not list the snapshots, and exits with 0 all the same.
    pub(crate) cannot_list: bool,
    pub(crate) has_wrong_password: bool,
    /// It was given two values for one `--option`.
    pub(crate) has_option_twice: bool,
    /// The short ids of the snapshots that it has skipped. That is no failure to restic.
    pub(crate) unreadable: Vec<String>,
}

impl Failed {
    /// Finds this type in `error`, also if it is wrapped in an `io::Error`.
    pub(crate) fn of(error: &anyhow::Error) -> Option<&Self> {
        if let Some(failed) = error.downcast_ref::<Self>() {
            return Some(failed);
        }
        let inner = error.downcast_ref::<io::Error>()?.get_ref()?;
        inner.downcast_ref()
    }

    /// Notes what one message of restic says. `line` is in lower case.
    pub(crate) fn note(&mut self, line: &str) {
        let has = |texts: &[&str]| texts.iter().any(|it| line.contains(it));
        self.cannot_open |= has(&["unable to open"]);
        self.cannot_list |= has(&["could not load snapshots"]);
        self.is_full |= has(&["no space left", "quota", "insufficient storage"]);
        self.is_damaged |= has(&["repository contains errors", "loadindex returned errors"]);
        self.has_wrong_password |= has(&["wrong password"]);
        self.has_option_twice |= has(&["present more than once"]);
        // The words of version 0.14, and of later ones.
        let id = ["could not load snapshot ", "ignoring \""].iter().find_map(|words| {
            let (_, after) = line.split_once(words)?;
            after.get(..8)
        });
        self.unreadable.extend(id.filter(|id| id.bytes().all(|byte| byte.is_ascii_hexdigit())).map(String::from));
    }
}
