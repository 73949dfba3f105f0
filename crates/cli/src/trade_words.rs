//! Scripts parse `current`, `old` and `filled` in what we print and store, so those words stay there. A person reads
//! "in sync", "stale" and "resynced".

/// Each is several words, so no name of a guest or a volume has it.
const PHRASES: [(&str, &str); 8] = [
    ("an old copy", "a stale copy"),
    ("the current copy", "the copy in sync"),
    ("% filled", "% resynced"),
    ("being filled", "being resynced"),
    ("before it was filled", "before its resync had ended"),
    ("the kernel fills it", "the kernel resyncs it"),
    ("be filling it", "be resyncing it"),
    ("are filled", "are in sync"),
];

/// The text for a terminal, a log, a page or an alert.
#[must_use]
pub fn trade_words(text: &str) -> String {
    PHRASES.iter().fold(text.to_owned(), |text, (ours, theirs)| text.replace(ours, theirs))
}
