//! Why a copy is in its state. The record stores a sentence, which hosts of all versions print and compare.
//!
//! A **half** is a copy that the guest mirrors itself, with md.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::Wording;

const STARTED_FROM_STALE: &str = "started from an old copy: ";

/// The reason for a copy's state. A reason has a variant if a program acts on it, or if people get other words for it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum CopyReason {
    #[default]
    None,
    /// xen-domctl has taken the half out of its mirror to extend it. This is the only mark of such a half.
    Growing,
    /// The kernel resyncs the copy, although the record had it as in sync.
    KernelResyncs,
    /// The half's array was new, or not shut down cleanly, when the guest started.
    MayBeResyncing,
    /// Such a half was taken from the guest during that resync.
    LetGoEarly,
    /// md's bitmap does not cover the half's differences.
    WrittenApart,
    /// `--accept-stale` has chosen the copy. The explanation is in the administrator's own words.
    StartedFromStale { explanation: String },
    /// Any other sentence, which is only shown.
    Other(String),
}

impl CopyReason {
    #[must_use]
    pub fn is_none(&self) -> bool {
        *self == Self::None
    }

    /// The reason in the words for this reader.
    #[must_use]
    pub fn describe(&self, wording: Wording) -> String {
        if wording == Wording::Scripts {
            return self.to_string();
        }
        match self {
            Self::KernelResyncs => "the kernel resyncs it".to_owned(),
            Self::MayBeResyncing => "the guest may still be resyncing it".to_owned(),
            Self::LetGoEarly => "it was let go before its resync had ended".to_owned(),
            Self::WrittenApart => "md did not write it together with the copy in sync".to_owned(),
            Self::StartedFromStale { explanation } => format!("started from a stale copy: {explanation}"),
            Self::None | Self::Growing | Self::Other(_) => self.to_string(),
        }
    }
}

/// These sentences are the stored format and the words for scripts, so they must not change.
impl fmt::Display for CopyReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => Ok(()),
            Self::Growing => f.write_str("it is being extended"),
            Self::KernelResyncs => f.write_str("the kernel fills it"),
            Self::MayBeResyncing => f.write_str("the guest may still be filling it"),
            Self::LetGoEarly => f.write_str("it was let go before it was filled"),
            Self::WrittenApart => f.write_str("md did not write it together with the current copy"),
            Self::StartedFromStale { explanation } => write!(f, "{STARTED_FROM_STALE}{explanation}"),
            Self::Other(sentence) => f.write_str(sentence),
        }
    }
}

impl From<CopyReason> for String {
    fn from(reason: CopyReason) -> Self {
        reason.to_string()
    }
}

impl From<String> for CopyReason {
    fn from(sentence: String) -> Self {
        let fixed = [
            Self::None,
            Self::Growing,
            Self::KernelResyncs,
            Self::MayBeResyncing,
            Self::LetGoEarly,
            Self::WrittenApart,
        ];
        if let Some(reason) = fixed.into_iter().find(|reason| reason.to_string() == sentence) {
            reason
        } else if let Some(explanation) = sentence.strip_prefix(STARTED_FROM_STALE) {
            Self::StartedFromStale { explanation: explanation.to_owned() }
        } else {
            Self::Other(sentence)
        }
    }
}

impl From<&str> for CopyReason {
    fn from(sentence: &str) -> Self {
        Self::from(sentence.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_stored_sentence_is_understood_and_written_back_unchanged() {
        for (sentence, reason) in [
            ("", CopyReason::None),
            ("it is being extended", CopyReason::Growing),
            ("the kernel fills it", CopyReason::KernelResyncs),
            ("the guest may still be filling it", CopyReason::MayBeResyncing),
            ("it was let go before it was filled", CopyReason::LetGoEarly),
            ("md did not write it together with the current copy", CopyReason::WrittenApart),
            ("started from an old copy: burnt", CopyReason::StartedFromStale { explanation: "burnt".into() }),
            ("its disk failed", CopyReason::Other("its disk failed".into())),
        ] {
            let stored = serde_json::to_string(sentence).unwrap();
            assert_eq!(serde_json::from_str::<CopyReason>(&stored).unwrap(), reason);
            assert_eq!(serde_json::to_string(&reason).unwrap(), stored);
            assert_eq!(reason.describe(Wording::Scripts), sentence);
        }
    }

    #[test]
    fn people_get_their_words_but_an_administrators_own_stay() {
        assert_eq!(CopyReason::KernelResyncs.describe(Wording::People), "the kernel resyncs it");
        let accepted = CopyReason::StartedFromStale { explanation: "the current copy is burnt".into() };
        assert_eq!(accepted.describe(Wording::People), "started from a stale copy: the current copy is burnt");
    }
}
