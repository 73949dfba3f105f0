//! Logs an error that keeps coming back only once.

use nines_cli::log;

/// The last logged error, so that it is not logged again.
#[derive(Debug, Default)]
pub struct Trouble(String);

impl Trouble {
    /// Logs the error of an attempt after `prefix`, unless the last attempt had the same. Empty: there was no error.
    pub fn report(&mut self, prefix: &str, error: &str) {
        if !error.is_empty() && error != self.0 {
            log(format_args!("{prefix}{error}"));
        }
        error.clone_into(&mut self.0);
    }
}
