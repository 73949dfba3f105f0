//! Reads and writes the state directory, /var/lib/cluster. It has the files with the cluster's log, the log's snapshot,
//! and this node's identity. `cluster_engine::log` defines their formats. This module makes each write durable.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{ErrorKind, Read};
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use cluster_engine::engine::Reset;
use cluster_engine::log::{HEADER, Identity, Loaded, Write, decode_snapshot, header, pad, recover};
use nines_sys::poll::Polling;
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};

use crate::reserve::{self, BLOCK};

/// This file says when and why this host was about to be reset.
const RESET: &str = "reset";
/// How long a starting daemon waits for the previous daemon to exit and unlock the state directory.
const LOCK_TIMEOUT: Duration = Duration::from_secs(3);
/// The spare files of the log, the snapshot and the small files. [`crate::reserve`] explains them.
const NEXT_LOG: &str = "next-log";
const NEXT_SNAPSHOT: &str = "next-snapshot";
/// A second spare file for snapshots, needed only until two snapshots have been written. The first snapshot uses up the
/// first spare file, and there is no older snapshot to become the next spare file.
const SECOND_SNAPSHOT: &str = "next-snapshot-2";
const NEXT_IDENTITY: &str = "next-identity";
const NEXT_RESET: &str = "next-reset";
/// The longest file that is read, in bytes. A longer one is refused, so that it cannot fill the memory.
const MAX_FILE: u64 = 1 << 30;

/// An open state directory, claimed by this process.
#[derive(Debug)]
pub struct Files {
    directory: PathBuf,
    log: File,
    /// The number in the name of the log file. It grows each time the log is rewritten.
    number: u64,
    /// The position in the log at which the next batch is written.
    end: u64,
    /// The length that this log had when it was new.
    initial_length: u64,
    /// The length of the disk space that is reserved for the log.
    slot: u64,
    /// The index in the name of the snapshot file, if there is one.
    snapshot: Option<u64>,
    /// The lock that keeps other processes out of the directory while this process runs.
    _claim: Flock<File>,
}

impl Files {
    /// Opens or creates `directory`, and reads its files. `wanted` is this node's identity according to cluster.conf.
    /// Returns the saved identity, if there is one, with a higher incarnation than in all earlier runs.
    ///
    /// # Errors
    /// The directory belongs to another cluster or node, is in use, is damaged, or cannot be read or written.
    pub fn open(directory: &Path, wanted: &Identity) -> anyhow::Result<(Self, Identity, Loaded)> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(directory)
            .with_context(|| directory.display().to_string())?;
        let claim = claim(directory)?;
        let mut identity = match read(&directory.join("identity"))? {
            Some(bytes) => {
                let identity = Identity::decode(&bytes).with_context(|| damaged(directory, "identity"))?;
                if let Some(conflict) = identity.conflict(wanted) {
                    bail!("{}: {conflict}", directory.display());
                }
                identity
            }
            None => wanted.clone(),
        };

        let (snapshots, logs) = list(directory)?;
        let snapshot = snapshots.last().copied();
        let loaded_snapshot = match snapshot {
            Some(index) => {
                let name = snapshot_name(index);
                let bytes = read(&directory.join(&name))?.unwrap_or_default();
                Some(decode_snapshot(&bytes).with_context(|| damaged(directory, &name))?)
            }
            None => None,
        };
        if let Some(index) = snapshot {
            ensure!(!logs.is_empty(), "{}: its log is missing", damaged(directory, &snapshot_name(index)));
        }

        let number = logs.last().copied().unwrap_or(1);
        let name = log_name(number);
        let path = directory.join(&name);
        if logs.is_empty() {
            put(directory, &name, NEXT_LOG, &header())?;
        }
        let bytes = read(&path)?.unwrap_or_default();
        let log = recover(&bytes).with_context(|| damaged(directory, &name))?;
        ensure!(
            directory.join("identity").exists() || (snapshot.is_none() && log.number == 0),
            "{}: the identity file is missing",
            damaged(directory, &name)
        );

        let file = OpenOptions::new().write(true).open(&path).with_context(|| path.display().to_string())?;
        let torn = trim_zeros(&bytes[log.length..]);
        if !torn.is_empty() {
            nines_cli::log(format_args!(
                "{}: byte {}: cut off {} bytes of a write that a crash interrupted",
                path.display(),
                log.length,
                torn.len()
            ));
            // Overwrite the damaged end with zeros. Truncating the file would free its reserved blocks.
            file.write_all_at(&vec![0; bytes.len() - log.length], log.length as u64)
                .with_context(|| path.display().to_string())?;
        }
        // The last writes of a killed process may be only in the page cache, and from now on this node relies on them.
        // So they are written again. An fsync alone is not enough: after a disk error, Linux marks such pages as clean
        // although they are not on the disk.
        file.write_all_at(&bytes[..log.length], 0).with_context(|| path.display().to_string())?;
        file.sync_all().with_context(|| path.display().to_string())?;

