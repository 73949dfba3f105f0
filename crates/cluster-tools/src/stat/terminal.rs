//! Shows a full screen on a terminal, and restores the terminal at the end.

use std::io::{self, IsTerminal, Stdin, StdinLock, Write};

use nix::sys::termios::{LocalFlags, SetArg, SpecialCharacterIndices, Termios, tcgetattr, tcsetattr};

/// Switches to the alternate screen, and hides the cursor.
const ENTER: &str = "\x1b[?1049h\x1b[?25l";
/// Shows the cursor, and switches back to the normal screen.
const LEAVE: &str = "\x1b[?25h\x1b[?1049l";

/// A terminal with a full screen. Dropping it restores the terminal.
#[derive(Debug)]
pub struct Terminal {
    input: Stdin,
    /// The keyboard's settings before the program changed them, or `None` if standard input is not a terminal.
    keys: Option<Termios>,
}

impl Terminal {
    /// Switches the terminal to a full screen.
    ///
    /// # Errors
    /// The terminal cannot be written or set up.
    pub fn new() -> io::Result<Self> {
        let input = io::stdin();
        let keys = if input.is_terminal() { Some(tcgetattr(&input)?) } else { None };
        let terminal = Self { input, keys };
        terminal.enter()?;
        Ok(terminal)
    }

    /// Switches to the full screen, at the start and after the process was stopped.
    pub fn enter(&self) -> io::Result<()> {
        if let Some(keys) = &self.keys {
            // Reads single keys, and does not show them. Keys that send a signal, such as Ctrl-C, still do so.
            let mut raw = keys.clone();
            raw.local_flags.remove(LocalFlags::ICANON | LocalFlags::ECHO);
            raw.control_chars[SpecialCharacterIndices::VMIN as usize] = 1;
            raw.control_chars[SpecialCharacterIndices::VTIME as usize] = 0;
            tcsetattr(&self.input, SetArg::TCSANOW, &raw)?;
        }
        self.write(ENTER)
    }

    /// Restores the terminal.
    pub fn leave(&self) -> io::Result<()> {
        if let Some(keys) = &self.keys {
            tcsetattr(&self.input, SetArg::TCSANOW, keys)?;
        }
        self.write(LEAVE)
    }

    /// The keyboard, if there is one.
    pub fn keyboard(&self) -> Option<StdinLock<'static>> {
        if self.keys.is_some() { Some(self.input.lock()) } else { None }
    }

    /// Shows as much of `text` as fits on the screen.
    pub fn show(&self, text: &str) -> io::Result<()> {
        let (rows, columns) = nines_sys::term::size(io::stdout()).unwrap_or((24, 80));
        self.write(&fitted(text, usize::from(rows), usize::from(columns)))
    }

    fn write(&self, text: &str) -> io::Result<()> {
        let mut out = nines_cli::stdout();
        out.write_all(text.as_bytes())?;
        out.flush()
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // This fails only if the terminal is gone.
        let _ = self.leave();
    }
}

/// The output for a screen of this size: each line is cut to the width, the rest of the screen is cleared, and
/// the last line says how many lines are left out.
fn fitted(text: &str, rows: usize, columns: usize) -> String {
    let (rows, columns) = if rows == 0 || columns == 0 { (24, 80) } else { (rows, columns) };
    let lines: Vec<&str> = text.lines().collect();
    let shown = if lines.len() > rows { rows - 1 } else { lines.len() };
    let mut out = String::from("\x1b[H");
    let more = format!("... {} more lines", lines.len() - shown);
    let last = (shown < lines.len()).then_some(more.as_str());
    for (at, line) in lines[..shown].iter().copied().chain(last).enumerate() {
        if at > 0 {
            out.push_str("\r\n");
        }
        // The row is cleared first. After a line that fills the whole row, the cursor stays on the last letter, and
        // clearing would remove that letter.
        out.push_str("\x1b[2K");
        out.push_str(&cut(line, columns));
    }
    out.push_str("\x1b[0J");
    out
}

/// Cuts a line so that it fits into `columns` columns. There is a tab stop every eight columns.
fn cut(line: &str, columns: usize) -> String {
    let mut out = String::new();
    let mut used = 0;
    for c in line.chars() {
        let (width, c) = match c {
            '\t' => (8 - used % 8, ' '),
            c if is_wide(c) => (2, c),
            c => (1, c),
        };
        if used + width > columns {
            break;
        }
        used += width;
        let times = if c == ' ' { width } else { 1 };
        out.extend(std::iter::repeat_n(c, times));
    }
    out
}

/// Whether a character takes two columns. The ranges are blocks of Unicode, so this is not always exact.
fn is_wide(c: char) -> bool {
    matches!(c, '\u{1100}'..='\u{115f}' | '\u{2e80}'..='\u{a4cf}' | '\u{ac00}'..='\u{d7a3}' | '\u{f900}'..='\u{faff}')
        || matches!(c, '\u{fe30}'..='\u{fe6f}' | '\u{ff00}'..='\u{ff60}' | '\u{ffe0}'..='\u{ffe6}')
        || matches!(c, '\u{1f300}'..='\u{1faff}' | '\u{20000}'..='\u{3fffd}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_output_never_exceeds_the_screen() {
        assert_eq!(fitted("ab\ncdef\n", 4, 3), "\x1b[H\x1b[2Kab\r\n\x1b[2Kcde\x1b[0J");
        assert_eq!(fitted("1\n2\n3\n4\n", 3, 80), "\x1b[H\x1b[2K1\r\n\x1b[2K2\r\n\x1b[2K... 2 more lines\x1b[0J");
        assert_eq!(fitted("1\n2\n", 1, 5), "\x1b[H\x1b[2K... 2\x1b[0J");
        assert!(fitted("x", 0, 0).contains('x'));
    }

    #[test]
    fn tabs_and_wide_letters_are_counted() {
        assert_eq!(cut("a\tb", 20), "a       b");
        assert_eq!(cut("a\tb", 5), "a");
        assert_eq!(cut("節点x", 4), "節点");
        assert_eq!(cut("節点x", 3), "節");
    }
}
