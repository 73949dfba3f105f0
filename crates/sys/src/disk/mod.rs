//! The disk **engine** of aoe-vblade: asynchronous disk I/O into and out of the buffers of network frames ([`Frames`]).
//! The caller starts jobs and collects the results. It gives each job a **token**, a number that comes back with the
//! result.
//!
//! The engine uses one io_uring, or a pool of threads if the kernel refuses io_uring. A job owns its frames while it is
//! in flight. Jobs are never cancelled: dropping the engine waits until all jobs have completed.

use std::fmt;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};

use crate::frames::Frames;

mod job;
mod now;
mod pool;
mod ring;

pub use job::{Job, PARTS, Part};
pub use now::{read_now, write_now};

use job::Vectors;
use pool::Pool;
use ring::Ring;

/// The result of a job.
#[derive(Debug)]
pub struct Done {
    /// The token that the caller gave the job.
    pub token: u32,
    /// The bytes transferred, which may be fewer than asked for.
    pub result: io::Result<usize>,
}

/// The mechanism that an engine uses for its I/O.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// One io_uring.
    Ring,
    /// A pool of threads that make blocking system calls.
    Threads,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ring => "io_uring",
            Self::Threads => "threads",
        })
    }
}

/// A job, converted to the arguments of its system call.
#[derive(Debug, Clone, Copy)]
struct Submission {
    file: RawFd,
    token: u32,
    call: Call,
}

#[derive(Debug, Clone, Copy)]
enum Call {
    Read { vectors: Vectors, offset: u64 },
    Write { vectors: Vectors, offset: u64, durable: bool },
    Sync { data: bool },
    Discard { offset: u64, length: u64 },
}

/// The frames that a job owns while it is under way.
#[derive(Debug, Clone, Copy)]
struct LentFrames {
    frames: [u16; PARTS],
    count: usize,
}

#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "there is one a process")]
enum Backend {
    Ring(Ring),
    Pool(Pool),
}

/// The engine and the frames it works on.
#[derive(Debug)]
pub struct Engine {
    // This field must come before `frames`, so that it is dropped first: the kernel may still write to the frames.
    backend: Backend,
    frames: Frames,
    /// The frames of each job, by its token.
    under_way: Box<[Option<LentFrames>]>,
    in_flight: usize,
}

impl Engine {
    /// Creates an engine whose jobs have tokens from 0 to `tokens - 1`. Jobs in flight must have different tokens.
    ///
    /// # Errors
    /// io_uring is refused (by the kernel, a sysctl or a sandbox), or no threads can be started.
    pub fn new(kind: Kind, frames: Frames, tokens: usize) -> io::Result<Self> {
        let backend = match kind {
            Kind::Ring => Backend::Ring(Ring::new(&frames, tokens)?),
            Kind::Threads => Backend::Pool(Pool::new(tokens)?),
        };
        Ok(Self { backend, frames, under_way: vec![None; tokens].into(), in_flight: 0 })
    }

    /// Whether this engine uses io_uring or threads.
    #[must_use]
    pub fn kind(&self) -> Kind {
        match self.backend {
            Backend::Ring(_) => Kind::Ring,
            Backend::Pool(_) => Kind::Threads,
        }
    }

    /// Starts the threads, if the engine uses threads, and waits until they run. They get the privileges that the
    /// caller has now. Without this call, the first job starts them.
    ///
    /// # Errors
    /// No threads can be started.
    pub fn launch(&mut self) -> io::Result<()> {
        match &mut self.backend {
            Backend::Ring(_) => Ok(()),
            Backend::Pool(pool) => pool.launch(),
        }
    }

    /// Replaces the frame buffers. Unlike creating a new engine, this also works inside the sandbox.
    ///
    /// # Panics
    /// A job is under way.
    pub fn renew(&mut self, frames: Frames) {
        assert_eq!(self.in_flight, 0, "jobs are under way");
        if let Backend::Ring(ring) = &mut self.backend {
            ring.register(&frames);
        }
        self.frames = frames;
    }

    /// The frame buffers. A frame that belongs to a job in flight must not be accessed.
    #[must_use]
    pub fn frames(&self) -> &Frames {
        &self.frames
    }

