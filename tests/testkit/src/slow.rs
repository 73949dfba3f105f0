//! Simulates a slow disk: a file in memory whose reads and writes all take the same time, however many there are at
//! once.
//!
//! It is a FUSE file system that consists of one file. `linux/fuse.h` of the kernel defines the messages; this is
//! version 7.31 of the protocol.

use std::collections::VecDeque;
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context;
use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::mount::{MsFlags, mount};
use nix::poll::{PollFd, PollFlags, ppoll};
use nix::sys::time::TimeSpec;

/// The longest write, in bytes.
const MAX_WRITE: u32 = 128 << 10;
/// How many requests the kernel may send at the same time.
const REQUESTS: u16 = 256;
/// The length of the header of a request: length, operation, number and the caller's ids.
const HEADER: usize = 40;

const GETATTR: u32 = 3;
const OPEN: u32 = 14;
const READ: u32 = 15;
const WRITE: u32 = 16;
const RELEASE: u32 = 18;
const FLUSH: u32 = 25;
const INIT: u32 = 26;
const FORGET: u32 = 2;
const BATCH_FORGET: u32 = 42;
/// FUSE_ASYNC_READ, FUSE_BIG_WRITES and FUSE_ASYNC_DIO: the kernel may send several large requests at once.
const FLAGS: u32 = 1 | 1 << 5 | 1 << 15;

#[derive(Debug)]
pub struct Slow {
    kernel: File,
    data: Vec<u8>,
    delay: Duration,
    /// Answers that are not sent yet, each with the time at which it must be sent. The first one is due first.
    answers: VecDeque<(Instant, Vec<u8>)>,
}

impl Slow {
    /// Mounts the slow file over a regular file.
    ///
    /// # Errors
    /// The process is not root, or the kernel has no FUSE.
    pub fn mount(over: &Path, bytes: usize, delay: Duration) -> anyhow::Result<Self> {
        let mut options = OpenOptions::new();
        let kernel = options.read(true).write(true).custom_flags(OFlag::O_NONBLOCK.bits()).open("/dev/fuse");
        let kernel = kernel.context("/dev/fuse")?;
        let how = format!("fd={},rootmode=100644,user_id=0,group_id=0", kernel.as_raw_fd());
        mount(Some("slow"), over, Some("fuse"), MsFlags::MS_NOSUID | MsFlags::MS_NODEV, Some(how.as_str()))
            .with_context(|| over.display().to_string())?;
        Ok(Self { kernel, data: vec![0; bytes], delay, answers: VecDeque::new() })
    }

    /// Answers requests until the file is unmounted.
    ///
    /// # Errors
    /// Reading from or writing to `/dev/fuse` fails.
    pub fn serve(&mut self) -> io::Result<()> {
        let mut request = vec![0; HEADER + 64 + MAX_WRITE as usize];
        loop {
            match self.kernel.read(&mut request) {
                Ok(length) => self.handle(&request[..length])?,
                Err(error) if error.raw_os_error() == Some(Errno::ENODEV as i32) => return Ok(()),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.wait()?,
                // The kernel has cancelled a request before it was read.
                Err(error) if error.raw_os_error() == Some(Errno::ENOENT as i32) => {}
                Err(error) => return Err(error),
            }
            self.answer_due()?;
        }
    }

    /// Waits for a request, or for the time of the next answer.
    fn wait(&self) -> io::Result<()> {
        let next = self.answers.front().map(|(due, _)| due.saturating_duration_since(Instant::now()));
        let mut fds = [PollFd::new(self.kernel.as_fd(), PollFlags::POLLIN)];
        match ppoll(&mut fds, next.map(TimeSpec::from_duration), None) {
            Ok(_) | Err(Errno::EINTR) => Ok(()),
            Err(errno) => Err(errno.into()),
        }
    }

    fn answer_due(&mut self) -> io::Result<()> {
        while let Some((due, answer)) = self.answers.front() {
            if *due > Instant::now() {
                break;
            }
            self.kernel.write_all(answer)?;
            self.answers.pop_front();
        }
        Ok(())
    }

    fn handle(&mut self, request: &[u8]) -> io::Result<()> {
        let operation = number32(request, 4);
        let number = &request[8..16];
        let mut answer = Reply::new(number);
        let body = &request[HEADER..];
        match operation {
            INIT => {
                // Our answer has the version 7.31, the read-ahead that the kernel has proposed, our limits, and 1 ns as
                // the precision of times.
                answer.numbers(&[7, 31, number32(body, 8), FLAGS]);
                answer.0.extend([REQUESTS.to_ne_bytes(), REQUESTS.to_ne_bytes()].concat());
                answer.numbers(&[MAX_WRITE, 1]);
                answer.0.resize(16 + 64, 0);
            }
            GETATTR => {
                // The kernel may keep these attributes for an hour: inode 1, the size, no times, a regular file.
                let size = self.data.len() as u64;
                let blocks = self.data.len() as u64 / 512;
                answer.longs(&[3600, 0, 1, size, blocks, 0, 0, 0]);
                answer.numbers(&[0, 0, 0, 0o100_644, 1, 0, 0, 0, 4096, 0]);
            }
            OPEN => answer.longs(&[0, 0]),
            READ | WRITE => {
                let offset = number64(body, 8);
                let length = number32(body, 16) as usize;
                let start = usize::try_from(offset).unwrap_or(usize::MAX).min(self.data.len());
                let part = start..start.saturating_add(length).min(self.data.len());
                if operation == READ {
                    answer.0.extend_from_slice(&self.data[part]);
                } else {
                    let length = part.len();
                    self.data[part].copy_from_slice(&body[40..40 + length]);
                    answer.numbers(&[u32::try_from(length).unwrap_or(0), 0]);
                }
                self.answers.push_back((Instant::now() + self.delay, answer.whole()));
                return Ok(());
            }
            RELEASE | FLUSH => {}
            // The kernel expects no answer to these requests.
            FORGET | BATCH_FORGET => return Ok(()),
            // Refuse all other requests. After ENOSYS for fsync, the kernel stops sending it and reports success.
            _ => answer.refuse(Errno::ENOSYS),
        }
        self.kernel.write_all(&answer.whole())
    }
}

/// An answer to a request of the kernel: its length, an error code and the request's number, then the result.
struct Reply(Vec<u8>);

impl Reply {
    fn new(number: &[u8]) -> Self {
        Self([&[0; 8], number].concat())
    }

    fn numbers(&mut self, numbers: &[u32]) {
        self.0.extend(numbers.iter().flat_map(|number| number.to_ne_bytes()));
    }

    fn longs(&mut self, numbers: &[u64]) {
        self.0.extend(numbers.iter().flat_map(|number| number.to_ne_bytes()));
    }

    fn refuse(&mut self, errno: Errno) {
        self.0[4..8].copy_from_slice(&(-(errno as i32)).to_ne_bytes());
    }

    fn whole(mut self) -> Vec<u8> {
        let length = u32::try_from(self.0.len()).unwrap_or(0);
        self.0[..4].copy_from_slice(&length.to_ne_bytes());
        self.0
    }
}

fn number32(bytes: &[u8], at: usize) -> u32 {
    u32::from_ne_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}

fn number64(bytes: &[u8], at: usize) -> u64 {
    u64::from_ne_bytes(std::array::from_fn(|index| bytes[at + index]))
}
