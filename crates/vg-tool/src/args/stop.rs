//! The error that ends a command, with LVM2's exit codes.

use std::fmt;

/// The command did everything.
pub const OK: u8 = 0;
/// There is no command of that name.
pub const NO_COMMAND: u8 = 2;
/// The command line is wrong.
pub const USAGE: u8 = 3;
/// The command failed, at least in part.
pub const FAILED: u8 = 5;

/// Why a command ends early.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stop {
    pub code: u8,
    /// One or more lines for stderr.
    pub message: String,
    /// Whether the first line is in getopt's words. As with LVM2, that line is not indented.
    pub is_from_getopt: bool,
}

pub type Result<T> = std::result::Result<T, Stop>;

impl Stop {
    #[must_use]
    pub fn new(code: u8, message: impl fmt::Display) -> Self {
        Self { code, message: message.to_string(), is_from_getopt: false }
    }

    #[must_use]
    pub fn usage(message: impl fmt::Display) -> Self {
        Self::new(USAGE, message)
    }

    #[must_use]
    pub fn failed(message: impl fmt::Display) -> Self {
        Self::new(FAILED, message)
    }

    /// A volume is not activated. `message` names the volume, and then the cause.
    pub fn activation_refused(message: impl fmt::Display) -> Self {
        Self::failed(format_args!("{}{message}", replica::ACTIVATION_REFUSED))
    }

    /// Adds a line to the message.
    #[must_use]
    pub fn then(mut self, line: impl fmt::Display) -> Self {
        if !self.message.is_empty() {
            self.message.push('\n');
        }
        self.message.push_str(&line.to_string());
        self
    }
}

impl From<lvm2_edit::Refusal> for Stop {
    fn from(refusal: lvm2_edit::Refusal) -> Self {
        Self::failed(refusal)
    }
}

/// Adds to an error the name of the object that it is about.
pub trait Context<T> {
    /// Converts the error to a [`Stop`] that names `object`.
    ///
    /// # Errors
    /// The original error, as `object: cause`.
    fn at(self, object: impl fmt::Display) -> Result<T>;
}

impl<T, E: fmt::Display> Context<T> for std::result::Result<T, E> {
    fn at(self, object: impl fmt::Display) -> Result<T> {
        self.map_err(|cause| Stop::failed(format_args!("{object}: {cause}")))
    }
}

/// The error for arguments that fit no form of the command.
#[must_use]
pub fn no_such_syntax(command: &str) -> Stop {
    Stop::usage(format_args!(
        "No command with matching syntax recognised.  Run '{command} --help' for more information."
    ))
}

/// The error for a wrong command line, followed by LVM2's advice to run `--help`.
#[must_use]
pub fn wrong_usage(command: &str, what: impl fmt::Display) -> Stop {
    Stop::usage(what).then(format_args!("Run `{command} --help' for more information."))
}

/// Checks that a command line has no arguments left.
///
/// # Errors
/// `rest` is not empty.
pub fn no_more(rest: &[String]) -> Result<()> {
    rest.first().map_or(Ok(()), |word| Err(Stop::usage(format_args!("Command does not accept argument: {word}."))))
}
