//! The trace of a history: one human-readable line for each event. It is recorded only if tracing is switched on.

/// The lines of one history.
#[derive(Debug, Default)]
pub struct Trace {
    on: bool,
    lines: Vec<String>,
}

impl Trace {
    #[must_use]
    pub fn new(on: bool) -> Self {
        Self { on, lines: Vec::new() }
    }

    /// Adds the line that `text` returns, if the trace is on.
    pub fn note(&mut self, time: u64, text: impl FnOnce() -> String) {
        if self.on {
            self.lines.push(format!("{:>10}.{:03} ms  {}", time / 1000, time % 1000, text()));
        }
    }

    #[must_use]
    pub fn lines(&self) -> &[String] {
        &self.lines
    }
}
