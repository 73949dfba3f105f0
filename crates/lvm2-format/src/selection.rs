//! The syntax of LVM2's `--select`, such as `lv_size > 1g && !(lv_tags = {old || test})`. What the fields and values
//! mean is up to the caller.
//!
//! ```text
//! any     := all { ("||" | "#") all }
//! all     := term { ("&&" | ",") term }
//! term    := "!" term | "(" any ")" | FIELD OPERATOR operand
//! operand := word | "[" words "]" | "{" words "}"
//! ```

use std::fmt::{self, Display};

/// How deep parentheses and negations may be nested.
pub const MAX_DEPTH: usize = 64;

const AND: [&str; 2] = ["&&", ","];
const OR: [&str; 2] = ["||", "#"];

/// A logical expression whose leaves are `T`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Expression<T = Comparison> {
    Leaf(T),
    Not(Box<Self>),
    All(Vec<Self>),
    Any(Vec<Self>),
}

/// One test of a field, such as `lv_size > 1g`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Comparison {
    pub field: String,
    pub operator: Operator,
    pub operand: Operand,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operator {
    Matches,
    MatchesNot,
    Equal,
    Unequal,
    AtLeast,
    Above,
    AtMost,
    Below,
}

/// The spellings of the operators. A spelling comes before those that it begins with.
pub const OPERATORS: [(&str, Operator); 12] = [
    ("=~", Operator::Matches),
    ("!~", Operator::MatchesNot),
    ("=", Operator::Equal),
    ("!=", Operator::Unequal),
    (">=", Operator::AtLeast),
    (">", Operator::Above),
    ("<=", Operator::AtMost),
    ("<", Operator::Below),
    ("since", Operator::AtLeast),
    ("after", Operator::Above),
    ("until", Operator::AtMost),
    ("before", Operator::Below),
];

impl Operator {
    #[must_use]
    pub fn takes_regex(self) -> bool {
        matches!(self, Self::Matches | Self::MatchesNot)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operand {
    Word(String),
    /// `[a,b]`: a list has these items and no others.
    Exactly(Vec<String>),
    /// `{a,b}`: a list has at least these items.
    AllOf(Vec<String>),
    /// `{a||b}` or `[a||b]`: a list has one of these items.
    AnyOf(Vec<String>),
}

/// What is wrong with a selection, and the beginning of the text from there on.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("Selection syntax error at '{rest}': {what}.")]
pub struct SyntaxError {
    pub rest: String,
    pub what: String,
}

/// Reads a selection.
///
/// # Errors
/// The text is no selection, or is nested deeper than [`MAX_DEPTH`].
pub fn parse(text: &str) -> Result<Expression, SyntaxError> {
    let mut parser = Parser(text);
    let expression = parser.any(0)?;
    if parser.0.is_empty() { Ok(expression) } else { Err(parser.error("&& or || expected")) }
}

/// The text that is not read yet.
struct Parser<'a>(&'a str);

impl Parser<'_> {
    fn error(&self, what: impl Display) -> SyntaxError {
        SyntaxError { rest: self.0.chars().take(40).collect(), what: what.to_string() }
    }

    /// Skips white space, and consumes one of `signs` if it is next.
    fn take(&mut self, signs: &[&str]) -> bool {
        self.0 = self.0.trim_ascii_start();
        let Some(rest) = signs.iter().find_map(|sign| self.0.strip_prefix(sign)) else { return false };
        self.0 = rest;
        true
    }

    /// Consumes the closing `sign`, or fails.
    fn close(&mut self, sign: &str) -> Result<(), SyntaxError> {
        if self.take(&[sign]) { Ok(()) } else { Err(self.error(format_args!("{sign} expected"))) }
    }

    /// Reads the rule `any` of the grammar. `depth` counts the parentheses and negations around it.
    fn any(&mut self, depth: usize) -> Result<Expression, SyntaxError> {
        self.series(&OR, Expression::Any, |parser| parser.series(&AND, Expression::All, |parser| parser.term(depth)))
    }

    /// Reads one or more parts that are separated by one of `signs`. Several parts are combined with `join`.
    fn series(
        &mut self,
        signs: &[&str],
        join: fn(Vec<Expression>) -> Expression,
        part: impl Fn(&mut Self) -> Result<Expression, SyntaxError>,
    ) -> Result<Expression, SyntaxError> {
        let mut parts = vec![part(self)?];
        while self.take(signs) {
            parts.push(part(self)?);
        }
        Ok(if parts.len() == 1 { parts.remove(0) } else { join(parts) })
    }

