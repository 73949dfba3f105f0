//! The stored reasons for the state of a mirror's copy, and their translation for people.
//!
//! Scripts parse the words `current`, `old` and `filled` in what we print and store, so those must not change. Messages
//! for people say "in sync", "stale" and "resynced" instead.
//!
//! A **half** is a copy that the guest mirrors itself, with md.

/// Who reads a text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wording {
    /// For a pipe, JSON, Nagios or a record.
    Scripts,
    /// For a terminal, a log, the page or an alert.
    People,
}

/// The reason of a copy that the kernel resyncs, although the record had it as in sync.
pub const KERNEL_RESYNCS: &str = "the kernel fills it";
/// The reason of a half whose array was new, or not shut down cleanly, when the guest started.
pub const MAY_BE_RESYNCING: &str = "the guest may still be filling it";
/// The reason of such a half that was taken from the guest during that resync.
pub const LET_GO_EARLY: &str = "it was let go before it was filled";
/// The reason of a half whose differences md's bitmap does not cover.
pub const WRITTEN_APART: &str = "md did not write it together with the current copy";
/// Begins the reason of a copy that `--accept-stale` has chosen. The administrator's own words follow.
pub const STARTED_FROM_STALE: &str = "started from an old copy: ";

impl Wording {
    /// Words a stored reason for this reader. Most reasons need no translation, and unknown ones stay as they are.
    #[must_use]
    pub fn reason(self, stored: &str) -> String {
        if self == Self::Scripts {
            return stored.to_owned();
        }
        match stored {
            KERNEL_RESYNCS => "the kernel resyncs it".to_owned(),
            MAY_BE_RESYNCING => "the guest may still be resyncing it".to_owned(),
            LET_GO_EARLY => "it was let go before its resync had ended".to_owned(),
            WRITTEN_APART => "md did not write it together with the copy in sync".to_owned(),
            _ => match stored.strip_prefix(STARTED_FROM_STALE) {
                Some(explanation) => format!("started from a stale copy: {explanation}"),
                None => stored.to_owned(),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn people_get_their_words_but_an_administrators_own_stay() {
        assert_eq!(Wording::People.reason("the kernel fills it"), "the kernel resyncs it");
        let stored = "started from an old copy: the current copy is burnt";
        assert_eq!(Wording::People.reason(stored), "started from a stale copy: the current copy is burnt");
        assert_eq!(Wording::Scripts.reason(stored), stored);
    }
}
