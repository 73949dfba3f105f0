//! Splits a text in LVM2's syntax into tokens. Keys and values have different rules: as a key, `1vg` is one name, but
//! as a value it is the number 1 followed by a word. So the parser asks for the kind of token that it expects.

use std::borrow::Cow;

use super::{TextError, Value};

#[derive(Debug, Clone)]
pub(crate) struct Lexer<'a> {
    text: &'a str,
    /// The byte offset of the first unread character.
    at: usize,
}

impl<'a> Lexer<'a> {
    /// A lexer for `text`. The first NUL ends the text.
    pub(crate) fn new(text: &'a str) -> Self {
        Self { text: text.split('\0').next().unwrap_or_default(), at: 0 }
    }

    #[cold]
    pub(crate) fn error(&self, what: impl Into<String>) -> TextError {
        let before = &self.text.as_bytes()[..self.at.min(self.text.len())];
        TextError { line: 1 + before.iter().filter(|byte| **byte == b'\n').count(), what: what.into() }
    }

    fn rest(&self) -> &'a str {
        &self.text[self.at..]
    }

    /// Skips white space and comments. Returns the next byte without consuming it.
    #[inline]
    pub(crate) fn peek(&mut self) -> Option<u8> {
        loop {
            match *self.text.as_bytes().get(self.at)? {
                b' ' | b'\t'..=b'\r' => self.at += 1,
                b'#' => self.skip_comment(),
                byte => return Some(byte),
            }
        }
    }

    #[inline(never)]
    fn skip_comment(&mut self) {
        self.at += self.rest().find('\n').unwrap_or(self.rest().len());
    }

    /// Consumes `key = ` if the text goes on in exactly that way. This is a shortcut for texts that a program wrote.
    #[inline]
    pub(crate) fn take_key(&mut self, key: &str) -> bool {
        let parts = self.text.as_bytes()[self.at..].split_at_checked(key.len());
        let found = parts.is_some_and(|(word, rest)| rest.starts_with(b" = ") && word == key.as_bytes());
        if found {
            self.at += key.len() + 3;
        }
        found
    }

    /// Consumes the next byte if it equals `byte`, and returns whether it did.
    #[inline]
    pub(crate) fn take(&mut self, byte: u8) -> bool {
        let found = self.peek() == Some(byte);
        if found {
            self.at += 1;
        }
        found
    }

    /// Reads a key: the name before `{` or `=`.
    pub(crate) fn key(&mut self) -> Result<Cow<'a, str>, TextError> {
        match self.peek() {
            Some(b'"') => self.double_quoted(),
            Some(b'\'') => self.single_quoted().map(Cow::Borrowed),
            Some(b'=' | b'{' | b'}') => Err(self.error(format!("`{}' where a name was expected", &self.rest()[..1]))),
            Some(_) => Ok(Cow::Borrowed(self.word(false))),
            None => Err(self.error("a name is missing")),
        }
    }

    /// Reads a value that is not a list.
    #[inline]
    pub(crate) fn scalar(&mut self) -> Result<Value<'a>, TextError> {
        match self.peek() {
            Some(b'"') => self.double_quoted().map(Value::Text),
            Some(b'\'') => self.single_quoted().map(|text| Value::Text(text.into())),
            Some(b'0'..=b'9' | b'+' | b'-' | b'.') => self.plain_number().map_or_else(|| self.number(), Ok),
            Some(byte @ (b'{' | b'}' | b'=')) => {
                Err(self.error(format!("`{}' where a value was expected", char::from(byte))))
            }
            None | Some(b'[' | b']' | b',') => Err(self.error("a value is missing")),
            Some(_) => Ok(Value::Text(self.word(true).into())),
        }
    }

    /// Reads an unquoted word. In a value, the characters of a list also end it.
    fn word(&mut self, is_value: bool) -> &'a str {
        let rest = self.rest();
        let is_end = |byte| match byte {
            b' ' | b'\t'..=b'\r' | b'#' | b'=' | b'{' | b'}' => true,
            b',' | b'[' | b']' => is_value,
            _ => false,
        };
        let length = rest.bytes().position(is_end).unwrap_or(rest.len());
        self.at += length;
        &rest[..length]
    }

    /// A fast path for a decimal number without a sign or a point. Nearly all numbers are such. `None`: it is another
    /// kind, and nothing was consumed.
    fn plain_number(&mut self) -> Option<Value<'a>> {
        let rest = &self.text.as_bytes()[self.at..];
        let mut number = 0i64;
        for (length, byte) in rest.iter().enumerate() {
            match byte {
                b'0'..=b'9' => number = number.checked_mul(10)?.checked_add((byte - b'0').into())?,
                _ if *byte == b'.' || length == 0 || (length > 1 && rest[0] == b'0') => break,
                _ => {
                    self.at += length;
                    return Some(Value::Int(number));
                }
            }
        }
        None
    }

    #[cold]
    fn number(&mut self) -> Result<Value<'a>, TextError> {
        let rest = self.rest();
        let sign = usize::from(rest.starts_with(['+', '-']));
        let length = sign + rest[sign..].bytes().take_while(|b| b.is_ascii_digit() || *b == b'.').count();
        let text = &rest[..length];
        let token = if text.contains('.') {
            text.parse::<f64>().ok().map(|_| Value::Float(text.into()))
        } else {
            let digits = &text[sign..];
            // LVM2 reads numbers with strtoll(3), for which a leading zero means octal.
            let radix = if digits.len() > 1 && digits.starts_with('0') { 8 } else { 10 };
            i64::from_str_radix(text, radix).ok().map(Value::Int)
        };
        let token = token.ok_or_else(|| self.error(format!("`{}' is not a number", clip(text))))?;
        self.at += length;
        Ok(token)
    }

    fn single_quoted(&mut self) -> Result<&'a str, TextError> {
        let inner = &self.rest()[1..];
        let length = inner.find('\'').ok_or_else(|| self.error("a string has no closing quote"))?;
        self.at += length + 2;
        Ok(&inner[..length])
    }

    #[inline]
    fn double_quoted(&mut self) -> Result<Cow<'a, str>, TextError> {
        let inner = &self.text[self.at + 1..];
        match inner.bytes().position(|byte| matches!(byte, b'"' | b'\\')) {
            Some(end) if inner.as_bytes()[end] == b'"' => {
                self.at += end + 2;
                Ok(Cow::Borrowed(&inner[..end]))
            }
            _ => self.escaped().map(Cow::Owned),
        }
    }

    #[cold]
    fn escaped(&mut self) -> Result<String, TextError> {
        let inner = &self.rest()[1..];
        let bytes = inner.as_bytes();
        let mut end = 0;
        loop {
            match bytes.get(end) {
                None => return Err(self.error("a string has no closing quote")),
                Some(b'"') => break,
                Some(b'\\') => end += 2,
                Some(_) => end += 1,
            }
        }
        let raw = &inner[..end];
        self.at += end + 2;
        let mut text = String::with_capacity(raw.len());
        let mut chars = raw.chars().peekable();
        while let Some(c) = chars.next() {
            let escaped = chars.next_if(|next| c == '\\' && matches!(next, '"' | '\\'));
            text.push(escaped.unwrap_or(c));
        }
        Ok(text)
    }
}

/// The beginning of a text, short enough for a message.
pub(crate) fn clip(text: &str) -> &str {
    text.char_indices().nth(40).map_or(text, |(at, _)| &text[..at])
}
