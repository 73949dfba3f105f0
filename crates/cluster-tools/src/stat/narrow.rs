//! Makes the overview fit a terminal of 80 columns. Output to a pipe or a file is not wrapped.

const COLUMNS: usize = 80;

/// Breaks long lines between words. A command stays whole, so that it can be copied.
pub fn wrapped(text: &str) -> String {
    let mut out = String::new();
    for mut line in text.lines() {
        // The indentation of the line's continuation: for an item of a list, an indented line, and a line with a label.
        let indent = match line {
            _ if line.starts_with("    - ") => "      ",
            _ if line.starts_with(' ') => "    ",
            _ => "         ",
        };
        let is_command = line.trim_start().starts_with('#');
        let mut room = if is_command { usize::MAX } else { COLUMNS };
        while let Some(gap) = break_point(line, room) {
            out.extend([line[..gap].trim_end(), "\n", indent]);
            line = &line[gap + 1..];
            room = COLUMNS - indent.len();
        }
        out.extend([line, "\n"]);
    }
    out
}

/// The position of the last space within the first `room` characters. `None`: the line fits, or cannot be broken there.
fn break_point(line: &str, room: usize) -> Option<usize> {
    let (end, _) = line.char_indices().nth(room)?;
    let gap = line[..end].trim_end().rfind(' ')?;
    let is_indentation = line[..gap].trim().is_empty();
    if is_indentation { None } else { Some(gap) }
}
