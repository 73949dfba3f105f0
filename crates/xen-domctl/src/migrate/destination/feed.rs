//! Writes to the input of `xl migrate-receive`. No call blocks for long, so a migration can be called off while xl
//! does not read.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::time::{Duration, Instant};

use nines_sys::poll::poll_until;
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::poll::{PollFd, PollFlags};

use crate::migrate::waits::enlarge_pipe;

/// How long one call waits for xl.
const WRITE_WAIT: Duration = Duration::from_millis(50);

/// The pipe to xl, and a queue of the pieces of the guest's memory that are not yet written to it.
#[derive(Debug)]
pub struct Feed {
    pipe: File,
    backlog: VecDeque<Vec<u8>>,
    /// How much of the oldest piece is written.
    written: usize,
    stall_timeout: Duration,
    /// Since when the pipe has accepted nothing. `None`: the last write has worked.
    full_since: Option<Instant>,
}

impl Feed {
    /// An xl that reads nothing for the time `stall_timeout` counts as stuck.
    pub fn new(pipe: OwnedFd, stall_timeout: Duration) -> io::Result<Self> {
        fcntl(&pipe, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
        enlarge_pipe(&pipe);
        Ok(Self { pipe: pipe.into(), backlog: VecDeque::new(), written: 0, stall_timeout, full_since: None })
    }

    pub fn push(&mut self, piece: Vec<u8>) {
        self.backlog.push_back(piece);
    }

    /// How many pieces wait for xl.
    pub fn backlog(&self) -> usize {
        self.backlog.len()
    }

    /// Writes the oldest piece, and returns it. `None`: there is none, or xl has not taken all of it yet.
    pub fn write_next(&mut self) -> io::Result<Option<Vec<u8>>> {
        let Some(piece) = self.backlog.front() else { return Ok(None) };
        while self.written < piece.len() {
            let is_late = self.full_since.is_some_and(|since| since.elapsed() > self.stall_timeout);
            match self.pipe.write(&piece[self.written..]) {
                Ok(length) => {
                    self.written += length;
                    self.full_since = None;
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.full_since.get_or_insert_with(Instant::now);
                    if is_late {
                        let why = format!("has read nothing for {} s", self.stall_timeout.as_secs());
                        return Err(io::Error::new(io::ErrorKind::TimedOut, why));
                    }
                    let mut pipe = [PollFd::new(self.pipe.as_fd(), PollFlags::POLLOUT)];
                    if !poll_until(&mut pipe, Some(Instant::now() + WRITE_WAIT))? {
                        return Ok(None);
                    }
                }
                Err(error) => return Err(error),
            }
        }
        self.written = 0;
        Ok(self.backlog.pop_front())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_that_takes_nothing_is_given_up() {
        let (_reader, writer) = io::pipe().unwrap();
        let mut feed = Feed::new(writer.into(), 2 * WRITE_WAIT).unwrap();
        feed.push(vec![1]);
        feed.push(vec![0; 2 << 20]);
        assert_eq!(feed.write_next().unwrap(), Some(vec![1]));
        let error = (0..4).find_map(|_| feed.write_next().err()).unwrap();
        assert_eq!((error.kind(), feed.backlog()), (io::ErrorKind::TimedOut, 1));
    }
}