        let end = log.length as u64;
        let initial_length = HEADER.len() as u64;
        let mut files = Self {
            directory: directory.into(),
            log: file,
            number,
            end,
            initial_length,
            slot: 0,
            snapshot,
            _claim: claim,
        };
        files.remove_others();
        identity.incarnation = identity.incarnation.next();
        files.save_identity(&identity)?;
        files.reserve();
        Ok((files, identity, Loaded { snapshot: loaded_snapshot, log }))
    }

    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Replaces the identity file.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn save_identity(&self, identity: &Identity) -> anyhow::Result<()> {
        put(&self.directory, "identity", NEXT_IDENTITY, &identity.encode()?)
    }

    /// Reserves disk space for all later writes, so that they work on a full disk.
    fn reserve(&mut self) {
        let at = |name: &str| self.directory.join(name);
        let logs = [at(&log_name(self.number)), at(NEXT_LOG)];
        let present_snapshot = match self.snapshot {
            Some(index) => at(&snapshot_name(index)),
            None => at(SECOND_SNAPSHOT),
        };
        let snapshots = [present_snapshot, at(NEXT_SNAPSHOT)];
        let length = |path: &PathBuf| fs::metadata(path).map_or(0, |metadata| metadata.len());
        self.slot = reserve::slot(&self.directory, logs.iter().chain(&snapshots).map(length).sum());
        let mut wanted = vec![(at(NEXT_IDENTITY), BLOCK), (at(NEXT_RESET), BLOCK)];
        wanted.extend(logs.map(|path| (path, self.slot)));
        // The present snapshot never grows, because the next snapshot goes into another file.
        if self.snapshot.is_none() {
            wanted.push((at(SECOND_SNAPSHOT), self.slot));
        }
        wanted.push((at(NEXT_SNAPSHOT), self.slot));

        let mut first_failure = None;
        for (path, length) in wanted {
            if let Err(error) = reserve::keep(&path, length) {
                first_failure.get_or_insert((path, error));
            }
        }
        if let Some((path, error)) = first_failure {
            nines_cli::log(format_args!("{}: no space can be reserved for the cluster's log: {error}", path.display()));
        }
    }

    /// Returns the size of the log's reserved space if the log has nearly filled it. The log must then be compacted.
    #[must_use]
    pub fn room_if_nearly_full(&self) -> Option<u64> {
        if self.end > self.slot / 4 * 3 && self.end > 2 * self.initial_length { Some(self.slot) } else { None }
    }

    /// Saves when and why this host is about to be reset. With `None`, the note is removed.
    ///
    /// # Errors
    /// The file cannot be written or removed.
    pub fn save_reset(&self, reset: Option<&Reset>) -> anyhow::Result<()> {
        let Some(Reset { by, why }) = reset else {
            let path = self.directory.join(RESET);
            return match fs::rename(&path, self.directory.join(NEXT_RESET)) {
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    Err(error).with_context(|| path.display().to_string())
                }
                _ => Ok(()),
            };
        };
        put(&self.directory, RESET, NEXT_RESET, format!("{} {why}\n", nines_proto::ctl::utc(*by)).as_bytes())
    }

    /// Returns the previous run's note about when and why the host would be reset. Only the first call returns it.
    ///
    /// # Errors
    /// The file cannot be read or renamed.
    pub fn former_reset(&self) -> anyhow::Result<Option<String>> {
        let path = self.directory.join(RESET);
        let Some(bytes) = read(&path)? else { return Ok(None) };
        fs::rename(&path, path.with_extension("old")).with_context(|| path.display().to_string())?;
        Ok(Some(String::from_utf8_lossy(&bytes).trim_end().to_owned()))
    }

    /// Writes to the log, and returns when the write is durable.
    ///
    /// # Errors
    /// The write to the disk fails. This process must not write to the log again. A new process can read and repair the
    /// log.
    pub fn write(&mut self, write: &Write) -> anyhow::Result<()> {
        match write {
            Write::Append(bytes) => {
                let written = self.log.write_all_at(bytes, self.end).and_then(|()| self.log.sync_data());
                written.with_context(|| format!("{}", self.directory.join(log_name(self.number)).display()))?;
                self.end += bytes.len() as u64;
                Ok(())
            }
            Write::Replace { index, snapshot, log } => {
                let name = snapshot_name(*index);
                // The file is made longer than the snapshot, so that its blocks are enough for a later, larger
                // snapshot. If the disk is full, the file is only as long as the snapshot.
                let length = (snapshot.len() + snapshot.len() / 4).max(usize::try_from(self.slot)?);
                match put(&self.directory, &name, NEXT_SNAPSHOT, &pad(snapshot, length)?) {
                    Err(error) if is_full(&error) => put(&self.directory, &name, NEXT_SNAPSHOT, snapshot)?,
                    result => result?,
                }
                self.next_log(log, Some(*index))
            }
            Write::StartOver { log } => self.next_log(log, None),
        }
    }

    fn next_log(&mut self, log: &[u8], snapshot: Option<u64>) -> anyhow::Result<()> {
        let name = log_name(self.number + 1);
        let mut bytes = log.to_vec();
        bytes.resize(log.len().max(usize::try_from(self.slot)?), 0);
        put(&self.directory, &name, NEXT_LOG, &bytes)?;
        let path = self.directory.join(&name);
        self.log = OpenOptions::new().write(true).open(&path).with_context(|| path.display().to_string())?;
        self.number += 1;
        self.end = log.len() as u64;
        self.initial_length = log.len() as u64;
        self.snapshot = snapshot;
        self.remove_others();
        Ok(())
    }

    /// Turns old logs and snapshots into spare files, and removes those that are not needed for that.
    fn remove_others(&self) {
        let Ok((snapshots, logs)) = list(&self.directory) else { return };
        for index in snapshots.into_iter().filter(|index| Some(*index) != self.snapshot) {
            reserve::retire(&self.directory.join(snapshot_name(index)), NEXT_SNAPSHOT);
        }
        if self.snapshot.is_some() {
            reserve::retire(&self.directory.join(SECOND_SNAPSHOT), NEXT_SNAPSHOT);
        }
        for number in logs.into_iter().filter(|number| *number != self.number) {
            reserve::retire(&self.directory.join(log_name(number)), NEXT_LOG);
        }
    }
}

