//! Shows on a terminal how far xl has copied a domain's memory.

use std::fs;
use std::io::{IsTerminal, Write, stderr};
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

const REDRAW_INTERVAL: Duration = Duration::from_millis(500);

/// Runs `work`. On a terminal, shows the progress twice a second: `done` returns bytes, and `total` is in MiB.
pub fn during<T>(what: &str, total: u64, mut done: impl FnMut() -> Option<u64> + Send, work: impl FnOnce() -> T) -> T {
    if !stderr().is_terminal() {
        return work();
    }
    // The cursor returns to the start of the line, so that the next message replaces the progress.
    let show = |text: &str| drop(stderr().write_all(format!("{text}\x1b[K\r").as_bytes()));
    let (working, ended) = mpsc::channel::<()>();
    thread::scope(|scope| {
        scope.spawn(move || {
            while ended.recv_timeout(REDRAW_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if let Some(bytes) = done() {
                    let done = (bytes >> 20).min(total);
                    show(&format!("{what}: {done} of {total} MiB, {}%", done * 100 / total.max(1)));
                }
            }
            show("");
        });
        let result = work();
        drop(working);
        result
    })
}

/// The largest offset at which any process has this file open, from /proc. `path` must be canonical.
#[must_use]
pub fn position(path: &Path) -> Option<u64> {
    let processes = fs::read_dir("/proc").ok()?.flatten().map(|process| process.path());
    let descriptors = processes.flat_map(|process| fs::read_dir(process.join("fd")).into_iter().flatten().flatten());
    let position = |descriptor: fs::DirEntry| {
        if fs::read_link(descriptor.path()).ok()? != path {
            return None;
        }
        let info = descriptor.path().parent()?.with_file_name("fdinfo").join(descriptor.file_name());
        fs::read_to_string(info).ok()?.lines().next()?.strip_prefix("pos:")?.trim().parse().ok()
    };
    descriptors.filter_map(position).max()
}

/// The progress of a migration, whose total is not known: one line that is overwritten.
pub struct Progress {
    name: String,
    started: Instant,
    shown: Option<Instant>,
    terminal: bool,
}

impl Progress {
    pub fn new(name: &str) -> Self {
        Self { name: name.into(), started: Instant::now(), shown: None, terminal: stderr().is_terminal() }
    }

    pub fn show(&mut self, bytes: u64, round: usize) {
        if self.terminal && bytes > 0 && self.shown.is_none_or(|shown| shown.elapsed() >= REDRAW_INTERVAL) {
            self.shown = Some(Instant::now());
            let seconds = self.started.elapsed().as_secs();
            // Nothing depends on this line, so a closed terminal does not matter.
            let _ = write!(
                stderr(),
                "\rxen-domctl: {}: {} MiB in {seconds} s, round {round} of at most 6 ",
                self.name,
                bytes >> 20
            );
        }
    }

    pub fn end(&self) {
        if self.shown.is_some() {
            let _ = writeln!(stderr());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;

    #[test]
    fn the_position_of_a_reader_is_found() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(&[0; 100]).unwrap();
        let path = file.into_temp_path();
        let canonical = path.canonicalize().unwrap();
        assert_eq!(position(&canonical), None);
        let mut reader = fs::File::open(&path).unwrap();
        reader.read_exact(&mut [0; 37]).unwrap();
        assert_eq!(position(&canonical), Some(37));
    }
}
