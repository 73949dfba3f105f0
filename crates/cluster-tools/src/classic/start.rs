//! Starts a daemon in the background, for a host whose init does not run it.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, bail};
use nines_sys::poll::Polling;

use super::POLL_INTERVAL;

const LOGS: &str = "/var/log/cluster";
/// How long init may take to start a daemon again.
const RESPAWN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a daemon may take to become ready.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// The most bytes of the daemon's log that are shown.
const MAX_LOG_SHOWN: u64 = 4096;

/// Starts `program`, unless it `runs` already or init is about to respawn it. Then waits until `is_ready` is true.
pub fn ensure(
    program: &str,
    arguments: &[&str],
    runs: impl Fn() -> bool,
    is_ready: impl Fn() -> bool,
) -> anyhow::Result<()> {
    let inittab = fs::read_to_string("/etc/inittab").unwrap_or_default();
    let respawn_timeout = if respawns(&inittab, program) { RESPAWN_TIMEOUT } else { Duration::ZERO };
    let is_running = Polling::new(respawn_timeout, POLL_INTERVAL).until(&runs);
    if is_running {
        let became_ready = Polling::new(START_TIMEOUT, POLL_INTERVAL).until(is_ready);
        if !became_ready {
            bail!("{program} runs, but is not ready: see its log");
        }
        return Ok(());
    }

    let directory = std::env::var_os("CLUSTER_LOGS").map_or_else(|| LOGS.into(), PathBuf::from);
    let path = directory.join(format!("{program}.log"));
    let open = || File::options().create(true).append(true).mode(0o640).open(&path);
    let mut log = fs::create_dir_all(&directory).and_then(|()| open()).with_context(|| path.display().to_string())?;
    let begin = log.seek(SeekFrom::End(0))?;

    let mut command = Command::new(program);
    command
        .args(arguments)
        .env(nines_cli::LOG, "time")
        .env("PATH", search_path())
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log);
    let mut child = nines_sys::proc::in_new_session(&mut command).spawn().context(program.to_owned())?;

    // Our child exits if another instance of the daemon was started at the same time. Then we wait for that instance.
    Polling::new(START_TIMEOUT, POLL_INTERVAL).until(|| {
        if is_ready() {
            return true;
        }
        let has_child_ended = child.try_wait().is_ok_and(|status| status.is_some());
        has_child_ended && !runs()
    });
    if is_ready() {
        return Ok(());
    }

    let mut output = Vec::new();
    let mut log = File::open(&path)?;
    log.seek(SeekFrom::Start(begin))?;
    log.take(MAX_LOG_SHOWN).read_to_end(&mut output)?;
    let what = if child.try_wait()?.is_some() { "has ended" } else { "runs, but is not ready" };
    bail!("{program} {what}; {} has:\n{}", path.display(), String::from_utf8_lossy(&output).trim_end())
}

/// `PATH`, and after it the directory of this program.
fn search_path() -> OsString {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let own = std::env::current_exe().ok().and_then(|program| Some(program.parent()?.to_owned()));
    std::env::join_paths(std::env::split_paths(&path).chain(own)).unwrap_or(path)
}

fn respawns(inittab: &str, program: &str) -> bool {
    let lines = inittab.lines().filter(|line| !line.trim_start().starts_with('#'));
    let mut words = lines.filter_map(|line| line.split_once(":respawn:")).flat_map(|(_, rest)| rest.split([' ', '/']));
    words.any(|word| word == program)
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_a_respawn_line_that_counts_is_waited_for() {
        let inittab = "cj:2:respawn:/usr/sbin/cluster-join --group adm\n#cd:2:respawn:/usr/sbin/cluster-dlm\n";
        assert!(super::respawns(inittab, "cluster-join"));
        assert!(!super::respawns(inittab, "cluster-dlm"));
    }
}
