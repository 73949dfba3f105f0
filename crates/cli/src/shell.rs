//! Command lines for sh(1).

/// `word` in single quotes, so that a shell reads it as one word and expands nothing in it.
#[must_use]
pub fn shell_quoted(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_word_reaches_the_shell_unchanged() {
        let word = "it's \"$HOME\" `id` \\ ;\n*''";
        let output = Command::new("sh").arg("-c").arg(format!("printf %s {}", shell_quoted(word))).output().unwrap();
        assert_eq!(output.stdout, word.as_bytes());
    }
}
