//! The kinds of event in a guest's history, such as a start, a migration or a crash. The history stores each as a
//! sentence, which `xen-domctl history` also prints for scripts. This file converts between the enum and the sentence.

use std::fmt;

use super::Reason;

// The fixed parts of the sentences that also have a variable part.
const FAILED: &str = " (has failed)";
const MOVED: &str = "has moved to ";
const OFF: &str = "is off: ";
const GIVEN_UP: &str = "is given up: ";
const DESTROYED: &str = ", and is destroyed";

/// What has happened to a guest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Happening {
    /// A person has typed this command line. All other events are recorded by xen-keeper.
    Typed {
        command: String,
        has_failed: bool,
    },
    Started,
    FailedOver,
    Moved {
        to: String,
    },
    Off {
        why: Reason,
    },
    GivenUp {
        why: Reason,
    },
    /// The guest was destroyed so that it starts again. `how` describes its hang to a person.
    DestroyedForHang {
        how: String,
    },
    Crashed,
    EndedByWatchdog,
    Rebooted,
    RebootLoop,
    StuckInBoot,
    /// Any other sentence, such as one of another version.
    Other(String),
}

impl Happening {
    /// Reads the stored sentence of an event that a person has caused.
    pub(super) fn parse_typed(sentence: String) -> Self {
        match sentence.strip_suffix(FAILED) {
            Some(command) => Self::Typed { command: command.into(), has_failed: true },
            None => Self::Typed { command: sentence, has_failed: false },
        }
    }

    /// Reads the stored sentence of a keeper's event.
    pub(super) fn parse(sentence: String) -> Self {
        let fixed = [
            Self::Started,
            Self::FailedOver,
            Self::Crashed,
            Self::EndedByWatchdog,
            Self::Rebooted,
            Self::RebootLoop,
            Self::StuckInBoot,
        ];
        if let Some(happening) = fixed.into_iter().find(|happening| happening.to_string() == sentence) {
            happening
        } else if let Some(to) = sentence.strip_prefix(MOVED) {
            Self::Moved { to: to.into() }
        } else if let Some(why) = sentence.strip_prefix(OFF) {
            Self::Off { why: why.to_owned().into() }
        } else if let Some(why) = sentence.strip_prefix(GIVEN_UP) {
            Self::GivenUp { why: why.to_owned().into() }
        } else if let Some(how) = sentence.strip_suffix(DESTROYED) {
            Self::DestroyedForHang { how: how.into() }
        } else {
            Self::Other(sentence)
        }
    }
}

/// These sentences are the stored format, so they must not change.
impl fmt::Display for Happening {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Typed { command, has_failed: false } => f.write_str(command),
            Self::Typed { command, has_failed: true } => write!(f, "{command}{FAILED}"),
            Self::Started => f.write_str("has started"),
            Self::FailedOver => f.write_str("has started after the loss of its host"),
            Self::Moved { to } => write!(f, "{MOVED}{to}"),
            Self::Off { why } => write!(f, "{OFF}{why}"),
            Self::GivenUp { why } => write!(f, "{GIVEN_UP}{why}"),
            Self::DestroyedForHang { how } => write!(f, "{how}{DESTROYED}"),
            Self::Crashed => f.write_str("has crashed"),
            Self::EndedByWatchdog => f.write_str("has crashed: it hung until its watchdog ended it"),
            Self::Rebooted => f.write_str("has rebooted"),
            Self::RebootLoop => f.write_str("reboots again and again"),
            Self::StuckInBoot => f.write_str("is stuck in its boot"),
            Self::Other(sentence) => f.write_str(sentence),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_stored_sentence_is_understood_and_written_back_unchanged() {
        for (sentence, happening) in [
            ("has started", Happening::Started),
            ("has started after the loss of its host", Happening::FailedOver),
            ("has moved to n2", Happening::Moved { to: "n2".into() }),
            ("is off: it was powered off inside", Happening::Off { why: Reason::PoweredOff }),
            ("is given up: it is old", Happening::GivenUp { why: Reason::Other("it is old".into()) }),
            ("stays suspended, and is destroyed", Happening::DestroyedForHang { how: "stays suspended".into() }),
            ("has crashed", Happening::Crashed),
            ("has crashed: it hung until its watchdog ended it", Happening::EndedByWatchdog),
            ("has rebooted", Happening::Rebooted),
            ("reboots again and again", Happening::RebootLoop),
            ("is stuck in its boot", Happening::StuckInBoot),
            ("has done something new", Happening::Other("has done something new".into())),
        ] {
            assert_eq!(Happening::parse(sentence.into()), happening);
            assert_eq!(happening.to_string(), sentence);
        }
        for (sentence, has_failed) in [("xm reboot web", false), ("xm reboot web (has failed)", true)] {
            let typed = Happening::Typed { command: "xm reboot web".into(), has_failed };
            assert_eq!(Happening::parse_typed(sentence.into()), typed);
            assert_eq!(typed.to_string(), sentence);
        }
    }
}
