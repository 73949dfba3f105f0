//! Finds the repetitions in the texts of cluster-join, so that the overview says each thing once.
//!
//! The daemon writes each text so that it can stand alone in a log or in an error message. So its reason for a missing quorum
//! may quote a whole note, and a note may end with its own command. The status has no field that says so. Each text is
//! therefore split here, and the screen is drawn from the parts.

use std::fmt;

use nines_proto::ctl::Note;

/// Why the cluster is not quorate, without the notes that the screen shows further down.
#[derive(Debug)]
pub struct QuorumReason<'a> {
    /// The reason's own words. Between each two of these pieces, it has quoted a note.
    pieces: Vec<&'a str>,
}

impl<'a> QuorumReason<'a> {
    /// Splits `reason` wherever it quotes one of the notes that are `shown_below`.
    pub fn parse(reason: &'a str, shown_below: &[&Note]) -> Self {
        let mut pieces = vec![reason];
        for note in shown_below {
            pieces = pieces.into_iter().flat_map(|piece| piece.split(note.what.as_str())).collect();
        }
        Self { pieces }
    }
}

impl fmt::Display for QuorumReason<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.pieces.join("see below"))
    }
}

/// A note whose command has a line of its own.
#[derive(Debug)]
pub struct NoteLines<'a> {
    /// The note's text, without the command at its end.
    pub text: &'a str,
    pub command: Option<&'a str>,
}

impl<'a> NoteLines<'a> {
    pub fn parse(note: &'a Note) -> Self {
        let command = note.command.as_deref();
        let text = match command {
            Some(command) => note.what.strip_suffix(command).unwrap_or(&note.what),
            None => &note.what,
        };
        Self { text: text.trim_end(), command }
    }
}
