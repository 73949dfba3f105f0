//! Small helpers for the threads and pipes of a migration.

use std::io;
use std::os::fd::AsFd;
use std::thread;

use nines_sys::poll::poll_until;
use nix::fcntl::{FcntlArg, fcntl};
use nix::poll::PollFd;

/// Waits until one of `fds` is readable. Returns whether only the first one is.
pub fn await_only_first(fds: &[PollFd<'_>]) -> bool {
    let mut fds = fds.to_vec();
    if poll_until(&mut fds, None).is_err() {
        return false;
    }
    let is_readable = |fd: &PollFd<'_>| fd.any().unwrap_or(false);
    fds.split_first().is_some_and(|(first, rest)| is_readable(first) && !rest.iter().any(is_readable))
}

/// Enlarges a pipe to hold several pieces of memory, so that its reader and writer wait for each other less often.
pub fn enlarge_pipe(pipe: impl AsFd) {
    // Any process may ask for 1 MiB (pipe(7), pipe-max-size). If the kernel refuses, the smaller pipe still works.
    let _ = fcntl(pipe, FcntlArg::F_SETPIPE_SZ(1 << 20));
}

/// Starts a named, detached thread. It ends when its channel closes or the process exits.
pub fn spawn_named(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    thread::Builder::new().name(name.into()).spawn(work).map(drop)
}
