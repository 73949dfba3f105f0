//! The disk engine's fallback for kernels that refuse io_uring: a pool of threads. Each thread makes one blocking
//! system call at a time, and an eventfd tells the caller of the results.

use std::collections::VecDeque;
use std::fmt;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, RawFd};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::eventfd::{EfdFlags, EventFd};

use super::{Call, Done, Submission, signed};

/// The limit on threads. One disk may use about three quarters of them: 32, the usual queue depth of a disk.
const MAX_THREADS: usize = 43;

/// A job in the queue of the thread pool.
struct Work(Submission);

// SAFETY: the memory that a call uses belongs to frames that the engine keeps lent until the thread
// has answered, so no other thread touches it in the meantime.
unsafe impl Send for Work {}

/// The jobs and results that the threads and the caller exchange.
#[derive(Default)]
struct Queue {
    waiting: VecDeque<Work>,
    done: Vec<Done>,
    /// The file of each thread that has a job.
    busy: Vec<RawFd>,
    /// The number of threads that have started.
    running: usize,
    /// The threads are to exit once no job is left.
    ending: bool,
}

struct Shared {
    queue: Mutex<Queue>,
    /// Signalled when there is a new job, or when the threads should exit.
    work: Condvar,
    /// Signalled when a thread has started.
    started: Condvar,
    /// Readable while there are results that nobody has collected.
    finished: EventFd,
}

impl Queue {
    /// Takes the next job. The last quarter of the threads is reserved for files that no thread works on, so that a
    /// hung disk cannot block all threads.
    fn next(&mut self) -> Option<Submission> {
        let only_reserve_is_free = self.busy.len() >= self.running - self.running / 4;
        let may_start = |Work(order): &Work| !only_reserve_is_free || !self.busy.contains(&order.file);
        let at = self.waiting.iter().position(may_start)?;
        let Work(order) = self.waiting.remove(at)?;
        self.busy.push(order.file);
        Some(order)
    }
}

impl Shared {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        // Even a thread that panics while it holds the lock leaves the queue consistent.
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) struct Pool {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
    /// How many threads to start.
    count: usize,
}

impl fmt::Debug for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pool").field("threads", &self.threads.len()).finish_non_exhaustive()
    }
}

impl Pool {
    pub fn new(tokens: usize) -> io::Result<Self> {
        let finished = EventFd::from_flags(EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK)?;
        let queue = Queue {
            waiting: VecDeque::with_capacity(tokens),
            done: Vec::with_capacity(tokens),
            busy: Vec::with_capacity(MAX_THREADS),
            running: 0,
            ending: false,
        };
        let work = Condvar::new();
        let started = Condvar::new();
        let shared = Arc::new(Shared { queue: Mutex::new(queue), work, started, finished });
        Ok(Self { shared, threads: Vec::new(), count: tokens.min(MAX_THREADS) })
    }

    pub fn launch(&mut self) -> io::Result<()> {
        while self.threads.len() < self.count {
            let shared = Arc::clone(&self.shared);
            let name = format!("disk-{}", self.threads.len());
            self.threads.push(thread::Builder::new().name(name).spawn(move || work(&shared))?);
        }
        // Wait until all threads run: a starting thread makes system calls that the sandbox may forbid later.
        let mut queue = self.shared.queue();
        while queue.running < self.threads.len() {
            queue = self.shared.started.wait(queue).unwrap_or_else(PoisonError::into_inner);
        }
        Ok(())
    }

    pub fn start(&mut self, order: Submission) -> io::Result<()> {
        if self.threads.is_empty() {
            self.launch()?;
        }
        self.shared.queue().waiting.push_back(Work(order));
        self.shared.work.notify_one();
        Ok(())
    }

    pub fn finished(&mut self, done: &mut Vec<Done>) {
        // Clear the eventfd before collecting the results: a job that ends in between makes it readable again.
        let _ = self.shared.finished.read();
        done.append(&mut self.shared.queue().done);
    }

    pub fn wait(&mut self) -> io::Result<()> {
        match poll(&mut [PollFd::new(self.shared.finished.as_fd(), PollFlags::POLLIN)], PollTimeout::NONE) {
            Ok(_) | Err(nix::errno::Errno::EINTR) => Ok(()),
            Err(errno) => Err(errno.into()),
        }
    }

    pub fn as_fd(&self) -> BorrowedFd<'_> {
        self.shared.finished.as_fd()
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        self.shared.queue().ending = true;
        self.shared.work.notify_all();
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

fn work(shared: &Shared) {
    let mut queue = shared.queue();
    queue.running += 1;
    shared.started.notify_one();
    loop {
        let Some(order) = queue.next() else {
            if queue.ending {
                return;
            }
            queue = shared.work.wait(queue).unwrap_or_else(PoisonError::into_inner);
            continue;
        };
        drop(queue);
        let result = carry_out(order);

        queue = shared.queue();
        if let Some(at) = queue.busy.iter().position(|file| *file == order.file) {
            queue.busy.swap_remove(at);
        }
        queue.done.push(Done { token: order.token, result });
        // The write cannot fail: the eventfd's counter has 64 bits and never overflows.
        let _ = shared.finished.write(1);
    }
}

fn carry_out(Submission { file, call, .. }: Submission) -> io::Result<usize> {
    loop {
        let result = match call {
            Call::Read { vectors, offset } => {
                let offset = signed(offset)?;
                // SAFETY: the vectors describe parts of frames that are lent to this thread.
                unsafe { libc::preadv(file, vectors.list.as_ptr(), vectors.count(), offset) }
            }
            Call::Write { vectors, offset, durable } => {
                let offset = signed(offset)?;
                let flags = if durable { libc::RWF_DSYNC } else { 0 };
                // SAFETY: as above; the kernel only reads them.
                unsafe { libc::pwritev2(file, vectors.list.as_ptr(), vectors.count(), offset, flags) }
            }
            Call::Sync { data } => code(sync(file, data)),
            Call::Discard { offset, length } => code(punch(file, signed(offset)?, signed(length)?)),
        };
        match usize::try_from(result) {
            Ok(bytes) => return Ok(bytes),
            Err(_) => {
                let error = io::Error::last_os_error();
                if error.kind() != io::ErrorKind::Interrupted {
                    return Err(error);
                }
            }
        }
    }
}

fn sync(file: RawFd, data: bool) -> libc::c_int {
    let call = if data { libc::fdatasync } else { libc::fsync };
    // SAFETY: neither fdatasync(2) nor fsync(2) touches memory of ours.
    unsafe { call(file) }
}

fn punch(file: RawFd, offset: i64, length: i64) -> libc::c_int {
    let mode = libc::FALLOC_FL_PUNCH_HOLE | libc::FALLOC_FL_KEEP_SIZE;
    // SAFETY: fallocate(2) touches no memory.
    unsafe { libc::fallocate(file, mode, offset, length) }
}

fn code(code: libc::c_int) -> isize {
    code as isize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_whose_calls_hang_leaves_threads_to_the_others() {
        let order = |file, token| Work(Submission { file, token, call: Call::Sync { data: true } });
        let mut queue = Queue { running: 8, ..Queue::default() };
        queue.waiting.extend((0..9).map(|token| order(1, token)));
        assert_eq!((0..9).filter_map(|_| queue.next()).count(), 6);
        queue.waiting.push_back(order(2, 9));
        assert_eq!(queue.next().map(|order| order.token), Some(9));
        queue.busy.clear();
        assert_eq!(queue.next().map(|order| order.token), Some(6), "in the order of their start");
    }
}
