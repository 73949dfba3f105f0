//! Stores the times at which crashed domains were restarted, so that the next keeper of this host still recognizes a crash
//! loop. The file is in /run, so it is gone after a reboot. The times count from the host's boot.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use nines_cli::log;
use nines_sys::file::replace;

pub type Restarts = BTreeMap<String, Vec<Duration>>;

/// `/run/xen-keeper/restarts`. `$XEN_KEEPER_RUN` replaces the folder.
fn path() -> PathBuf {
    std::env::var_os("XEN_KEEPER_RUN").map_or_else(|| "/run/xen-keeper".into(), PathBuf::from).join("restarts")
}

/// Time since the boot, which no change of the host's clock affects.
pub fn uptime() -> anyhow::Result<Duration> {
    let file = "/proc/uptime";
    let text = fs::read_to_string(file).context(file)?;
    let seconds = text.split_whitespace().next().and_then(|seconds| seconds.parse().ok()).context(file)?;
    Duration::try_from_secs_f64(seconds).context(file)
}

/// Reads the restarts that earlier keepers have written since the host's boot.
#[must_use]
pub fn read() -> Restarts {
    fs::read(path()).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default()
}

fn write_to(path: &Path, restarts: &Restarts) -> io::Result<()> {
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder)?;
    }
    replace(path, 0o600, |file| {
        let json = serde_json::to_vec(restarts)?;
        file.write_all(&json)
    })
}

/// Replaces the file. A failure is only logged.
pub fn write(restarts: &Restarts) {
    let path = path();
    let written = write_to(&path, restarts);
    if let Err(error) = written {
        log(format_args!("{}: {error}", path.display()));
    }
}