/// Locks the state directory against other daemons.
fn claim(directory: &Path) -> anyhow::Result<Flock<File>> {
    let path = directory.join("lock");
    let mut file = reserve::open(&path).with_context(|| path.display().to_string())?;
    let polling = Polling::new(LOCK_TIMEOUT, LOCK_TIMEOUT / 50);
    loop {
        file = match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
            Ok(claim) => return Ok(claim),
            Err((file, Errno::EWOULDBLOCK)) if polling.again() => file,
            Err((_, errno)) => {
                let error = std::io::Error::from(errno);
                return Err(error)
                    .with_context(|| format!("{}: another cluster-join uses this directory", directory.display()));
            }
        };
    }
}

fn snapshot_name(index: u64) -> String {
    format!("snapshot-{index:016x}")
}

fn log_name(number: u64) -> String {
    format!("log-{number:016x}")
}

/// The indexes of the snapshots and the numbers of the logs in the directory, lowest first.
fn list(directory: &Path) -> anyhow::Result<(Vec<u64>, Vec<u64>)> {
    let mut snapshots = Vec::new();
    let mut logs = Vec::new();
    for entry in fs::read_dir(directory).with_context(|| directory.display().to_string())? {
        let name = entry.with_context(|| directory.display().to_string())?.file_name();
        let name = name.to_string_lossy();
        let number = |prefix| name.strip_prefix(prefix).and_then(|hex| u64::from_str_radix(hex, 16).ok());
        snapshots.extend(number("snapshot-"));
        logs.extend(number("log-"));
    }
    snapshots.sort_unstable();
    logs.sort_unstable();
    Ok((snapshots, logs))
}

/// The content of a file, or `None` if it does not exist.
fn read(path: &Path) -> anyhow::Result<Option<Vec<u8>>> {
    let file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error).with_context(|| path.display().to_string()),
    };
    let mut bytes = Vec::new();
    file.take(MAX_FILE + 1).read_to_end(&mut bytes).with_context(|| path.display().to_string())?;
    ensure!(bytes.len() as u64 <= MAX_FILE, "{}: more than {MAX_FILE} bytes", path.display());
    Ok(Some(bytes))
}

/// The first part of the error message about a damaged file. The cause follows it.
fn damaged(directory: &Path, name: &str) -> String {
    let path = directory.join(name);
    let directory = directory.display();
    format!(
        "{}: damaged: empty {directory} and start cluster-join again, then the other nodes send it the log; what only this \
         host knew, as when it ran alone, is lost",
        path.display()
    )
}

