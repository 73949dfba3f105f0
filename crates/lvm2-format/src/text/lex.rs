//! Splits a text into tokens. Keys and values have different rules: as a key, `1vg` is one name, but as a value it is
//! the number 1 followed by a word.

use std::borrow::Cow;

use super::TextError;

/// A part of a value: a number, a text, or the punctuation of a list.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Token<'a> {
    Int(i64),
    /// A number with a decimal point. It is kept as text, because LVM2's metadata needs no such numbers.
    Float(&'a str),
    Text(Cow<'a, str>),
    Open,
    Close,
    Comma,
}

#[derive(Debug, Clone)]
pub(super) struct Lexer<'a> {
    text: &'a str,
    at: usize,
}

impl<'a> Lexer<'a> {
    /// A lexer for `text`. The first NUL ends the text.
    pub(super) fn new(text: &'a str) -> Self {
        Self { text: text.split('\0').next().unwrap_or_default(), at: 0 }
    }

    pub(super) fn error(&self, what: impl Into<String>) -> TextError {
        let before = &self.text.as_bytes()[..self.at.min(self.text.len())];
        TextError { line: 1 + before.iter().filter(|byte| **byte == b'\n').count(), what: what.into() }
    }

    fn rest(&self) -> &'a str {
        &self.text[self.at..]
    }

    /// Skips white space and comments. Returns the next byte without consuming it.
    pub(super) fn peek(&mut self) -> Option<u8> {
        let bytes = self.text.as_bytes();
        while let Some(byte) = bytes.get(self.at) {
            match byte {
                b'#' => self.at += self.rest().find('\n').unwrap_or(self.rest().len()),
                byte if byte.is_ascii_whitespace() || *byte == 0x0b => self.at += 1,
                byte => return Some(*byte),
            }
        }
        None
    }

    /// Consumes the next byte if it equals `byte`, and returns whether it did.
    pub(super) fn take(&mut self, byte: u8) -> bool {
        let found = self.peek() == Some(byte);
        if found {
            self.at += 1;
        }
        found
    }

    /// Reads a key: the name before `{` or `=`.
    pub(super) fn key(&mut self) -> Result<Cow<'a, str>, TextError> {
        match self.peek() {
            Some(b'"') => self.double_quoted(),
            Some(b'\'') => self.single_quoted().map(Cow::Borrowed),
            Some(b'=' | b'{' | b'}') => Err(self.error(format!("`{}' where a name belongs", &self.rest()[..1]))),
            Some(_) => Ok(Cow::Borrowed(self.word("#={}"))),
            None => Err(self.error("a name is missing")),
        }
    }

    /// The next token of a value, which can be a list; `None` at the end of the text.
    pub(super) fn value(&mut self) -> Result<Option<Token<'a>>, TextError> {
        let Some(byte) = self.peek() else { return Ok(None) };
        for (sign, token) in [(b'[', Token::Open), (b']', Token::Close), (b',', Token::Comma)] {
            if self.take(sign) {
                return Ok(Some(token));
            }
        }
        Ok(Some(match byte {
            b'"' => Token::Text(self.double_quoted()?),
            b'\'' => Token::Text(Cow::Borrowed(self.single_quoted()?)),
            b'0'..=b'9' | b'+' | b'-' | b'.' => self.number()?,
            b'{' | b'}' | b'=' => return Err(self.error(format!("`{}' where a value belongs", char::from(byte)))),
            _ => Token::Text(Cow::Borrowed(self.word("#={},[]"))),
        }))
    }

    fn word(&mut self, ends: &str) -> &'a str {
        let rest = self.rest();
        let length =
            rest.find(|c: char| c.is_ascii_whitespace() || c == '\x0b' || ends.contains(c)).unwrap_or(rest.len());
        self.at += length;
        &rest[..length]
    }

    fn number(&mut self) -> Result<Token<'a>, TextError> {
        let rest = self.rest();
        let sign = usize::from(rest.starts_with(['+', '-']));
        let length = sign + rest[sign..].bytes().take_while(|b| b.is_ascii_digit() || *b == b'.').count();
        let text = &rest[..length];
        let token = if text.contains('.') {
            text.parse::<f64>().ok().map(|_| Token::Float(text))
        } else {
            let digits = &text[sign..];
            // LVM2 reads numbers with strtoll(3), for which a leading zero means octal.
            let radix = if digits.len() > 1 && digits.starts_with('0') { 8 } else { 10 };
            i64::from_str_radix(text, radix).ok().map(Token::Int)
        };
        let token = token.ok_or_else(|| self.error(format!("`{}' is not a number", clip(text))))?;
        self.at += length;
        Ok(token)
    }

    fn single_quoted(&mut self) -> Result<&'a str, TextError> {
        let inner = &self.rest()[1..];
        let length = inner.find('\'').ok_or_else(|| self.error("a string without its end"))?;
        self.at += length + 2;
        Ok(&inner[..length])
    }

    fn double_quoted(&mut self) -> Result<Cow<'a, str>, TextError> {
        let inner = &self.rest()[1..];
        let bytes = inner.as_bytes();
        let mut end = 0;
        loop {
            match bytes.get(end) {
                None => return Err(self.error("a string without its end")),
                Some(b'"') => break,
                Some(b'\\') => end += 2,
                Some(_) => end += 1,
            }
        }
        let raw = &inner[..end];
        self.at += end + 2;
        if !raw.contains('\\') {
            return Ok(Cow::Borrowed(raw));
        }
        let mut text = String::with_capacity(raw.len());
        let mut chars = raw.chars().peekable();
        while let Some(c) = chars.next() {
            let escaped = chars.next_if(|next| c == '\\' && matches!(next, '"' | '\\'));
            text.push(escaped.unwrap_or(c));
        }
        Ok(Cow::Owned(text))
    }
}

/// The beginning of a text, short enough for a message.
pub(super) fn clip(text: &str) -> &str {
    text.char_indices().nth(40).map_or(text, |(at, _)| &text[..at])
}
