//! Tells a person at a terminal what a command waits for, such as a lock, so that a long wait does not look like a
//! hang.

use std::io::{IsTerminal, stderr};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

const MESSAGE_DELAY: Duration = Duration::from_secs(2);

/// Runs `work`. If that takes more than two seconds and stderr is a terminal, logs that the program waits for `what`.
pub fn with_wait_notice<T>(what: impl FnOnce() -> String + Send, work: impl FnOnce() -> T) -> T {
    if !stderr().is_terminal() {
        return work();
    }
    // Nothing is sent. Dropping `working` wakes the thread, which then ends without a message.
    let (working, ended) = channel::<()>();
    thread::scope(|scope| {
        // If the thread cannot be started, the work is done without the message.
        let _ = thread::Builder::new().spawn_scoped(scope, move || {
            if ended.recv_timeout(MESSAGE_DELAY) == Err(RecvTimeoutError::Timeout) {
                crate::log(format_args!("waiting for {}", what()));
            }
        });
        let result = work();
        drop(working);
        result
    })
}
