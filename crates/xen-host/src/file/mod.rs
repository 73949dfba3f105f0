//! Reads and writes the syntax of domain files: the assignments of xm and xl.
//!
//! A line has one `key = value` or `key += value`, or several with `;` between them. A value is a number, a string in
//! single or double quotes with C's escapes, or a list in brackets. Inside brackets lines may break, and a comma may
//! follow the last item. `#` starts a comment. xm executed the file as Python. Here, any other Python syntax is an
//! error with a position. xen-domain.cfg(5) is the specification.

mod lexer;
#[cfg(test)]
mod tests;

use std::fmt;
use std::ops::Range;

use lexer::{Lexer, Token};

/// Longest file that is read, in bytes.
pub const MAX_FILE: usize = 1 << 20;
/// Deepest nesting of lists. xl's deepest key, `vnuma`, needs two levels.
const MAX_DEPTH: usize = 8;

/// A place in a file. Lines and columns start at 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct At {
    pub line: usize,
    pub column: usize,
}

/// What is wrong, and where.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}:{}: {cause}", at.line, at.column)]
pub struct SyntaxError {
    pub at: At,
    pub cause: String,
}

impl SyntaxError {
    pub fn new(at: At, cause: impl Into<String>) -> Self {
        Self { at, cause: cause.into() }
    }
}

/// The value after the `=`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    Text(String),
    Number(i64),
    List(Vec<Item>),
}

impl Value {
    /// A list of these strings.
    pub fn list<'a>(texts: impl Iterator<Item = &'a str>) -> Self {
        let at = At { line: 1, column: 1 };
        Self::List(texts.map(|text| Item { value: Self::Text(text.into()), at }).collect())
    }
}

/// An item of a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Item {
    pub value: Value,
    pub at: At,
}

/// One `key = value`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assignment {
    pub key: String,
    pub value: Value,
    pub at: At,
    pub value_at: At,
}

/// Reads a whole file. Each key is in the result once, in the order of first appearance: a later `=` replaces its
/// value, `+=` adds to it.
///
/// # Errors
/// The first place that is not an assignment.
pub fn parse(bytes: &[u8]) -> Result<Vec<Assignment>, SyntaxError> {
    if bytes.len() > MAX_FILE {
        return Err(SyntaxError::new(At { line: 1, column: 1 }, "a domain file must not be larger than 1 MiB"));
    }
    let text = nines_cli::decode(bytes);
    let mut lexer = Lexer::new(&text);
    let mut assignments: Vec<Assignment> = Vec::new();
    loop {
        let (token, at) = lexer.next()?;
        let key = match token {
            Token::End => return Ok(assignments),
            Token::Newline | Token::Semicolon => continue,
            Token::Word(key) => key,
            other => {
                return Err(SyntaxError::new(at, format!("expected a key at the start of the line, found {other}")));
            }
        };
        let (operator, operator_at) = lexer.next()?;
        let adds = match operator {
            Token::Equals => false,
            Token::PlusEquals => true,
            other => {
                return Err(SyntaxError::new(operator_at, format!("expected `=' after `{key}', found {other}")));
            }
        };
        let (token, value_at) = lexer.next()?;
        let value = value(&mut lexer, token, value_at, 0)?;
        match lexer.next()? {
            (Token::Newline | Token::Semicolon | Token::End, _) => {}
            (other, at) => {
                let cause = format!("unexpected {other} after the value of `{key}'; expressions are not computed");
                return Err(SyntaxError::new(at, cause));
            }
        }
        let assignment = Assignment { key, value, at, value_at };
        match assignments.iter_mut().find(|earlier| earlier.key == assignment.key) {
            Some(earlier) if adds => add(earlier, assignment)?,
            Some(earlier) => *earlier = assignment,
            None => assignments.push(assignment),
        }
    }
}

/// Replaces string values in the text of a domain file, and keeps all other text. `edit` gets a string's key and its
/// text, and returns the replacement if there is one. Syntax errors are skipped.
pub fn edit_strings(text: &str, mut edit: impl FnMut(&str, &str) -> Option<String>) -> String {
    let mut lexer = Lexer::new(text);
    let mut edited = String::new();
    let mut copied = 0;
    let mut word = String::new();
    let mut key = String::new();
    loop {
        match lexer.next_spanned() {
            Some((Token::End, _)) => return edited + &text[copied..],
            Some((Token::Word(new), _)) => word = new,
            Some((Token::Equals | Token::PlusEquals, _)) => key = std::mem::take(&mut word),
            Some((Token::Text(old), span)) => {
                let Some(new) = edit(&key, &old) else { continue };
                let quoted = Value::Text(new).to_string();
                let keeps_single_quotes = text[span.clone()].starts_with('\'') && !quoted.contains(['\'', '\\']);
                let quoted = if keeps_single_quotes { quoted.replace('"', "'") } else { quoted };
                edited += &text[copied..span.start];
                edited += &quoted;
                copied = span.end;
            }
            _ => {}
        }
    }
}

