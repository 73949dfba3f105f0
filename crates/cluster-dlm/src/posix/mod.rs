//! Serves the fcntl(2) locks of GFS2, in a thread. The kernel does not handle these locks itself: it passes each call
//! to this daemon through a device, and waits for the answer. `files.rs` keeps the locks in the cluster's key-value
//! store.

mod files;
mod request;

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use anyhow::Context;
use nines_cli::log;
use nines_proto::records::keys;
use nines_sys::poll::poll_until;
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags};
use zerocopy::{FromBytes, IntoBytes};

use crate::cluster::Watch;
use files::Files;
use request::{CANCEL, Request};

const DEVICE: &str = "/dev/dlm_plock";
/// The file with the unanswered requests. The kernel delivers each only once, so a restarted daemon reads them here.
const PENDING: &str = "/run/cluster-dlm/requests";
/// The retry interval while cluster-join does not answer or has no quorum.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Starts the thread. It ends with the process.
pub fn serve(socket: Option<PathBuf>) -> anyhow::Result<()> {
    let device = File::options().read(true).write(true).open(DEVICE).context(DEVICE)?;
    let stored = fs::read(PENDING).unwrap_or_default();
    let pending = stored.chunks(size_of::<Request>()).filter_map(|bytes| Request::read_from_bytes(bytes).ok());
    let mut server = Server { device, pending: pending.collect(), tried: 0 };
    let run = move || {
        let mut trouble = String::new();
        loop {
            // `follow` returns only after an error.
            let Err(error) = server.follow(socket.as_deref());
            let text = format!("{error:#}");
            if !server.pending.is_empty() && text != trouble {
                log(format_args!("requests for POSIX locks cannot be served now, and wait: {text}"));
                trouble = text;
            }
            thread::sleep(RETRY_DELAY);
        }
    };
    thread::Builder::new().name("posix".into()).spawn(run).context("cannot start the thread for POSIX locks")?;
    Ok(())
}

struct Server {
    device: File,
    /// The unanswered requests, in order of arrival.
    pending: Vec<Request>,
    /// How many pending requests have been tried since the last change of a key. These requests wait for a lock.
    tried: usize,
}

impl Server {
    /// Connects to cluster-join, and serves requests until an error happens.
    fn follow(&mut self, socket: Option<&Path>) -> anyhow::Result<std::convert::Infallible> {
        let mut files = Files::connect(socket)?;
        let mut watch = Watch::connect(socket)?;
        // The keys that have changed, as `Watch::take` returns them. An empty list means that any key may have changed.
        let mut changed = Some(Vec::<String>::new());
        loop {
            if let Some(changed) = changed {
                watch.ask(keys::DLM, files.revision()?)?;
                if changed.is_empty() || changed.iter().any(|key| key.starts_with(keys::DLM_SPACES)) {
                    files.sweep()?;
                }
                self.tried = 0;
            }
            self.answer_pending(&mut files)?;
            poll_until(&mut [self.device.as_fd(), watch.as_fd()].map(|fd| PollFd::new(fd, PollFlags::POLLIN)), None)?;
            self.read()?;
            changed = watch.take()?;
        }
    }

    /// Reads one request, if there is one. Reading the device never blocks.
    fn read(&mut self) -> anyhow::Result<()> {
        let mut request = Request::default();
        match self.device.read_exact(request.as_mut_bytes()) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
            other => other.context(DEVICE)?,
        }
        let ended: Vec<_> = self.pending.extract_if(.., |waiting| request.ends(waiting)).collect();
        if !ended.is_empty() {
            self.tried = 0;
        }
        if request.operation == CANCEL {
            self.answer(if ended.is_empty() { request.failed(Errno::ENOENT) } else { request.done() });
        } else {
            // Answer the interrupted requests, because another thread of the process may still wait for one of them.
            for waiting in ended {
                self.answer(waiting.failed(Errno::EINTR));
            }
            self.pending.push(request);
        }
        self.store()
    }

    fn answer_pending(&mut self, files: &mut Files) -> anyhow::Result<()> {
        while let Some(&request) = self.pending.get(self.tried) {
            let Some(answer) = files.serve(request)? else {
                self.tried += 1;
                continue;
            };
            if !request.is_close() {
                self.answer(answer);
            }
            self.pending.remove(self.tried);
            self.store()?;
        }
        Ok(())
    }

    fn answer(&mut self, answer: Request) {
        if let Err(error) = self.device.write_all(answer.as_bytes()) {
            log(format_args!("{DEVICE}: {error}"));
        }
    }

    fn store(&self) -> anyhow::Result<()> {
        nines_sys::file::replace(Path::new(PENDING), 0o600, |file| file.write_all(self.pending.as_bytes()))
            .context(PENDING)
    }
}
