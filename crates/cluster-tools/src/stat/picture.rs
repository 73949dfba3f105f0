//! The output of one view of the cluster: text for people, JSON for programs, and facts for finding changes.

use super::changes::{Facts, Gists};

#[derive(Debug, Default)]
pub struct Picture {
    pub text: String,
    /// The same facts as in `text`, as JSON, with one object for each line.
    pub json: Vec<String>,
    /// Whether the command exits with status 0.
    pub good: bool,
    /// What `--watch` compares with the next picture to find changes.
    pub facts: Facts,
    /// What `--watch` compares instead for a fact whose text has a growing number, such as an age.
    pub gists: Gists,
}
