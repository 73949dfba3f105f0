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
    let near = known.into_iter().map(|known| (distance(name, known), known));
    near.filter(|(distance, known)| *distance <= 1 + known.len() / 4).min().map(|(_, known)| known)
}

/// How many letters have to be added, removed, changed or swapped with the next one, to turn `from` into `to`.
fn distance(from: &str, to: &str) -> usize {
    let (from, to): (Vec<char>, Vec<char>) = (from.to_lowercase().chars().collect(), to.chars().collect());
    let mut rows = vec![(0..=to.len()).collect::<Vec<usize>>()];
    for (i, a) in from.iter().enumerate() {
        let mut row = vec![i + 1];
        for (j, b) in to.iter().enumerate() {
            let mut least = (rows[i][j + 1] + 1).min(row[j] + 1).min(rows[i][j] + usize::from(a != b));
            if i > 0 && j > 0 && *a == to[j - 1] && from[i - 1] == *b {
                least = least.min(rows[i - 1][j - 1] + 1);
            }
            row.push(least);
        }
        rows.push(row);
    }
    rows[from.len()][to.len()]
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
