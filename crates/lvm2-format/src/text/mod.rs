//! Parses and prints LVM2's text syntax, which is used for metadata, backup files and lvm.conf.

mod lex;
mod print;
pub(crate) mod tree;

pub(crate) use lex::Lexer;
pub use print::{Sheet, Style, quoted, shown, timestamp};
pub use tree::{Content, Node, Section, Value, parse};

/// How deep sections may be nested. LVM2's own metadata needs five levels.
pub const MAX_DEPTH: usize = 24;

/// The line that cannot be read, and why.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {what}")]
pub struct TextError {
    pub line: usize,
    pub what: String,
}
