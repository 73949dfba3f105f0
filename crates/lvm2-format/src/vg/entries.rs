//! Reads the known keys of one section of the metadata straight from the text, and converts their values. Building a
//! tree of the whole text first would take most of a command's time and memory in a large group.

use std::fmt::Display;

use super::{Flags, ReadError};
use crate::Id;
use crate::text::{Lexer, Node, TextError, Value, tree};

/// Some versions of LVM2 wrote creation times that fit no number. LVM2 reads them as this time.
const REPAIRED_TIME: i64 = 1_527_120_000;

/// A known key of a section, and its value if the section has one.
pub(super) struct Entry<'p, 't> {
    /// The name of the section, for messages.
    place: &'p dyn Display,
    key: &'static str,
    pub value: Option<Value<'t>>,
}

/// The keys of one section, whose opening brace has been read. `'p` is the lifetime of the section's name, and `'t`
/// that of the text.
pub(super) struct Entries<'p, 't, const N: usize> {
    pub known: [Entry<'p, 't>; N],
    /// All other nodes, and the repetitions of known keys.
    pub others: Vec<Node<'t>>,
}

impl<'p, 't, const N: usize> Entries<'p, 't, N> {
    /// `keys` are found fastest if they are in the order of the text.
    pub(super) fn new(place: &'p dyn Display, keys: &[&'static str; N]) -> Self {
        Self { known: std::array::from_fn(|at| Entry { place, key: keys[at], value: None }), others: Vec::new() }
    }

    /// Reads the section to its end. For each nested section, `inner` is called with its name. It may read that
    /// section, and returns whether it did.
    pub(super) fn read(
        &mut self,
        lexer: &mut Lexer<'t>,
        mut inner: impl FnMut(&mut Lexer<'t>, &str) -> Result<bool, ReadError>,
    ) -> Result<(), ReadError> {
        let mut next = 0;
        while !lexer.take(b'}') {
            // The fast path: the text goes on with one of the keys that are expected next. `take_key` consumes it.
            let taken = (next..N).find(|at| self.known[*at].value.is_none() && lexer.take_key(self.known[*at].key));
            if let Some(at) = taken {
                self.known[at].read(lexer)?;
                next = at + 1;
                continue;
            }
            let key = lexer.key()?;
            let mut ahead = lexer.clone();
            if ahead.take(b'{') && inner(&mut ahead, &key)? {
                *lexer = ahead;
                continue;
            }
            match self.known.iter_mut().find(|entry| entry.key == key && entry.value.is_none()) {
                Some(entry) if lexer.take(b'=') => entry.read(lexer)?,
                _ => self.others.push(tree::node(lexer, key, 0)?),
            }
        }
        Ok(())
    }

    /// Describes each of the other nodes in `unknown`, the list of what cannot be written back.
    pub(super) fn finish(&self, unknown: &mut Vec<String>) {
        for node in &self.others {
            let is_second = self.known.iter().any(|entry| entry.key == node.key);
            unknown.push(format!(
                "{}{} of {}",
                if is_second { "a second " } else { "" },
                node.key,
                self.known[0].place
            ));
        }
    }
}

impl<'t> Entry<'_, 't> {
    fn read(&mut self, lexer: &mut Lexer<'t>) -> Result<(), ReadError> {
        self.value = Some(value_of(lexer, self.key)?);
        Ok(())
    }

    #[cold]
    pub(super) fn wrong(&self, wanted: &'static str) -> ReadError {
        ReadError::Type { place: self.place.to_string(), key: self.key.to_owned(), wanted }
    }

    #[cold]
    pub(super) fn missing(&self) -> ReadError {
        ReadError::Missing { place: self.place.to_string(), key: self.key }
    }

    #[inline]
    fn read_as<T>(&self, wanted: &'static str, read: impl Fn(&Value<'t>) -> Option<T>) -> Result<Option<T>, ReadError> {
        self.value.as_ref().map(|value| read(value).ok_or_else(|| self.wrong(wanted))).transpose()
    }

    #[inline]
    pub(super) fn text(&self) -> Result<Option<String>, ReadError> {
        self.read_as("a string", |value| value.as_text().map(str::to_owned))
    }

    #[inline]
    pub(super) fn number<N: TryFrom<i64>>(&self) -> Result<Option<N>, ReadError> {
        self.read_as("a number in its range", |value| value.as_int()?.try_into().ok())
    }

    /// The value of a key that must be present and a number.
    pub(super) fn needed<N: TryFrom<i64>>(&self) -> Result<N, ReadError> {
        self.number()?.ok_or_else(|| self.missing())
    }

    pub(super) fn id(&self) -> Result<Id, ReadError> {
        self.read_as("an identifier", |value| value.as_text()?.parse().ok())?.ok_or_else(|| self.missing())
    }

    pub(super) fn list(&self) -> &[Value<'t>] {
        self.value.as_ref().map_or(&[], Value::as_list)
    }

    fn words(&self) -> impl Iterator<Item = Result<&str, ReadError>> {
        self.list().iter().map(|word| word.as_text().ok_or_else(|| self.wrong("a list of strings")))
    }

    pub(super) fn tags(&self) -> Result<Vec<String>, ReadError> {
        self.words().map(|word| word.map(str::to_owned)).collect()
    }

    /// Reads `status`, in which an unknown word is an error, or `flags`, whose unknown words go to `unknown`.
    pub(super) fn flags(&self, known: &[&'static str], unknown: &mut Vec<String>) -> Result<Flags, ReadError> {
        let mut flags = Flags::default();
        for word in self.words() {
            let word = word?;
            let is_known = flags.read(known, word);
            if is_known {
                continue;
            }
            if self.key == "status" {
                return Err(ReadError::Status(word.to_owned()));
            }
            unknown.push(format!("flag {word} of {}", self.place));
        }
        Ok(flags)
    }
}

/// Reads the value after `key =`.
#[inline]
pub(super) fn value_of<'t>(lexer: &mut Lexer<'t>, key: &str) -> Result<Value<'t>, TextError> {
    match tree::value(lexer) {
        Err(_) if key == "creation_time" && is_too_large(&lexer.key()?) => Ok(Value::Int(REPAIRED_TIME)),
        value => value,
    }
}

fn is_too_large(word: &str) -> bool {
    word.parse::<u64>().is_ok_and(|number| i64::try_from(number).is_err())
}

/// Whether a text has a creation time that is replaced when the text is read.
#[must_use]
pub fn has_invalid_time(text: &[u8]) -> bool {
    let text = String::from_utf8_lossy(text);
    text.split("creation_time =").skip(1).filter_map(|rest| rest.split_whitespace().next()).any(is_too_large)
}
