//! What restic's messages say about a run.

use std::io;

/// restic has failed. Version 0.14 has one exit status for all causes, so its messages tell them apart.
#[derive(Debug, Default, thiserror::Error)]
#[error("restic {verb} has failed")]
pub struct Failed {
    pub(crate) verb: String,
    pub is_full: bool,
    pub is_damaged: bool,
    /// It has saved a snapshot that may lack files.
    pub is_partial: bool,
    /// It could not open the repository. Ctrl-C does that too, while ssh has the terminal.
    pub is_away: bool,
    /// It could not list the snapshots, and exits with 0 all the same.
    pub(crate) is_blind: bool,
    pub(crate) has_wrong_password: bool,
    /// It was given two values for one `--option`.
    pub(crate) has_option_twice: bool,
    /// The short ids of the snapshots that it has skipped. That is no failure to restic.
    pub(crate) unreadable: Vec<String>,
}

impl Failed {
    /// Finds it also in the error of a read.
    pub(crate) fn of(error: &anyhow::Error) -> Option<&Self> {
        error.downcast_ref().or_else(|| error.downcast_ref::<io::Error>()?.get_ref()?.downcast_ref())
    }

    /// `line` is a message of restic, in lower case.
    pub(crate) fn note(&mut self, line: &str) {
        let has = |texts: &[&str]| texts.iter().any(|it| line.contains(it));
        self.is_away |= has(&["unable to open"]);
        self.is_blind |= has(&["could not load snapshots"]);
        self.is_full |= has(&["no space left", "quota", "insufficient storage"]);
        self.is_damaged |= has(&["repository contains errors", "loadindex returned errors"]);
        self.has_wrong_password |= has(&["wrong password"]);
        self.has_option_twice |= has(&["present more than once"]);
        // The words of version 0.14, and of later ones.
        let id = ["could not load snapshot ", "ignoring \""].iter().find_map(|it| line.split_once(it)?.1.get(..8));
        self.unreadable.extend(id.filter(|id| id.bytes().all(|byte| byte.is_ascii_hexdigit())).map(String::from));
    }
}
