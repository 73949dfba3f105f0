//! The two sets of words for the state of a mirror's copy.
//!
//! Scripts parse the words `current`, `old` and `filled` in what we print and store, so those must not change. Messages
//! for people say "in sync", "stale" and "resynced" instead.

/// Who reads a text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wording {
    /// For a pipe, JSON, Nagios or a record.
    Scripts,
    /// For a terminal, a log, the page or an alert.
    People,
}
