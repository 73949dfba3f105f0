//! Parses the XML of cluster.conf. An error names the likely mistake, such as a missing quote.

use roxmltree::{Document, Error, TextPos};

use crate::conf::ConfError;

/// Parses the XML of `text`. Errors name `file`.
pub(crate) fn document<'a>(file: &str, text: &'a str) -> Result<Document<'a>, ConfError> {
    Document::parse(text).map_err(|error| {
        let end = end_of(text);
        // If the text ends with `<`, the library reports the position of this `<` instead of the end.
        let ends = [end, end_of(text.strip_suffix('<').unwrap_or(text))];
        if matches!(error, Error::NoRootNode | Error::UnclosedRootNode | Error::UnexpectedEndOfStream)
            || ends.contains(&error.pos())
        {
            let what = "the file ends before <cluster> is complete: is a part of it missing?";
            return ConfError { file: file.into(), at: end, what: what.into() };
        }
        ConfError { file: file.into(), at: error.pos(), what: mistake(&error) }
    })
}

/// Describes the likely mistake. The text never quotes a value, because a value may be a password.
fn mistake(error: &Error) -> String {
    match error {
        Error::UnexpectedCloseTag(open, closed, _) => {
            format!("</{closed}> comes while <{open}> is still open: end that with /> or </{open}>")
        }
        Error::DuplicatedAttribute(name, _) => format!("{name} is given twice"),
        Error::InvalidChar2("a quote", ..) => "a value stands in straight quotes: name=\"value\"".into(),
        Error::InvalidChar(b'=', ..) => "= and a value are missing here, or a quote before it".into(),
        Error::InvalidChar2("a whitespace", ..) => "a space or > is missing here, or a quote before it".into(),
        Error::InvalidChar(b'"' | b'\'', b'<', _) => "a closing quote is missing; in a value, write < as &lt;".into(),
        Error::InvalidName(_) => "a name has to begin here: is a > missing before it?".into(),
        Error::MalformedEntityReference(_) | Error::UnknownEntityReference(..) => "write & as &amp;".into(),
        Error::UnexpectedDeclaration(_) => "<?xml ...?> has to be the very beginning of the file".into(),
        Error::UnknownToken(_) => "this is no part of <cluster>; a comment is written <!-- like this -->".into(),
        Error::InvalidComment(_) => "a comment cannot contain --, nor another comment".into(),
        // Removes the position from the end of the library's message, because our message begins with it.
        _ => error.to_string().replace(&format!(" at {}", error.pos()), ""),
    }
}

/// The position after the last character of `text`.
fn end_of(text: &str) -> TextPos {
    let last = text.rsplit('\n').next().unwrap_or_default();
    let number = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    TextPos::new(number(text.matches('\n').count() + 1), number(last.chars().count() + 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mistakes_of_an_edit_by_hand_are_named() {
        for (text, wanted) in [
            ("<a><b></a>", "1:7: </a> comes while <b> is still open: end that with /> or </b>"),
            ("<a b='1' b='2'/>", "1:10: b is given twice"),
            ("<a b=1/>", "1:6: a value stands in straight quotes"),
            ("<a b=“1”/>", "1:6: a value stands in straight quotes"),
            ("<a b/>", "1:5: = and a value are missing"),
            ("<a b='1 c='2'/>", "1:12: a space or > is missing here, or a quote before it"),
            ("<a b='1><c/></a>", "1:9: a closing quote is missing"),
            ("<a b='1'\n<c/></a>", "2:1: a name has to begin here"),
            ("<a passwd='x&y'/>", "1:13: write & as &amp;"),
            ("<a passwd='x&secret;'/>", "1:13: write & as &amp;"),
            ("\n<?xml version='1.0'?><a/>", "2:1: <?xml ...?> has to be the very beginning"),
            ("# two hosts\n<a/>", "1:1: this is no part of <cluster>"),
            ("<a><!-- <!-- b --> --></a>", "1:4: a comment cannot contain --"),
            ("<a>]]></a>", "']]>' is not allowed inside"),
        ] {
            let error = document("f", text).unwrap_err().to_string();
            assert!(error.contains(wanted) && !error.contains("secret"), "{text}: {error}");
        }
    }
}
