//! Parses a text in LVM2's syntax into a tree of sections and values, which keeps the order of the text.

use std::borrow::Cow;

use super::lex::{Lexer, clip};
use super::{MAX_DEPTH, TextError};

/// A value, which is written after `KEY =`.
#[derive(Debug, Clone, PartialEq)]
pub enum Value<'a> {
    Int(i64),
    /// A number with a decimal point, kept as text.
    Float(Cow<'a, str>),
    Text(Cow<'a, str>),
    List(Vec<Value<'a>>),
}

/// A key with a section or a value.
#[derive(Debug, Clone, PartialEq)]
pub struct Node<'a> {
    pub key: Cow<'a, str>,
    pub content: Content<'a>,
}

/// The content of a node: a section or a value.
#[derive(Debug, Clone, PartialEq)]
pub enum Content<'a> {
    Section(Section<'a>),
    Value(Value<'a>),
}

/// The nodes of a section, in the order of the text. If a key occurs twice, lookups return the first node.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Section<'a>(pub Vec<Node<'a>>);

/// Reads a whole text.
///
/// # Errors
/// A syntax error, with its line number.
pub fn parse(text: &str) -> Result<Section<'_>, TextError> {
    let mut lexer = Lexer::new(text);
    let mut nodes = Vec::new();
    while lexer.peek().is_some() {
        let key = lexer.key()?;
        nodes.push(node(&mut lexer, key, 0)?);
    }
    Ok(Section(nodes))
}

/// Reads what follows a key.
pub(crate) fn node<'a>(lexer: &mut Lexer<'a>, key: Cow<'a, str>, depth: usize) -> Result<Node<'a>, TextError> {
    if depth > MAX_DEPTH {
        return Err(lexer.error(format!("sections are nested more than {MAX_DEPTH} deep")));
    }
    if lexer.take(b'=') {
        let value = value(lexer)?;
        return Ok(Node { key, content: Content::Value(value) });
    }
    if !lexer.take(b'{') {
        return Err(lexer.error(format!("`{}' is followed by neither `{{' nor `='", clip(&key))));
    }
    let section = section(lexer, &key, depth)?;
    Ok(Node { key, content: Content::Section(section) })
}

/// Reads what follows the opening brace of a section.
pub(crate) fn section<'a>(lexer: &mut Lexer<'a>, name: &str, depth: usize) -> Result<Section<'a>, TextError> {
    let mut nodes = Vec::new();
    while !lexer.take(b'}') {
        if lexer.peek().is_none() {
            return Err(lexer.error(format!("section `{}' has no closing brace", clip(name))));
        }
        let key = lexer.key()?;
        nodes.push(node(lexer, key, depth + 1)?);
    }
    Ok(Section(nodes))
}

#[inline]
pub(crate) fn value<'a>(lexer: &mut Lexer<'a>) -> Result<Value<'a>, TextError> {
    if lexer.take(b'[') { list(lexer) } else { lexer.scalar() }
}

fn list<'a>(lexer: &mut Lexer<'a>) -> Result<Value<'a>, TextError> {
    let mut list = Vec::with_capacity(if lexer.peek() == Some(b']') { 0 } else { 4 });
    while !lexer.take(b']') {
        match lexer.peek() {
            None => return Err(lexer.error("a list has no closing bracket")),
            Some(b'[' | b',') => return Err(lexer.error("a list inside a list, or a comma too many")),
            Some(_) => list.push(lexer.scalar()?),
        }
        lexer.take(b',');
    }
    Ok(Value::List(list))
}

impl<'a> Section<'a> {
    /// The first node of that name.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&Content<'a>> {
        self.0.iter().find(|node| node.key == key).map(|node| &node.content)
    }

    /// The value of a key. In lvm.conf the key can also be a path: `a/b`.
    #[must_use]
    pub fn value(&self, key: &str) -> Option<&Value<'a>> {
        match self.get(key) {
            Some(Content::Value(value)) => Some(value),
            _ => None,
        }
    }

    #[must_use]
    pub fn section(&self, key: &str) -> Option<&Section<'a>> {
        match self.get(key) {
            Some(Content::Section(section)) => Some(section),
            _ => None,
        }
    }

    #[must_use]
    pub fn into_owned(self) -> Section<'static> {
        Section(self.0.into_iter().map(Node::into_owned).collect())
    }
}

impl<'a> Node<'a> {
    #[must_use]
    pub fn into_owned(self) -> Node<'static> {
        Node {
            key: Cow::Owned(self.key.into_owned()),
            content: match self.content {
                Content::Section(section) => Content::Section(section.into_owned()),
                Content::Value(value) => Content::Value(value.into_owned()),
            },
        }
    }

    /// A key with a value.
    #[must_use]
    pub fn new(key: impl Into<Cow<'a, str>>, value: Value<'a>) -> Self {
        Self { key: key.into(), content: Content::Value(value) }
    }
}

impl Value<'_> {
    #[must_use]
    pub fn into_owned(self) -> Value<'static> {
        match self {
            Value::Int(number) => Value::Int(number),
            Value::Float(text) => Value::Float(Cow::Owned(text.into_owned())),
            Value::Text(text) => Value::Text(Cow::Owned(text.into_owned())),
            Value::List(list) => Value::List(list.into_iter().map(Value::into_owned).collect()),
        }
    }

    #[must_use]
    pub fn as_int(&self) -> Option<i64> {
        match self {
            Value::Int(number) => Some(*number),
            _ => None,
        }
    }

    #[must_use]
    pub fn as_text(&self) -> Option<&str> {
        match self {
            Value::Text(text) => Some(text),
            _ => None,
        }
    }

    /// The members of a list; a single value counts as a list of one.
    #[must_use]
    pub fn as_list(&self) -> &[Self] {
        match self {
            Value::List(list) => list,
            single => std::slice::from_ref(single),
        }
    }
}
