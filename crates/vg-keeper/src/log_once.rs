//! Keeps the log short when an attempt is repeated and fails each time: the same error is logged only once in a row.

use nines_cli::log;

/// The last logged error, so that it is not logged again.
#[derive(Debug, Default)]
pub struct LastError(String);

impl LastError {
    /// Logs `prefix` and `error`, unless the last call had the same `error`. An empty `error` means that the attempt
    /// has succeeded: nothing is logged, and the next error is logged again.
    pub fn report(&mut self, prefix: &str, error: &str) {
        if !error.is_empty() && error != self.0 {
            log(format_args!("{prefix}{error}"));
        }
        error.clone_into(&mut self.0);
    }
}
