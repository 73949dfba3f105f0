//! Late writes: a host that has failed may have sent writes that still wait in an AoE target, because the target or its disk
//! stood still. Such a write could land on top of newer data.
//!
//! A host that was fenced is denied at all targets, and a start waits for that. But a host may also have left, or have
//! booted again without a fencing. So the targets of this host, whose disks a domain uses directly, always finish what
//! has arrived. Targets on other hosts do that by themselves: they run overlapping requests in order.

use std::collections::{BTreeSet, HashMap};
use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use copies::Record;
use copies::mirror::{self, Stored};
use nines_cli::No;
use nines_proto::aoe::client::{Client, Unanswered, sockets};
use nines_proto::aoe::control::{Answer, FOLDER, Request};
use nines_proto::ctl::ClientError;
use nix::libc::{major, minor};
use xen_plan::denials;

use crate::lock::Cluster;
use crate::volume::Use;

/// How long a target may take to finish what has arrived.
const LIMIT: Duration = Duration::from_secs(20);

/// How long a host may take to deny a fenced one. That is enough for a new start of its vg-keeper.
const DENIED: Duration = Duration::from_secs(10);

/// Waits until the hosts that export the domain's volumes have denied all fenced hosts. Returns the volumes of the hosts
/// that have not done so in time, by id, each with the reason.
pub fn wait_for_denials(cluster: &mut Cluster, record: &Record) -> Result<HashMap<String, String>, ClientError> {
    let until = Instant::now() + DENIED;
    let (_, mirrors) = cluster.client.keys(mirror::PREFIX, true)?;
    let mirrors: Vec<_> = mirrors.iter().filter_map(|entry| Stored::read(entry)?.ok()).collect();
    let (own, record) = (record, record.with_legs(&mirrors));
    // A leg stands for its volume.
    let volume = |id: &str| record.copy(id).filter(|_| !own.has(id)).map_or(id, |leg| &leg.array).to_owned();
    loop {
        let (revision, entries) = cluster.client.keys(denials::PREFIX, true)?;
        let status = cluster.client.status()?;
        let is_old = |id| record.copy(id).is_some_and(|copy| !copy.current && !copy.resync);
        let needed = record.places().filter(|(id, _, exports)| !exports.is_empty() && !is_old(*id));
        let hindrance = |(id, home, exports)| Some((volume(id), denials::hindrance(&status, &entries, home, exports)?));
        let volumes: HashMap<_, _> = needed.filter_map(hindrance).collect();
        let left = until.saturating_duration_since(Instant::now());
        if volumes.is_empty() || left.is_zero() {
            return Ok(volumes);
        }
        match cluster.client.watch(denials::PREFIX, revision, Some(left)) {
            Ok(_) | Err(ClientError::Slow { .. } | ClientError::Refused(_)) => {}
            Err(error) => return Err(error),
        }
    }
}

/// Waits until this host's targets have finished what has arrived for the disks of these volumes, which are active.
///
/// # Errors
/// [`No`]: a target does not answer, so it may still write.
pub fn wait_for_late_writes(volumes: &[Use]) -> anyhow::Result<()> {
    let paths = volumes.iter().map(|used| Path::new("/dev").join(used.volume.to_string()));
    let used: BTreeSet<_> = paths.flat_map(|path| disks(&path)).collect();
    if used.is_empty() {
        return Ok(());
    }
    ask_targets(Path::new(FOLDER), |export| !disks(Path::new(export)).is_disjoint(&used))
}

