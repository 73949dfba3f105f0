//! Why an enrolled domain does not run. The enrolment stores a sentence, which hosts of all versions print and compare.

use std::fmt;

use serde::{Deserialize, Serialize};

const LEFT_WITH: &str = " has left the cluster while it had the domain: make sure that it has ended there";
const RENAMED: &str = "it was renamed to ";
const TYPED: &str = "xen-domctl ";

/// Why a domain is stopped or given up.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum Reason {
    /// The domain is to run.
    #[default]
    None,
    /// `xen-domctl enroll` is asking the other hosts whether they could run the domain. People see this reason only if
    /// that command was interrupted.
    BeingEnrolled,
    /// The domain's memory is in a file.
    Saved,
    /// The guest has powered itself off.
    PoweredOff,
    /// A person has ended or saved the domain with xl.
    EndedWithXl,
    /// A person has typed this command of xen-domctl, such as `destroy`.
    Typed {
        command: String,
    },
    Renamed {
        to: String,
    },
    /// The node has left the cluster while it had the domain. The domain's lock is free, but nobody knows whether the
    /// domain has ended. So no keeper may start it.
    LeftWith {
        node: String,
    },
    /// Any other sentence, such as one of another version.
    Other(String),
}

impl Reason {
    #[must_use]
    pub fn is_none(&self) -> bool {
        *self == Self::None
    }
}

/// These sentences are the stored format, so they must not change.
impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => Ok(()),
            Self::BeingEnrolled => f.write_str("its enrolment was interrupted"),
            Self::Saved => f.write_str("xen-domctl save"),
            Self::PoweredOff => f.write_str("it was powered off inside"),
            Self::EndedWithXl => f.write_str("it was ended or saved with xl"),
            Self::Typed { command } => write!(f, "{TYPED}{command}"),
            Self::Renamed { to } => write!(f, "{RENAMED}{to}"),
            Self::LeftWith { node } => write!(f, "{node}{LEFT_WITH}"),
            Self::Other(sentence) => f.write_str(sentence),
        }
    }
}

impl From<Reason> for String {
    fn from(reason: Reason) -> Self {
        reason.to_string()
    }
}

impl From<String> for Reason {
    fn from(sentence: String) -> Self {
        let fixed = [Self::None, Self::BeingEnrolled, Self::Saved, Self::PoweredOff, Self::EndedWithXl];
        if let Some(reason) = fixed.into_iter().find(|reason| reason.to_string() == sentence) {
            reason
        } else if let Some(command) = sentence.strip_prefix(TYPED) {
            Self::Typed { command: command.into() }
        } else if let Some(to) = sentence.strip_prefix(RENAMED) {
            Self::Renamed { to: to.into() }
        } else if let Some(node) = sentence.strip_suffix(LEFT_WITH) {
            Self::LeftWith { node: node.into() }
        } else {
            Self::Other(sentence)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_stored_sentence_is_understood_and_written_back_unchanged() {
        let left = "n2 has left the cluster while it had the domain: make sure that it has ended there";
        for (sentence, reason) in [
            ("", Reason::None),
            ("its enrolment was interrupted", Reason::BeingEnrolled),
            ("xen-domctl save", Reason::Saved),
            ("it was powered off inside", Reason::PoweredOff),
            ("it was ended or saved with xl", Reason::EndedWithXl),
            ("xen-domctl stop, by ada on n1", Reason::Typed { command: "stop, by ada on n1".into() }),
            ("it was renamed to shop", Reason::Renamed { to: "shop".into() }),
            (left, Reason::LeftWith { node: "n2".into() }),
            ("it has failed too often", Reason::Other("it has failed too often".into())),
        ] {
            let stored = serde_json::to_string(sentence).unwrap();
            assert_eq!(serde_json::from_str::<Reason>(&stored).unwrap(), reason);
            assert_eq!(serde_json::to_string(&reason).unwrap(), stored);
        }
    }
}
