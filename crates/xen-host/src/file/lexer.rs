//! Splits the text of a domain file into tokens.

use std::fmt;
use std::ops::Range;

use super::{At, SyntaxError};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Token {
    Word(String),
    Text(String),
    Number(i64),
    Equals,
    PlusEquals,
    Comma,
    Open,
    Close,
    Semicolon,
    Newline,
    End,
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Word(word) => write!(f, "`{word}'"),
            Self::Text(_) => f.write_str("a string"),
            Self::Number(number) => write!(f, "`{number}'"),
            Self::Equals => f.write_str("`='"),
            Self::PlusEquals => f.write_str("`+='"),
            Self::Comma => f.write_str("`,'"),
            Self::Open => f.write_str("`['"),
            Self::Close => f.write_str("`]'"),
            Self::Semicolon => f.write_str("`;'"),
            Self::Newline => f.write_str("the end of the line"),
            Self::End => f.write_str("the end of the file"),
        }
    }
}

#[derive(Debug)]
pub struct Lexer<'a> {
    bytes: &'a [u8],
    position: usize,
    at: At,
}

impl<'a> Lexer<'a> {
    pub fn new(text: &'a str) -> Self {
        Self { bytes: text.as_bytes(), position: 0, at: At { line: 1, column: 1 } }
    }

    /// Returns the next token and its place.
    pub fn next(&mut self) -> Result<(Token, At), SyntaxError> {
        self.skip_blanks();
        let at = self.at;
        let Some(byte) = self.bump() else { return Ok((Token::End, at)) };
        let token = match byte {
            b'\n' => Token::Newline,
            b'=' => Token::Equals,
            b',' => Token::Comma,
            b'[' => Token::Open,
            b']' => Token::Close,
            b';' => Token::Semicolon,
            b'+' if self.peek() == Some(b'=') => {
                self.bump();
                Token::PlusEquals
            }
            b'\'' | b'"' => Token::Text(self.string(byte, at)?),
            b'0'..=b'9' => Token::Number(self.number(byte, at)?),
            b'-' if self.peek().is_some_and(|next| next.is_ascii_digit()) => {
                let first = self.bump().unwrap_or(b'0');
                Token::Number(-self.number(first, at)?)
            }
            b'a'..=b'z' | b'A'..=b'Z' | b'_' => {
                Token::Word(self.word(byte, |c| c.is_ascii_alphanumeric() || matches!(c, b'_' | b'.')))
            }
            other => {
                let shown = other.escape_ascii();
                return Err(SyntaxError::new(
                    at,
                    format!("`{shown}' is not part of any value; expressions are not computed"),
                ));
            }
        };
        Ok((token, at))
    }

    /// As [`Self::next`], but also returns the token's byte range. `None`: a syntax error. The next call continues past it.
    pub fn next_spanned(&mut self) -> Option<(Token, Range<usize>)> {
        self.skip_blanks();
        let start = self.position;
        self.next().ok().map(|(token, _)| (token, start..self.position))
    }

    /// Reads a word: the byte `first`, and the following bytes as long as `belongs` accepts them.
    fn word(&mut self, first: u8, belongs: impl Fn(&u8) -> bool) -> String {
        let mut word = String::from(char::from(first));
        while let Some(next) = self.peek().filter(&belongs) {
            word.push(char::from(next));
            self.bump();
        }
        word
    }

    fn peek(&self) -> Option<u8> {
        self.bytes.get(self.position).copied()
    }

    /// Consumes the next byte.
    fn bump(&mut self) -> Option<u8> {
        let byte = self.peek()?;
        self.position += 1;
        if byte == b'\n' {
            self.at = At { line: self.at.line + 1, column: 1 };
        } else {
            self.at.column += 1;
        }
        Some(byte)
    }

    fn skip_blanks(&mut self) {
        while let Some(byte) = self.peek() {
            match byte {
                // Text that was copied from a web page has no-break spaces.
                b' ' | b'\t' | b'\r' | 0xa0 => {
                    self.bump();
                }
                0xc2 if self.bytes.get(self.position + 1) == Some(&0xa0) => self.position += 1,
                b'#' => {
                    while self.peek().is_some_and(|c| c != b'\n') {
                        self.bump();
                    }
                }
                _ => return,
            }
        }
    }

    /// Reads a number as xl does: decimal, or hexadecimal after `0x`.
    fn number(&mut self, first: u8, at: At) -> Result<i64, SyntaxError> {
        let digits = self.word(first, u8::is_ascii_alphanumeric);
        let number = match digits.strip_prefix("0x") {
            Some(hex) => i64::from_str_radix(hex, 16),
            None => digits.parse(),
        };
        number.map_err(|_| SyntaxError::new(at, format!("`{digits}' is not a number")))
    }

    fn string(&mut self, quote: u8, at: At) -> Result<String, SyntaxError> {
        let mut bytes = Vec::new();
        loop {
            let here = self.at;
            match self.bump() {
                None | Some(b'\n') => return Err(SyntaxError::new(at, "this string is not closed on its line")),
                Some(b'\\') => bytes.push(self.escape(here)?),
                Some(0) => return Err(SyntaxError::new(here, "a string must not contain a NUL byte")),
                Some(byte) if byte == quote => break,
                Some(byte) => bytes.push(byte),
            }
        }
        // The conversion is lossless: the text is UTF-8, and escapes produce only ASCII.
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    fn escape(&mut self, at: At) -> Result<u8, SyntaxError> {
        let byte = match self.bump() {
            Some(byte @ (b'\\' | b'\'' | b'"')) => byte,
            Some(b'a') => 0x07,
            Some(b'b') => 0x08,
            Some(b'f') => 0x0c,
            Some(b'n') => b'\n',
            Some(b'r') => b'\r',
            Some(b't') => b'\t',
            Some(b'v') => 0x0b,
            Some(b'x') => self.digits(0, 2, 2, 16).unwrap_or(0),
            Some(first @ b'0'..=b'7') => self.digits(u32::from(first - b'0'), 0, 2, 8).unwrap_or(0),
            _ => {
                return Err(SyntaxError::new(
                    at,
                    "unknown escape: use one of \\\\ \\' \\\" \\a \\b \\f \\n \\r \\t \\v \\xHH \\OOO",
                ));
            }
        };
        // A byte above 0x7f would be only a part of a UTF-8 character. 0 means that digits are missing.
        if byte == 0 || byte > 0x7f {
            return Err(SyntaxError::new(at, "a numeric escape must be an ASCII character"));
        }
        Ok(byte)
    }

    /// Appends from `fewest` to `most` digits to the number `start`. `None`: too few digits, or the number is no byte.
    fn digits(&mut self, start: u32, fewest: usize, most: usize, radix: u32) -> Option<u8> {
        let mut value = start;
        let mut count = 0;
        while count < most
            && let Some(digit) = self.peek().and_then(|c| char::from(c).to_digit(radix))
        {
            value = value * radix + digit;
            count += 1;
            self.bump();
        }
        if count < fewest { None } else { u8::try_from(value).ok() }
    }
}
