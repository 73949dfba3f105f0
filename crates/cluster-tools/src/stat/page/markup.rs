//! Builds HTML. Only text from this program's source can become markup. All other text is escaped.

use std::fmt::{Display, Write};

use nines_cli::clean;

/// Escapes the text for use in an element or in a quoted attribute.
pub fn escape(text: &str) -> String {
    let mut markup = Markup::default();
    markup.text(text);
    markup.0
}

#[derive(Debug, Default)]
pub struct Markup(String);

impl Markup {
    /// Adds markup without escaping it. `'static` makes sure that it comes from this program's source.
    pub fn add(&mut self, markup: &'static str) -> &mut Self {
        self.0.push_str(markup);
        self
    }

    /// Adds any text, escaped for use in an element or in a quoted attribute.
    pub fn text(&mut self, text: impl Display) -> &mut Self {
        for c in clean(&text.to_string()).chars() {
            match c {
                '&' => self.0.push_str("&amp;"),
                '<' => self.0.push_str("&lt;"),
                '>' => self.0.push_str("&gt;"),
                '"' => self.0.push_str("&quot;"),
                '\'' => self.0.push_str("&#39;"),
                c => self.0.push(c),
            }
        }
        self
    }

    /// Adds a number. This is safe even in an attribute without quotes.
    pub fn number(&mut self, number: u64) -> &mut Self {
        // Writing to a string does not fail.
        let _ = write!(self.0, "{number}");
        self
    }

    pub fn finish(self) -> String {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_cannot_become_markup() {
        let mut page = Markup::default();
        page.add("<b title=\"").text("\"><script>'&").add("\">").text("a\u{202e}\x1b").add("</b>");
        assert_eq!(page.finish(), "<b title=\"&quot;&gt;&lt;script&gt;&#39;&amp;\">a\\u{202e}\\u{1b}</b>");
    }
}
