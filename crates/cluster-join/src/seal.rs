//! Runs the hook, the program that seals this host. A sealed host has blocked its own network traffic, so its watchdog
//! need not reset it when it has lost the cluster. `cluster-engine/src/engine/lease/seal.rs` decides when to run it.
//!
//! The hook reads its input, the facts, from a file beside the control socket. That file is empty only while the host
//! is certainly not sealed, so it also tells the next run of the daemon. The daemon locks the file, and the hook's
//! processes inherit that lock. So a new daemon waits for a hook that a killed daemon has left running.

use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::Instant;

use anyhow::{Context, bail};
use cluster_engine::engine::{SealCall, Verb};
use nines_proto::ctl::one_line;
use nines_sys::child::Running;
use nix::fcntl::{Flock, FlockArg};

use crate::net::Waker;

/// The most bytes of the hook's error message that are kept.
const MAX_REASON: usize = 300;

/// Runs the hook in a thread, and receives its result.
#[derive(Debug)]
pub struct Hook {
    program: PathBuf,
    /// The file that is the hook's standard input.
    facts: PathBuf,
    /// The two ends of the channel for results. An error is a message that the admin reads.
    ends: Sender<Result<(), String>>,
    arrivals: Receiver<Result<(), String>>,
    waker: Arc<Waker>,
}

impl Hook {
    /// A call wakes the main loop through `waker` when it ends.
    #[must_use]
    pub fn new(program: PathBuf, socket: &Path, waker: Arc<Waker>) -> Self {
        let (ends, arrivals) = channel();
        Self { program, facts: socket.with_extension("sealed"), ends, arrivals, waker }
    }

    /// Whether a run of the daemon in this boot has begun to seal the host, and has not unsealed it.
    #[must_use]
    pub fn may_have_sealed(&self) -> bool {
        is_filled(&self.facts)
    }

    pub fn start(&self, call: SealCall) {
        // `prepare` seals nothing. So it gets another file, and the file that marks the host as sealed stays empty.
        let facts = if call.verb == Verb::Prepare { self.facts.with_extension("facts") } else { self.facts.clone() };
        let program = self.program.clone();
        let ends = self.ends.clone();
        let waker = Arc::clone(&self.waker);
        let work = move || {
            let result = run(&program, &facts, &call).map_err(|error| format!("{}: {error:#}", program.display()));
            // The send fails only if the daemon is exiting.
            let _ = ends.send(result);
            waker.wake();
        };
        if let Err(error) = thread::Builder::new().name("seal".into()).spawn(work) {
            let _ = self.ends.send(Err(format!("cannot start a thread: {error}")));
            self.waker.wake();
        }
    }

    /// The result of the call, once it has ended.
    pub fn ended(&self) -> Option<Result<(), String>> {
        self.arrivals.try_recv().ok()
    }
}

fn is_filled(facts: &Path) -> bool {
    fs::metadata(facts).is_ok_and(|file| file.len() > 0)
}

fn run(program: &Path, facts: &Path, call: &SealCall) -> anyhow::Result<()> {
    let verb = match call.verb {
        Verb::Unseal if !is_filled(facts) => return Ok(()),
        Verb::Unseal => "unseal",
        Verb::Prepare => "prepare",
        Verb::Check => "check",
        Verb::Seal if fs::metadata(program).is_ok_and(|file| file.permissions().mode() & 0o111 != 0) => "seal",
        Verb::Seal => bail!("there is no such program"),
    };

    let name = || facts.display().to_string();
    let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(facts).with_context(name)?;
    let file = Flock::lock(file, FlockArg::LockExclusive).map_err(|(_, error)| error).with_context(name)?;
    // The new text overwrites the old one, so that the file is never empty in between.
    let text = call.facts.join("\n") + "\n";
    file.write_all_at(text.as_bytes(), 0).with_context(name)?;
    file.set_len(text.len() as u64).with_context(name)?;
    let mut command = Command::new(program);
    command.arg(verb).stdin(File::try_clone(&file)?).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut running = Running::start(&mut command, Vec::new(), 0)?;
    match running.wait(Instant::now() + SealCall::TIMEOUT)? {
        Some(status) if status.success() => {}
        Some(status) if running.last_line().is_empty() => bail!("{status}"),
        Some(_) => bail!("{}", one_line(&running.last_line(), MAX_REASON)),
        None => bail!("killed after {} s", SealCall::TIMEOUT.as_secs()),
    }
    if call.verb == Verb::Unseal { file.set_len(0).with_context(name) } else { Ok(()) }
}
