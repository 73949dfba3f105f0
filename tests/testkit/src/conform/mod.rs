//! Checks a target against the protocol.
//!
//! Each check tests one rule of the specification AoEr11, or one thing that initiators rely on. The checks overwrite
//! the first 4096 sectors of the disk, some at its end, and some beyond 2 TiB.

mod command;
mod config;
mod data;
mod header;
mod link;
mod mask;
mod order;
mod reserve;
pub mod subject;

use subject::{Skipped, Subject};

/// A check. `run` returns details for the report.
#[derive(Debug, Clone, Copy)]
pub struct Check {
    /// The name of the check. It states the rule that the target must follow.
    pub name: &'static str,
    run: fn(&mut Subject) -> anyhow::Result<String>,
}

/// The result of a check, with details.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    Pass(String),
    Fail(String),
    /// The check could not be run.
    Skip(String),
}

impl Verdict {
    /// The verdict as one word, for the report.
    #[must_use]
    pub fn word(&self) -> &'static str {
        match self {
            Self::Pass(_) => "pass",
            Self::Fail(_) => "fail",
            Self::Skip(_) => "skip",
        }
    }

    #[must_use]
    pub fn seen(&self) -> &str {
        let (Self::Pass(seen) | Self::Fail(seen) | Self::Skip(seen)) = self;
        seen
    }
}

/// Returns all checks in the order in which they run. The checks that crash some targets come last.
pub fn checks() -> impl Iterator<Item = Check> {
    let groups = [
        header::CHECKS,
        config::CHECKS,
        command::CHECKS,
        data::CHECKS,
        order::CHECKS,
        reserve::CHECKS,
        mask::CHECKS,
        link::CHECKS,
    ];
    groups.into_iter().flatten().copied()
}

impl Check {
    /// Runs the check. The verdict is also `Fail` if the target does not answer afterwards.
    ///
    /// # Errors
    /// The target does not come back, or the interface fails.
    pub fn make(self, subject: &mut Subject) -> anyhow::Result<Verdict> {
        // Drop advertisements that arrived before the check.
        subject.take_advertisements();
        let result = (self.run)(subject);
        let survived = subject.survived()?;
        // A crash during the reset does not fail this check. The commands of the reset have their own checks.
        subject.reset()?;
        subject.survived()?;
        Ok(match result {
            Err(error) if error.is::<Skipped>() => Verdict::Skip(error.to_string()),
            Err(error) => Verdict::Fail(format!("{error:#}")),
            Ok(_) if !survived => Verdict::Fail("the target fell silent".into()),
            Ok(seen) => Verdict::Pass(seen),
        })
    }
}
