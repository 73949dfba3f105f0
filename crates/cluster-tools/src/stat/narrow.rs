//! Makes the overview fit a terminal of 80 columns. Output to a pipe or a file is not wrapped.

const COLUMNS: usize = 80;

/// Breaks long lines between words. A command stays whole, so that it can be copied.
pub fn wrapped(text: &str) -> String {
    let mut out = String::new();
    for mut line in text.lines() {
        let indent = match line {
            _ if line.starts_with("    - ") => "      ",
            _ if line.starts_with(' ') => "    ",
            _ => "         ",
        };
        let mut room = if line.trim_start().starts_with('#') { usize::MAX } else { COLUMNS };
        while let Some((end, _)) = line.char_indices().nth(room)
            && let Some(gap) = line[..end].trim_end().rfind(' ').filter(|gap| !line[..*gap].trim().is_empty())
        {
            out.extend([line[..gap].trim_end(), "\n", indent]);
            line = &line[gap + 1..];
            room = COLUMNS - indent.len();
        }
        out.extend([line, "\n"]);
    }
    out
}