/// Gives `key` this value in the text of a valid domain file, or takes the key out. All other text stays as it is.
#[must_use]
pub fn assign(text: &str, key: &str, value: Option<&Value>) -> String {
    let mut new = value.map(|value| format!("{key} = {value}"));
    let mut edited = String::new();
    let mut copied = 0;
    for span in assignments_of(text, key) {
        edited += &text[copied..span.start];
        copied = span.end;
        match new.take() {
            Some(new) => edited += &new,
            // Leave no empty line behind.
            None if edited.is_empty() || edited.ends_with('\n') => {
                copied += ["\n", "\r\n"].iter().find(|end| text[copied..].starts_with(*end)).map_or(0, |end| end.len());
            }
            None => {}
        }
    }
    edited += &text[copied..];
    let gap = if edited.is_empty() || edited.ends_with('\n') { "" } else { "\n" };
    match new {
        // The key was not in the file.
        Some(new) => format!("{edited}{gap}{new}\n"),
        None => edited,
    }
}

/// The byte ranges of all assignments to `key`, each from the key to the end of its value.
fn assignments_of(text: &str, key: &str) -> Vec<Range<usize>> {
    let mut lexer = Lexer::new(text);
    let mut spans = Vec::new();
    let mut is_inside = false;
    let mut depth = 0_usize;
    while let Some((token, span)) = lexer.next_spanned().filter(|(token, _)| *token != Token::End) {
        match token {
            Token::Word(word) if word == key => {
                spans.push(span.clone());
                is_inside = true;
            }
            Token::Newline | Token::Semicolon if depth == 0 => is_inside = false,
            Token::Open => depth += 1,
            Token::Close => depth = depth.saturating_sub(1),
            _ => {}
        }
        if is_inside && let Some(last) = spans.last_mut() {
            last.end = span.end;
        }
    }
    spans
}

fn value(lexer: &mut Lexer, token: Token, at: At, depth: usize) -> Result<Value, SyntaxError> {
    match token {
        Token::Text(text) => Ok(Value::Text(text)),
        Token::Number(number) => Ok(Value::Number(number)),
        Token::Open if depth == MAX_DEPTH => Err(SyntaxError::new(at, "lists are nested more than 8 deep")),
        Token::Open => list(lexer, at, depth + 1),
        other => Err(SyntaxError::new(at, format!("expected a string, a number or a list, found {other}"))),
    }
}

/// Reads the rest of a list whose `[` is at `opened`.
fn list(lexer: &mut Lexer, opened: At, depth: usize) -> Result<Value, SyntaxError> {
    let mut items = Vec::new();
    let mut separated = true;
    loop {
        match lexer.next()? {
            (Token::Newline, _) => {}
            (Token::Close, _) => return Ok(Value::List(items)),
            (Token::End, _) => return Err(SyntaxError::new(opened, "this list is never closed")),
            (Token::Comma, _) if !separated => separated = true,
            (token, at) if separated && token != Token::Comma => {
                items.push(Item { value: value(lexer, token, at, depth)?, at });
                separated = false;
            }
            (token, at) => {
                let expected = if separated { "a value" } else { "`,' or `]'" };
                return Err(SyntaxError::new(at, format!("expected {expected} in the list, found {token}")));
            }
        }
    }
}

fn add(earlier: &mut Assignment, later: Assignment) -> Result<(), SyntaxError> {
    match (&mut earlier.value, later.value) {
        (Value::List(items), Value::List(more)) => items.extend(more),
        (Value::Text(text), Value::Text(more)) => text.push_str(&more),
        _ => {
            let cause = format!("+= needs a value of the same type as `{}' has", later.key);
            return Err(SyntaxError::new(later.at, cause));
        }
    }
    Ok(())
}

/// The value in xl's syntax.
impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => write_quoted(f, text),
            // xl cannot parse a negative number, but accepts a quoted string wherever it expects a number.
            Self::Number(number) if *number < 0 => write!(f, "\"{number}\""),
            Self::Number(number) => write!(f, "{number}"),
            Self::List(items) => {
                f.write_str("[ ")?;
                for item in items {
                    write!(f, "{}, ", item.value)?;
                }
                f.write_str("]")
            }
        }
    }
}

fn write_quoted(f: &mut fmt::Formatter<'_>, text: &str) -> fmt::Result {
    f.write_str("\"")?;
    for c in text.chars() {
        match c {
            '"' | '\\' => write!(f, "\\{c}")?,
            '\n' => f.write_str("\\n")?,
            '\r' => f.write_str("\\r")?,
            '\t' => f.write_str("\\t")?,
            _ => write!(f, "{c}")?,
        }
    }
    f.write_str("\"")
}
