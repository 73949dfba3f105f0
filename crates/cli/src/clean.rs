//! Makes text safe to show on a terminal. Names, notes and values may come from a file or another host.

use std::borrow::Cow;

/// Escapes all characters in `text` that a terminal acts on or that could hide other text: control characters, line and
/// paragraph separators, marks that change the direction of writing, and characters without width.
#[must_use]
pub fn clean(text: &str) -> Cow<'_, str> {
    if !text.chars().any(is_harmful) {
        return text.into();
    }
    let mut out = String::with_capacity(text.len() + 8);
    for c in text.chars() {
        if is_harmful(c) {
            out.extend(c.escape_default());
        } else {
            out.push(c);
        }
    }
    out.into()
}

/// A line of JSON with the same value, in which DEL and the C1 controls are escaped too. Terminals obey them.
#[must_use]
pub fn clean_json(json: &impl ToString) -> String {
    let escape = |c: char| if c.is_control() { format!("\\u{:04x}", u32::from(c)) } else { c.into() };
    json.to_string().chars().map(escape).collect()
}

fn is_harmful(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{ad}' | '\u{61c}' | '\u{180e}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}')
        || matches!(c, '\u{2060}'..='\u{206f}' | '\u{feff}' | '\u{fff9}'..='\u{fffb}' | '\u{e0000}'..='\u{e007f}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_keeps_no_control_character() {
        assert_eq!(clean_json(&"\"\u{9b}2J\u{7f}é\""), r#""\u009b2J\u007fé""#);
    }

    #[test]
    fn nothing_a_terminal_acts_on_comes_through() {
        assert_eq!(clean("\x1b]0;owned\x07\u{9b}2J"), "\\u{1b}]0;owned\\u{7}\\u{9b}2J");
        assert_eq!(clean("a\tb\nc\u{202e}d\u{7f}"), "a\\tb\\nc\\u{202e}d\\u{7f}");
        assert_eq!(clean("xen1.san größer 節点"), "xen1.san größer 節点");
    }
}
