//! Suggests the correct spelling for a mistyped name.

/// A "did you mean" suffix for a message about an unknown name. It is empty if no known name is similar.
#[must_use]
pub fn did_you_mean<'a>(prefix: &str, name: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    nearest(name, known).map(|known| format!(": did you mean `{prefix}{known}'?")).unwrap_or_default()
}

/// The name in `known` that the author of a misspelled `name` probably meant.
fn nearest<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    // Such a long name cannot be a misspelling, because all known names are much shorter.
    if name.len() > 64 {
        return None;
    }
    let name = name.to_lowercase();
    // The distance counts the letters that have to be added, removed, changed, or swapped with the next one.
    let near = known.into_iter().map(|known| (strsim::osa_distance(&name, known), known));
    let (_, nearest) = near.filter(|(distance, known)| *distance <= 1 + known.len() / 4).min()?;
    Some(nearest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelled_name_is_recognized() {
        let known = || ["two_node", "expected_votes", "keyfile", "port"];
        assert_eq!(nearest("tow_node", known()), Some("two_node"));
        assert_eq!(nearest("expected_vote", known()), Some("expected_votes"));
        assert_eq!(nearest("Keyfile", known()), Some("keyfile"));
        assert_eq!(nearest("colour", known()), None);
        assert_eq!(nearest("p", ["port"]), None);
        assert_eq!(nearest(&"port".repeat(100_000), known()), None);
        assert_eq!(nearest("", known()), None);
    }
}
