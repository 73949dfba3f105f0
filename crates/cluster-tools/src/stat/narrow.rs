//! Makes the overview fit a terminal of 80 columns. Output to a pipe or a file is not wrapped.

use nines_proto::ctl::{Note, Status};

const COLUMNS: usize = 80;

/// The status and the notes, with repeated texts and repeated commands removed.
pub fn without_repeats(status: &Status, notes: &[Note]) -> (Status, Vec<Note>) {
    let (mut reason, mut shown) = (status.reason.clone(), Vec::<Note>::new());
    for note in notes {
        reason = reason.map(|reason| reason.replace(&note.what, "see below"));
        let what = note.command.as_ref().and_then(|command| note.what.strip_suffix(command)).unwrap_or(&note.what);
        let command = note.command.clone().filter(|_| shown.iter().all(|other| other.command != note.command));
        shown.push(Note { what: what.trim_end().into(), command, ..note.clone() });
    }
    (Status { reason, ..status.clone() }, shown)
}

/// Breaks long lines between words. A command stays whole, so that it can be copied.
pub fn wrapped(text: &str) -> String {
    let mut out = String::new();
    for mut line in text.lines() {
        let indent = if line.starts_with(' ') { "    " } else { "         " };
        let mut room = if line.trim_start().starts_with('#') { usize::MAX } else { COLUMNS };
        while let Some((end, _)) = line.char_indices().nth(room)
            && let Some(gap) = line[..end].trim_end().rfind(' ').filter(|gap| !line[..*gap].trim().is_empty())
        {
            out.extend([line[..gap].trim_end(), "\n", indent]);
            (line, room) = (&line[gap + 1..], COLUMNS - indent.len());
        }
        out.extend([line, "\n"]);
    }
    out
}