/// Writes a whole file durably, whether or not it exists. The content goes into disk blocks that the file `spare` has
/// reserved, so that this works on a full disk too. [`crate::reserve`] has the details.
fn put(directory: &Path, name: &str, spare: &str, bytes: &[u8]) -> anyhow::Result<()> {
    let path = directory.join(name);
    reserve::replace(&path, spare, bytes).with_context(|| path.display().to_string())
}

fn is_full(error: &anyhow::Error) -> bool {
    let kind = error.downcast_ref::<std::io::Error>().map(std::io::Error::kind);
    matches!(kind, Some(ErrorKind::StorageFull | ErrorKind::QuotaExceeded))
}

/// `bytes` without the zeros at both ends.
fn trim_zeros(bytes: &[u8]) -> &[u8] {
    let Some(first) = bytes.iter().position(|byte| *byte != 0) else { return &[] };
    let last = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(first);
    &bytes[first..=last]
}

#[cfg(test)]
mod released;

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_conf::{ClusterNode, Conf, NodeId};
    use cluster_engine::log::{encode_batch, encode_snapshot};
    use raft::eraftpb::{HardState, Snapshot};

    #[test]
    fn a_node_with_a_damaged_file_does_not_start_keeps_everything_and_says_what_to_do() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        let wanted = identity();
        for incarnation in 1..=2 {
            let (_, identity, _) = Files::open(directory, &wanted).unwrap();
            assert_eq!(identity.incarnation.0, incarnation);
        }
        let refused = |name: &str, bytes: &[u8], why: &str| {
            let path = directory.join(name);
            let before = fs::read(&path).ok();
            fs::write(&path, bytes).unwrap();
            let error = format!("{:#}", Files::open(directory, &wanted).unwrap_err());
            let what = "damaged: empty {} and start cluster-join again, then the other nodes send it the log; what \
                        only this host knew, as when it ran alone, is lost";
            let what = what.replace("{}", &directory.display().to_string());
            assert_eq!(error, format!("{}: {what}: {why}", path.display()));
            assert_eq!(fs::read(&path).unwrap(), bytes);
            before.map_or_else(|| fs::remove_file(&path), |before| fs::write(&path, before)).unwrap();
        };
        let identity = fs::read_to_string(directory.join("identity")).unwrap();
        let changed = identity.replace("\"incarnation\": 2", "\"incarnation\": 1");
        assert_ne!(changed, identity);
        refused("identity", changed.as_bytes(), "its last line is not the checksum of the others");
        refused(&log_name(1), b"", "byte 0: not a log file of this version of cluster-join");
        let snapshot = decode_snapshot(b"").unwrap_err().to_string();
        refused(&snapshot_name(7), b"", &snapshot);
        Files::open(directory, &wanted).unwrap();
    }

    fn identity() -> Identity {
        Identity::new(&Conf::plain("c", vec![ClusterNode::plain(NodeId(1), "n1")]), NodeId(1), "s".into())
    }

    fn blocks(directory: &Path) -> u64 {
        use std::os::unix::fs::MetadataExt;
        fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().metadata().unwrap().blocks()).sum()
    }

    #[test]
    fn a_log_that_is_rewritten_again_and_again_takes_no_more_space() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        let open = || Files::open(directory, &identity()).unwrap().0;
        let mut files = open();
        let snapshot = |index| {
            let mut snapshot = Snapshot { data: vec![7; 100].into(), ..Default::default() };
            snapshot.mut_metadata().index = index;
            snapshot
        };
        // The block count includes the file system's own metadata blocks for a file, and these may grow a little.
        let reserved = blocks(directory) + 64;
        for index in 1..6 {
            let mut log = header();
            encode_batch(1, &HardState::default(), &[], &mut log).unwrap();
            let bytes = encode_snapshot(&snapshot(index)).unwrap();
            files.write(&Write::Replace { index, snapshot: bytes, log }).unwrap();
            let mut number = 1;
            while files.room_if_nearly_full().is_none() {
                let mut batch = Vec::new();
                for _ in 0..256 {
                    number += 1;
                    encode_batch(number, &HardState::default(), &[], &mut batch).unwrap();
                }
                files.write(&Write::Append(batch)).unwrap();
            }
            assert!(blocks(directory) <= reserved, "snapshot {index}: {} of {reserved}", blocks(directory));
            drop(files);
            files = open();
            assert_eq!(files.snapshot, Some(index));
        }
    }
}
