//! Starts threads for work that blocks, and waits in them for file descriptors.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::thread;
use std::time::{Duration, Instant};

use nines_sys::poll::poll_until;
use nix::fcntl::{FcntlArg, fcntl};
use nix::poll::{PollFd, PollFlags};

/// Waits until one of `fds` is readable. Returns whether only the first one is.
pub fn readable(fds: &[PollFd<'_>]) -> bool {
    let mut fds = fds.to_vec();
    let woken = |fd: &PollFd<'_>| fd.any().unwrap_or(false);
    poll_until(&mut fds, None).is_ok()
        && fds.split_first().is_some_and(|(first, rest)| woken(first) && !rest.iter().any(woken))
}

/// Enlarges a pipe to hold several pieces of memory, so that its reader and writer wait for each other less often.
pub fn lengthen(pipe: impl AsFd) {
    // Any process may ask for 1 MiB (pipe(7), pipe-max-size). If the kernel refuses, the smaller pipe still works.
    let _ = fcntl(pipe, FcntlArg::F_SETPIPE_SZ(1 << 20));
}

/// Writes to a non-blocking pipe. Fails if the reader reads nothing for the time `patience`.
pub fn write_within(file: &mut File, mut bytes: &[u8], patience: Duration) -> io::Result<()> {
    while !bytes.is_empty() {
        match file.write(bytes) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(length) => bytes = &bytes[length..],
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                let mut pipe = [PollFd::new(file.as_fd(), PollFlags::POLLOUT)];
                if !poll_until(&mut pipe, Some(Instant::now() + patience))? {
                    let why = format!("has read nothing for {} s", patience.as_secs());
                    return Err(io::Error::new(io::ErrorKind::TimedOut, why));
                }
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Starts a named, detached thread. It ends when its channel closes or the process exits.
pub fn named(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    thread::Builder::new().name(name.into()).spawn(work).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::fcntl::OFlag;
    use std::os::fd::OwnedFd;

    #[test]
    fn a_reader_that_takes_nothing_is_given_up() {
        let (reader, writer) = io::pipe().unwrap();
        let writer = OwnedFd::from(writer);
        fcntl(&writer, FcntlArg::F_SETFL(OFlag::O_NONBLOCK)).unwrap();
        let mut file = File::from(writer);
        let error = write_within(&mut file, &[0; 1 << 20], Duration::from_millis(20)).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        drop(reader);
        assert_eq!(write_within(&mut file, &[0], Duration::ZERO).unwrap_err().kind(), io::ErrorKind::BrokenPipe);
    }
}