    /// The frame buffers, for writing. A frame that belongs to a job in flight must not be accessed.
    pub fn frames_mut(&mut self) -> &mut Frames {
        &mut self.frames
    }

    /// The number of jobs under way.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// Starts a job. [`finished`](Self::finished) returns its result with the token.
    ///
    /// # Errors
    /// The kernel refuses the submission to io_uring, or refuses to start threads. The job is not started.
    ///
    /// # Panics
    /// A job with this token is under way, the token is too large, another job owns one of the frames, or there
    /// are too many parts.
    pub fn start(&mut self, file: BorrowedFd<'_>, job: &Job<'_>, token: u32) -> io::Result<()> {
        assert!(self.under_way[token as usize].is_none(), "token {token} is under way");
        let call = match job {
            Job::Read { parts, offset } => Call::Read { vectors: Vectors::of(&self.frames, parts), offset: *offset },
            Job::Write { parts, offset, durable } => {
                Call::Write { vectors: Vectors::of(&self.frames, parts), offset: *offset, durable: *durable }
            }
            Job::Sync { data } => Call::Sync { data: *data },
            Job::Discard { offset, length } => Call::Discard { offset: *offset, length: *length },
        };
        let submission = Submission { file: file.as_raw_fd(), token, call };
        match &mut self.backend {
            Backend::Ring(ring) => ring.start(&submission)?,
            Backend::Pool(pool) => pool.start(submission)?,
        }

        let mut lent = LentFrames { frames: [0; PARTS], count: job.parts().len() };
        for (part, number) in job.parts().iter().zip(&mut lent.frames) {
            self.frames.lend(part.frame);
            // 16 bits are enough: no engine has more frames than an io_uring has entries.
            *number = u16::try_from(part.frame).expect("a frame's number");
        }
        self.under_way[token as usize] = Some(lent);
        self.in_flight += 1;
        Ok(())
    }

    /// Submits the started jobs to the kernel, all of them with one system call. Jobs for which the kernel has no
    /// room are submitted the next time.
    ///
    /// # Errors
    /// The kernel refuses the submission to io_uring, which should not happen.
    pub fn submit(&mut self) -> io::Result<()> {
        match &mut self.backend {
            Backend::Ring(ring) => ring.submit(),
            Backend::Pool(_) => Ok(()),
        }
    }

    /// Adds the results of finished jobs to `done`, without waiting. The caller can use their frames again.
    pub fn finished(&mut self, done: &mut Vec<Done>) {
        let before = done.len();
        match &mut self.backend {
            Backend::Ring(ring) => ring.finished(done),
            Backend::Pool(pool) => pool.finished(done),
        }
        for Done { token, .. } in &done[before..] {
            if let Some(LentFrames { frames, count }) = self.under_way[*token as usize].take() {
                for frame in &frames[..count] {
                    self.frames.take_back((*frame).into());
                }
            }
            self.in_flight -= 1;
        }
    }

    /// Waits until a job is finished.
    ///
    /// # Errors
    /// The kernel refuses to wait, which should not happen.
    pub fn wait(&mut self) -> io::Result<()> {
        match &mut self.backend {
            Backend::Ring(ring) => ring.wait(),
            Backend::Pool(pool) => pool.wait(),
        }
    }
}

impl AsFd for Engine {
    /// The descriptor is readable when a job has completed.
    fn as_fd(&self) -> BorrowedFd<'_> {
        match &self.backend {
            Backend::Ring(ring) => ring.as_fd(),
            Backend::Pool(pool) => pool.as_fd(),
        }
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        let mut done = Vec::new();
        while self.in_flight > 0 {
            done.clear();
            // The kernel may still write to the frames, so they must not be freed before it is done. If waiting
            // fails, the process must end instead.
            let waited = self.submit().and_then(|()| self.wait());
            if waited.is_err() {
                std::process::abort();
            }
            self.finished(&mut done);
        }
    }
}

/// Converts an offset to the signed type that the system calls take.
fn signed(offset: u64) -> io::Result<i64> {
    i64::try_from(offset).map_err(|_| io::ErrorKind::InvalidInput.into())
}

#[cfg(test)]
mod tests;