    fn term(&mut self, depth: usize) -> Result<Expression, SyntaxError> {
        if depth > MAX_DEPTH {
            return Err(self.error(format_args!("nested more than {MAX_DEPTH} deep")));
        }
        if self.take(&["!"]) {
            return Ok(Expression::Not(Box::new(self.term(depth + 1)?)));
        }
        if self.take(&["("]) {
            let inner = self.any(depth + 1)?;
            return self.close(")").map(|()| inner);
        }
        let field = self.until(|rest| !rest.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '_'));
        if field.is_empty() {
            return Err(self.error("the name of a field expected"));
        }
        let found = OPERATORS.into_iter().find(|(sign, _)| self.take(&[sign]));
        let (_, operator) = found.ok_or_else(|| self.error("an operator such as = expected"))?;
        if self.0.trim_ascii().is_empty() {
            return Err(self.error("a value expected; the empty one is \"\""));
        }
        let operand = if operator.takes_regex() {
            Operand::Word(self.word(&QUOTES, ")")?)
        } else if self.take(&["["]) {
            self.list("]", Operand::Exactly)?
        } else if self.take(&["{"]) {
            self.list("}", Operand::AllOf)?
        } else {
            Operand::Word(self.word(&QUOTES[..2], ")")?)
        };
        Ok(Expression::Leaf(Comparison { field, operator, operand }))
    }

    /// Reads the items of a list up to the bracket `end`. `all` builds the operand unless the items are joined by "or".
    fn list(&mut self, end: &str, all: fn(Vec<String>) -> Operand) -> Result<Operand, SyntaxError> {
        let mut items = vec![self.word(&QUOTES[..2], end)?];
        let is_any = Self(self.0).take(&OR);
        while self.take(if is_any { &OR } else { &AND }) {
            items.push(self.word(&QUOTES[..2], end)?);
        }
        self.close(end).map(|()| if is_any { Operand::AnyOf(items) } else { all(items) })
    }

    /// Reads a value between `quotes`, or else up to white space, a logical operator or `end`.
    fn word(&mut self, quotes: &[(&str, &str)], end: &str) -> Result<String, SyntaxError> {
        if let Some((_, close)) = quotes.iter().find(|(open, _)| self.take(&[open])) {
            let word = self.until(|rest| rest.starts_with(close));
            return self.close(close).map(|()| word);
        }
        Ok(self.until(|rest| {
            rest.starts_with(|c: char| c.is_ascii_whitespace())
                || AND.iter().chain(&OR).chain([&end]).any(|sign| rest.starts_with(sign))
        }))
    }

    /// Consumes and returns the text up to the first place where `is_end` is true of the rest.
    fn until(&mut self, is_end: impl Fn(&str) -> bool) -> String {
        let end = self.0.char_indices().map(|(at, _)| at).find(|at| is_end(&self.0[*at..]));
        let (word, rest) = self.0.split_at(end.unwrap_or(self.0.len()));
        self.0 = rest;
        word.to_owned()
    }
}

/// The first two pairs can enclose any value, the others only a regular expression. There are no escapes.
const QUOTES: [(&str, &str); 5] = [("\"", "\""), ("'", "'"), ("(", ")"), ("[", "]"), ("{", "}")];

impl<T> Expression<T> {
    /// The same expression with converted leaves.
    ///
    /// # Errors
    /// The first error of `convert`.
    pub fn try_map<U, E>(&self, convert: &mut impl FnMut(&T) -> Result<U, E>) -> Result<Expression<U>, E> {
        let mut each = |parts: &[Self]| parts.iter().map(|part| part.try_map(convert)).collect::<Result<_, _>>();
        Ok(match self {
            Self::All(parts) => Expression::All(each(parts)?),
            Self::Any(parts) => Expression::Any(each(parts)?),
            Self::Not(inner) => Expression::Not(Box::new(inner.try_map(convert)?)),
            Self::Leaf(leaf) => Expression::Leaf(convert(leaf)?),
        })
    }

    /// Whether the expression is true, if `test` tells that for each leaf.
    pub fn holds(&self, test: &impl Fn(&T) -> bool) -> bool {
        match self {
            Self::Leaf(leaf) => test(leaf),
            Self::Not(inner) => !inner.holds(test),
            Self::All(parts) => parts.iter().all(|part| part.holds(test)),
            Self::Any(parts) => parts.iter().any(|part| part.holds(test)),
        }
    }
}

/// Writes a text that [`parse`] reads as the same expression.
impl Display for Expression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let part = |part: &Self| match (self, part) {
            (_, Self::Leaf(_) | Self::Not(_)) | (Self::Any(_), Self::All(_)) => part.to_string(),
            _ => format!("( {part} )"),
        };
        match self {
            Self::Leaf(comparison) => comparison.fmt(f),
            Self::Not(inner) => write!(f, "!{}", part(inner)),
            Self::All(parts) => f.write_str(&parts.iter().map(part).collect::<Vec<_>>().join(" && ")),
            Self::Any(parts) => f.write_str(&parts.iter().map(part).collect::<Vec<_>>().join(" || ")),
        }
    }
}

impl Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let quotes = if self.operator.takes_regex() { &QUOTES[..] } else { &QUOTES[..2] };
        // A word that fits between no quotes was read without any.
        let quoted = |word: &String| match quotes.iter().find(|(_, close)| !word.contains(close)) {
            Some((open, close)) => format!("{open}{word}{close}"),
            None => word.clone(),
        };
        let list = |items: &[String], sign| items.iter().map(quoted).collect::<Vec<_>>().join(sign);
        let sign = OPERATORS.iter().find(|(_, operator)| *operator == self.operator).map_or("", |(sign, _)| sign);
        write!(f, "{} {sign} ", self.field)?;
        match &self.operand {
            Operand::Word(word) => f.write_str(&quoted(word)),
            Operand::Exactly(items) => write!(f, "[{}]", list(items, " && ")),
            Operand::AllOf(items) => write!(f, "{{{}}}", list(items, " && ")),
            Operand::AnyOf(items) if items.iter().any(|item| quoted(item) == *item && item.contains('}')) => {
                write!(f, "[{}]", list(items, " || "))
            }
            Operand::AnyOf(items) => write!(f, "{{{}}}", list(items, " || ")),
        }
    }
}
