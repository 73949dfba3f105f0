//! Publishes the progress of a migration for node-drain, which waits as long as data is being sent. The file
//! `NAME.moving` says which process moves a domain away from this host, and how many bytes it has sent. The process
//! keeps the file locked, so the file of a killed process is ignored.

use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use nix::fcntl::{Flock, FlockArg};
use serde::{Deserialize, Serialize};
use xen_host::notes::{Mark, RunDir};

/// The progress file is updated each time the migration has sent this many more bytes.
const UPDATE_BYTES: u64 = 64 << 10;

/// A migration that is under way.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Migration {
    pub domain: String,
    pub to: String,
    /// The process that runs the migration. SIGTERM to it cancels the migration.
    pub pid: u32,
    pub bytes: u64,
    /// Extra seconds for which this migration may send nothing, because its domain has much memory.
    #[serde(default)]
    pub allowance: u64,
}

/// The file of this process's migration. Dropping this value removes it.
#[derive(Debug)]
pub struct Underway {
    path: PathBuf,
    file: Flock<File>,
    migration: Migration,
}

impl Underway {
    /// Creates and locks the file. The caller holds the domain's guard.
    pub fn begin(run: &RunDir, domain: &str, to: &str, allowance: Duration) -> anyhow::Result<Self> {
        let path = run.path_of(domain, Mark::Moving);
        let open = || {
            let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&path)?;
            anyhow::Ok(Flock::lock(file, FlockArg::LockExclusive).map_err(|(_, errno)| errno)?)
        };
        let file = open().with_context(|| path.display().to_string())?;
        let migration = Migration {
            domain: domain.into(),
            to: to.into(),
            pid: std::process::id(),
            bytes: 0,
            allowance: allowance.as_secs(),
        };
        let underway = Self { path, file, migration };
        underway.write();
        Ok(underway)
    }

    /// Notes the total number of bytes sent so far.
    pub fn has_sent(&mut self, bytes: u64) {
        if bytes >= self.migration.bytes + UPDATE_BYTES {
            self.migration.bytes = bytes;
            self.write();
        }
    }

    /// Overwrites the file in place, as the text never shrinks. Ignores errors: a full /run must not fail a migration.
    fn write(&self) {
        let _ = self.file.write_all_at(&serde_json::to_vec(&self.migration).unwrap_or_default(), 0);
    }
}

impl Drop for Underway {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}

/// The running migrations away from this host.
pub fn migrations(run: &RunDir) -> anyhow::Result<Vec<Migration>> {
    let read = |domain: &String| {
        let file = File::open(run.path_of(domain, Mark::Moving)).ok()?;
        // If the lock can be taken, the file's process has ended.
        let Err((file, _)) = Flock::lock(file, FlockArg::LockSharedNonblock) else { return None };
        serde_json::from_reader(std::io::BufReader::new(file)).ok()
    };
    Ok(run.with_mark(Mark::Moving)?.iter().filter_map(read).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_migration_is_listed_with_its_bytes_while_its_process_has_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let run = RunDir::at(directory.path().into()).unwrap();
        let mut underway = Underway::begin(&run, "web", "n2", Duration::from_secs(9)).unwrap();
        underway.has_sent(1 << 20);
        let text =
            format!(r#"{{"domain":"web","to":"n2","pid":{},"bytes":1048576,"allowance":9}}"#, std::process::id());
        assert_eq!(serde_json::to_string(&migrations(&run).unwrap()).unwrap(), format!("[{text}]"));
        drop(underway);
        assert_eq!(run.marked("web", Mark::Moving), None);
        // A killed process has left its file, and another process may have its pid now.
        run.mark("web", Mark::Moving, &text).unwrap();
        assert_eq!(migrations(&run).unwrap(), []);
    }
}
