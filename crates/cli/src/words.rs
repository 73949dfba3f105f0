//! Splits a line of a table of exports, such as `/etc/aoe.exports`, into words.

use anyhow::{Context, bail};

/// Splits at blanks. Everything after a `#` that begins a word is skipped. A word with blanks is written in double
/// quotes.
///
/// # Errors
/// A quotation mark is out of place.
pub fn words<'a, W: From<&'a str>>(line: &'a str) -> anyhow::Result<Vec<W>> {
    let mut words = Vec::new();
    let mut rest = line.trim_start();
    while !rest.is_empty() && !rest.starts_with('#') {
        let word = if let Some(quoted) = rest.strip_prefix('"') {
            let (word, behind) = quoted.split_once('"').context("the closing quotation mark is missing")?;
            if behind.starts_with(|next: char| !next.is_whitespace()) {
                bail!("a quotation mark in the middle of a word");
            }
            rest = behind;
            word
        } else {
            let (word, behind) = rest.split_at(rest.find(char::is_whitespace).unwrap_or(rest.len()));
            if word.contains('"') {
                bail!("a quotation mark in the middle of a word");
            }
            rest = behind;
            word
        };
        words.push(word.into());
        rest = rest.trim_start();
    }
    Ok(words)
}
