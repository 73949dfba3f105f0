//! Clients that produce a history. Each client is a thread with one connection at a time to one daemon. It makes
//! random calls, and records them with their answers.

use std::fs;
use std::io::Write;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use clap::Args;
use nines_cli::Exit;
use nines_proto::ctl::{Client, ClientError, KeyOwner, Mode, Request, Value};
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SigSet, Signal};

use crate::record::{Answered, Asked, Recorder};

#[derive(Debug, Args)]
pub struct Options {
    /// Folder for the records; it is created if necessary, and must not contain records
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Clients for each socket
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u16).range(1..=200))]
    clients: u16,
    /// Number of locks, and of keys
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=1000))]
    resources: u16,
    /// Also use keys, in a quarter of the rounds
    #[arg(long)]
    keys: bool,
    /// Stop after this many operations
    #[arg(long, value_name = "COUNT")]
    operations: Option<u64>,
    /// Longest time a lock is held, in milliseconds
    #[arg(long, default_value_t = 3, value_name = "MS")]
    hold: u16,
    /// Seed of the random numbers
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The daemons' sockets
    #[arg(required = true)]
    sockets: Vec<PathBuf>,
}

/// How long a client waits for an answer. After that it closes its connection.
const TIMEOUT: Duration = Duration::from_secs(4);
/// The pause between two attempts to connect.
const RETRY: Duration = Duration::from_millis(20);

/// Runs until SIGTERM or SIGINT, or until there are enough operations.
///
/// # Errors
/// A record cannot be written, or the answer of a daemon does not fit its call.
pub fn run(options: &Options) -> anyhow::Result<Exit> {
    fs::create_dir_all(&options.out).with_context(|| options.out.display().to_string())?;
    let mut ends = SigSet::empty();
    ends.add(Signal::SIGTERM);
    ends.add(Signal::SIGINT);
    // Block the signals before the first thread starts, because threads inherit the signal mask.
    ends.thread_block().context("block signals")?;
    let shared = Shared { enough: AtomicBool::new(false), operations: AtomicU64::new(0) };
    let shared = &shared;
    std::thread::scope(|scope| {
        let mut clients = Vec::new();
        for (host, socket) in options.sockets.iter().enumerate() {
            for number in 0..options.clients {
                let path = options.out.join(format!("n{}c{}.history", host + 1, number + 1));
                let seed = options.seed ^ ((host as u64 + 1) << 40) ^ (u64::from(number + 1) << 20);
                let mut driver = Driver {
                    options,
                    shared,
                    socket,
                    name: format!("{}.{}", host + 1, number + 1),
                    recorder: Recorder::new(&path)?,
                    random: seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1,
                    written: 0,
                };
                clients.push(scope.spawn(move || {
                    let ended = driver.run();
                    shared.enough.store(true, Ordering::Relaxed);
                    ended
                }));
            }
        }
        let mut first = wait_until_enough(&ends, shared);
        for client in clients {
            let ended = client.join().unwrap_or_else(|_| bail!("a client panicked"));
            first = first.and(ended);
        }
        first
    })?;
    writeln!(nines_cli::stdout(), "{} operations", shared.operations.load(Ordering::Relaxed))?;
    Ok(Exit::Ok)
}

/// Waits for a signal, or until the clients have ended.
fn wait_until_enough(ends: &SigSet, shared: &Shared) -> anyhow::Result<()> {
    let signals = nix::sys::signalfd::SignalFd::new(ends).context("signalfd")?;
    while !shared.enough.load(Ordering::Relaxed) {
        let mut fds = [PollFd::new(signals.as_fd(), PollFlags::POLLIN)];
        match poll(&mut fds, PollTimeout::from(100u8)) {
            Ok(0) | Err(Errno::EINTR) => {}
            Ok(_) => shared.enough.store(true, Ordering::Relaxed),
            Err(error) => return Err(error).context("poll"),
        }
    }
    Ok(())
}

struct Shared {
    enough: AtomicBool,
    operations: AtomicU64,
}

struct Driver<'a> {
    options: &'a Options,
    shared: &'a Shared,
    socket: &'a Path,
    name: String,
    recorder: Recorder,
    random: u64,
    written: u64,
}

/// The result of a round after which the client has to close its connection.
struct Broken;

