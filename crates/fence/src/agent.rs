//! Finds fence agents by name, and calls one with a deadline. An agent is the program that controls a fence device,
//! such as `fence_ipmilan`.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};
use std::{env, fs, io};

use nines_sys::child::Running;

use crate::metadata::{MAX_OUTPUT, Metadata};

/// The directories with agents, unless `$FENCE_PATH` names others.
const DIRECTORIES: &str = "/usr/sbin:/usr/bin";

/// The agents of this host.
#[derive(Debug, Clone)]
pub struct Agents {
    directories: Vec<PathBuf>,
    /// The metadata of agents that were asked before.
    cache: Arc<Mutex<Cache>>,
}

/// The metadata of agents, by the path of the program.
type Cache = BTreeMap<PathBuf, Cached>;

#[derive(Debug)]
pub(crate) struct Cached {
    /// The program's modification time when it was asked, if that could be read.
    pub modified: Option<SystemTime>,
    pub metadata: Arc<Metadata>,
}

/// The result of a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reply {
    /// The agent's exit status; `None` if a signal ended it.
    pub code: Option<i32>,
    /// The first [`MAX_OUTPUT`] bytes of the standard output.
    pub output: Vec<u8>,
    /// The agent's output was longer than `output`, and was cut off.
    pub cut: bool,
    /// How the agent ended, for people: `fence_x exited 1: Unable to connect`.
    pub ending: String,
}

/// Why the call of an agent has no result. What the agent did until then is unknown.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    #[error("{agent} is not in {directories}: is the package with it installed?")]
    Missing { agent: String, directories: String },
    #[error("{agent}: cannot be started: {source}")]
    Start { agent: String, source: io::Error },
    #[error("{agent}: option `{name}' has characters that cannot be passed to a fence agent")]
    Option { agent: String, name: String },
    #[error("{agent} has not ended within {} s and was killed{}", deadline.as_secs_f32(), after(last))]
    Late { agent: String, deadline: Duration, last: String },
    #[error("{agent}: {source}")]
    Watch { agent: String, source: io::Error },
}

/// The end of the message about a killed agent, with the last line that it has printed.
fn after(last: &str) -> String {
    if last.is_empty() { String::new() } else { format!("; its last line was: {last}") }
}

impl Agents {
    /// The agents in the directories of `$FENCE_PATH`, or in /usr/sbin and /usr/bin.
    #[must_use]
    pub fn from_env() -> Self {
        let path = env::var_os("FENCE_PATH").filter(|path| !path.is_empty()).unwrap_or_else(|| DIRECTORIES.into());
        // Relative directories are ignored, because they would depend on the daemon's working directory.
        Self::within(env::split_paths(&path).filter(|directory| directory.is_absolute()))
    }

    /// The agents in these directories.
    #[must_use]
    pub fn within(directories: impl IntoIterator<Item = PathBuf>) -> Self {
        Self { directories: directories.into_iter().collect(), cache: Arc::default() }
    }

    pub(crate) fn cache(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The path of an agent's program, from the first directory that has it.
    ///
    /// # Errors
    /// There is no such agent ([`CallError::Missing`]).
    pub fn find(&self, agent: &str) -> Result<PathBuf, CallError> {
        let is_plain_name = !agent.is_empty() && !agent.contains('/') && ![".", ".."].contains(&agent);
        let is_executable = |path: &PathBuf| {
            fs::metadata(path).is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
        };
        let mut paths = self.directories.iter().map(|directory| directory.join(agent));
        paths.find(|path| is_plain_name && is_executable(path)).ok_or_else(|| {
            let shown: Vec<_> = self.directories.iter().map(|directory| directory.display().to_string()).collect();
            CallError::Missing { agent: agent.into(), directories: shown.join(", ") }
        })
    }

    /// Calls an agent with `options` as `name=value` lines on its standard input, and waits up to
    /// `deadline` for its end. Processes that it leaves in its process group are killed.
    ///
    /// # Errors
    /// The agent could not be started, or had to be killed.
    pub fn call(
        &self,
        agent: &str,
        arguments: &[&str],
        options: &[(String, String)],
        deadline: Duration,
    ) -> Result<Reply, CallError> {
        let path = self.find(agent)?;
        let mut input = String::new();
        for (name, value) in options {
            if name.is_empty() || name.contains('=') || format!("{name}{value}").chars().any(char::is_control) {
                return Err(CallError::Option { agent: agent.into(), name: name.escape_default().to_string() });
            }
            input.push_str(&format!("{name}={value}\n"));
        }

        let until = Instant::now() + deadline;
        let start = |source| CallError::Start { agent: agent.into(), source };
        let mut command = command(&path, arguments);
        let mut running = Running::start(&mut command, input.into_bytes(), MAX_OUTPUT).map_err(start)?;
        let ended = running.wait(until).map_err(|source| CallError::Watch { agent: agent.into(), source })?;
        let last = running.last_line();
        match ended {
            None => Err(CallError::Late { agent: agent.into(), deadline, last }),
            Some(status) => {
                let code = status.code();
                let ending = ending(agent, status, &last);
                let (output, cut) = running.into_output();
                Ok(Reply { code, output, cut, ending })
            }
        }
    }
}

/// The command that starts the agent, with a minimal environment.
fn command(path: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(path);
    command.args(arguments).current_dir("/").env_clear().env("LC_ALL", "C");
    command.env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
    command.env("HOME", env::var_os("HOME").unwrap_or_else(|| "/".into()));
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

fn ending(agent: &str, status: ExitStatus, last: &str) -> String {
    let how = match (status.code(), status.signal()) {
        (Some(code), _) => format!("exited {code}"),
        (None, Some(signal)) => format!("was ended by signal {signal}"),
        (None, None) => "ended in an unknown way".into(),
    };
    if last.is_empty() { format!("{agent} {how}") } else { format!("{agent} {how}: {last}") }
}