/// The block device at this path and all devices below it, as folders in sysfs. A partition counts as its disk.
fn disks(path: &Path) -> BTreeSet<PathBuf> {
    let mut disks = BTreeSet::new();
    let device = fs::metadata(path).ok().filter(|file| file.file_type().is_block_device()).map(|file| file.rdev());
    let folder = device.map(|number| format!("/sys/dev/block/{}:{}", major(number), minor(number)));
    let mut next: Vec<_> = folder.into_iter().filter_map(|folder| fs::canonicalize(folder).ok()).collect();
    while let Some(mut folder) = next.pop() {
        if folder.join("partition").exists() {
            folder.pop();
        }
        let below = fs::read_dir(folder.join("slaves")).into_iter().flatten().flatten();
        next.extend(below.filter_map(|device| fs::canonicalize(device.path()).ok()));
        disks.insert(folder);
    }
    disks
}

/// Asks the targets with a socket in `folder` about their exports that are `used`.
fn ask_targets(folder: &Path, used: impl Fn(&str) -> bool) -> anyhow::Result<()> {
    for socket in sockets(folder).map_err(anyhow::Error::msg)? {
        // A target that has ended may leave its socket.
        let Ok(mut target) = Client::connect(&socket, LIMIT) else { continue };
        let silent = |error: Unanswered| {
            let socket = socket.display();
            No(format!(
                "{socket}: this AoE target may still write what other hosts have sent; if it hangs, start it again: \
                 {error}"
            ))
        };
        let Answer::Exports { exports } = target.ask(&Request::Exports).map_err(silent)? else { continue };
        for export in exports.into_iter().filter(|export| used(&export.path)) {
            // An error is an answer too: a target that does not know this request does not prevent the start.
            target.ask(&Request::Settle { export: Some(export.export) }).map_err(silent)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::os::unix::net::UnixListener;
    use std::thread;

    use super::*;

    const EXPORTS: &str = r#"{"answer":"exports","exports":[
        {"export":"e0.1","path":"/dev/used","interfaces":[],"sectors":8,"read_only":false,"write_back":false,"buffers":1,
         "mask":[],"reserved":[],"denied":[],"config":""},
        {"export":"e0.2","path":"/dev/other","interfaces":[],"sectors":8,"read_only":false,"write_back":false,"buffers":1,
         "mask":[],"reserved":[],"denied":[],"config":""}]}"#;

    /// A target that lists two exports, and answers what follows with `answer`. Without an `answer` it closes the
    /// connection. Returns what it was asked.
    fn target(folder: &Path, answer: Option<&'static str>) -> thread::JoinHandle<Vec<String>> {
        let listener = UnixListener::bind(folder.join("1.sock")).unwrap();
        thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut lines = BufReader::new(stream.try_clone().unwrap()).lines();
            let mut asked = vec![lines.next().unwrap().unwrap()];
            writeln!(stream, "{}", EXPORTS.replace('\n', "")).unwrap();
            if let Some(answer) = answer {
                asked.extend(lines.map(|line| {
                    writeln!(stream, "{answer}").unwrap();
                    line.unwrap()
                }));
            }
            asked
        })
    }

    fn ask(folder: &Path) -> Result<(), String> {
        ask_targets(folder, |export| export == "/dev/used").map_err(|error| error.to_string())
    }

    #[test]
    fn targets_finish_what_has_arrived_for_the_disks_that_are_used() {
        for answer in [r#"{"answer":"done"}"#, r#"{"answer":"error","error":"unknown variant `settle'"}"#] {
            let folder = tempfile::tempdir().unwrap();
            ask(&folder.path().join("none")).unwrap();
            let asked = target(folder.path(), Some(answer));
            ask(folder.path()).unwrap();
            assert_eq!(asked.join().unwrap()[1..], [r#"{"request":"settle","export":"e0.1"}"#]);
            ask(folder.path()).expect("the target has ended, and its socket is left");
        }
    }

    #[test]
    fn a_target_that_may_still_write_prevents_the_start() {
        let folder = tempfile::tempdir().unwrap();
        let asked = target(folder.path(), None);
        let error = ask(folder.path()).unwrap_err();
        assert!(error.contains("1.sock: this AoE target may still write what other hosts have sent"), "{error}");
        asked.join().unwrap();
    }
}