impl Driver<'_> {
    fn below(&mut self, bound: u64) -> u64 {
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        self.random % bound.max(1)
    }

    fn enough(&self) -> bool {
        self.shared.enough.load(Ordering::Relaxed)
    }

    fn run(&mut self) -> anyhow::Result<()> {
        while !self.enough() {
            let Ok(mut client) = Client::connect(Some(self.socket)) else {
                std::thread::sleep(RETRY);
                continue;
            };
            self.recorder.next_session();
            let mut rounds = 1 + self.below(200);
            while rounds > 0 && !self.enough() {
                rounds -= 1;
                let keys = self.options.keys && self.below(4) == 0;
                let result = if keys { self.use_key(&mut client)? } else { self.use_lock(&mut client)? };
                if result.is_err() {
                    break;
                }
            }
            // Record the close before the daemon can notice it and grant the locks to others.
            self.recorder.ask(Asked::Close)?;
            drop(client);
        }
        Ok(())
    }

    /// Makes a call and records it. Returns `None` if there is no answer in time.
    fn call(&mut self, client: &mut Client, asked: Asked, wait_ms: u64) -> anyhow::Result<Option<Answered>> {
        let request = request(asked.clone(), wait_ms)?;
        self.recorder.ask(asked)?;
        let done = self.shared.operations.fetch_add(1, Ordering::Relaxed);
        if self.options.operations.is_some_and(|limit| done + 1 >= limit) {
            self.shared.enough.store(true, Ordering::Relaxed);
        }
        let answered = match client.call(request, Some(TIMEOUT + Duration::from_millis(wait_ms))) {
            Ok(Value::Granted { generation, .. }) => Answered::Granted { generation },
            Ok(Value::Done {}) => Answered::Done,
            Ok(Value::Revision { revision }) => Answered::Wrote { revision },
            Ok(Value::Key { revision, entry }) => {
                Answered::Seen { revision, entry: entry.map(|entry| (entry.value, entry.revision)) }
            }
            Ok(other) => bail!("{}: unexpected answer {other:?}", self.socket.display()),
            Err(ClientError::Refused(failure)) => Answered::Refused(failure.kind),
            Err(_) => return Ok(None),
        };
        self.recorder.end(answered.clone())?;
        Ok(Some(answered))
    }

    /// Holds a lock for a random time. Returns false if the connection ended before that.
    fn hold_lock(&mut self, client: &Client) -> bool {
        let end = Instant::now() + Duration::from_micros(self.below(u64::from(self.options.hold) * 1000 + 1));
        loop {
            let left = end.saturating_duration_since(Instant::now());
            let mut fds = [PollFd::new(client.as_fd(), PollFlags::POLLIN)];
            match poll(&mut fds, PollTimeout::try_from(left).unwrap_or(PollTimeout::ZERO)) {
                Ok(0) if left < Duration::from_millis(1) => return true,
                Ok(0) | Err(Errno::EINTR) => {}
                Ok(_) | Err(_) => return false,
            }
        }
    }

    fn mode(&mut self) -> Mode {
        [Mode::Ex, Mode::Ex, Mode::Ex, Mode::Pr, Mode::Pr, Mode::Pw, Mode::Cw, Mode::Cr]
            [usize::try_from(self.below(8)).unwrap_or_default()]
    }

    /// One round with a lock: takes it, perhaps converts it, and releases it.
    fn use_lock(&mut self, client: &mut Client) -> anyhow::Result<Result<(), Broken>> {
        let resource = format!("r{}", self.below(u64::from(self.options.resources)));
        let mode = self.mode();
        let wait_ms = [0, 0, 5, 200][usize::try_from(self.below(4)).unwrap_or_default()];
        let asked = Asked::Lock { resource: resource.clone(), mode, wait: wait_ms > 0 };
        match self.call(client, asked, wait_ms)? {
            None => return Ok(Err(Broken)),
            Some(Answered::Granted { .. }) => {}
            Some(_) => return Ok(Ok(())),
        }
        if !self.hold_lock(client) {
            return Ok(Err(Broken));
        }
        if self.below(4) == 0 {
            let to = self.mode();
            if to != mode {
                let asked = Asked::Convert { resource: resource.clone(), mode: to, wait: true };
                if self.call(client, asked, 20)?.is_none() || !self.hold_lock(client) {
                    return Ok(Err(Broken));
                }
            }
        }
        // Some connections close while they hold a lock.
        if self.below(50) == 0 {
            return Ok(Err(Broken));
        }
        // After a refusal the client does not know whether it still has the lock. So it closes its connection.
        let answered = self.call(client, Asked::Unlock { resource }, 0)?;
        Ok(if answered == Some(Answered::Done) { Ok(()) } else { Err(Broken) })
    }

    /// One round with a key: reads it, then changes or deletes it, sometimes only if it has not changed.
    fn use_key(&mut self, client: &mut Client) -> anyhow::Result<Result<(), Broken>> {
        let key = format!("k{}", self.below(u64::from(self.options.resources)));
        let seen = match self.call(client, Asked::Get { key: key.clone() }, 0)? {
            None => return Ok(Err(Broken)),
            Some(Answered::Seen { entry, .. }) => entry.map_or(0, |(_, revision)| revision),
            Some(_) => return Ok(Ok(())),
        };
        let if_revision = (self.below(3) > 0).then_some(seen);
        let asked = if self.below(6) == 0 {
            Asked::Delete { key, if_revision }
        } else {
            self.written += 1;
            Asked::Put { key, value: format!("{}.{}", self.name, self.written), if_revision }
        };
        Ok(self.call(client, asked, 0)?.map(|_| ()).ok_or(Broken))
    }
}

/// Builds the request for the call `asked`. A lock or a conversion waits for `wait_ms` at most.
fn request(asked: Asked, wait_ms: u64) -> anyhow::Result<Request> {
    let wait_ms = Some(wait_ms);
    let sticky = false;
    let session = None;
    let note = String::new();
    Ok(match asked {
        Asked::Lock { resource, mode, .. } => Request::Lock { resource, mode, wait_ms, sticky, session, note },
        Asked::Convert { resource, mode, .. } => {
            Request::Convert { resource, mode, wait_ms, sticky, session, value: None }
        }
        Asked::Unlock { resource } => Request::Unlock { resource, sticky, session, value: None },
        Asked::Put { key, value, if_revision } => Request::Put { key, value, if_revision, owner: KeyOwner::Cluster },
        Asked::Delete { key, if_revision } => Request::Delete { key, if_revision },
        Asked::Get { key } => Request::Get { key, stale: false },
        Asked::Close => bail!("a close is no call"),
    })
}
