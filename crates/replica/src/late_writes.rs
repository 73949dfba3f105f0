//! Waits for late writes. A failed host may have sent writes that are still queued in an AoE target, because the target
//! or its disk stalled. Such a write could overwrite newer data.
//!
//! A fenced host is denied at all targets, and the start of a domain waits for that. But a host may also have left the
//! cluster, or rebooted without fencing. This host uses its own disks directly, so it always lets its own targets
//! finish their queued requests first. Remote targets need no such step: they run overlapping requests in order.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nines_proto::aoe::client::{Client, Unanswered, sockets};
use nines_proto::aoe::control::{Answer, FOLDER, Request};
use nix::libc::{major, minor};

/// How long a target may take to finish its queued requests.
const LIMIT: Duration = Duration::from_secs(20);

/// Waits until this host's targets have finished their queued requests for these devices and the disks below them.
///
/// # Errors
/// A target does not answer, so it may still write.
pub fn wait_for(devices: impl IntoIterator<Item = PathBuf>) -> Result<(), String> {
    let used: BTreeSet<_> = devices.into_iter().flat_map(|path| disks(&path)).collect();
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

/// Asks each target with a socket in `folder` to finish the queued requests of the exports that `used` selects.
fn ask_targets(folder: &Path, used: impl Fn(&str) -> bool) -> Result<(), String> {
    for socket in sockets(folder).map_err(|error| error.to_string())? {
        // A target that has exited may have left its socket behind.
        let Ok(mut target) = Client::connect(&socket, LIMIT) else { continue };
        let silent = |error: Unanswered| {
            let socket = socket.display();
            format!(
                "{socket}: this AoE target may still write what other hosts have sent; if it hangs, start it again: \
                 {error}"
            )
        };
        let Answer::Exports { exports, .. } = target.ask(&Request::Exports).map_err(silent)? else { continue };
        for export in exports.into_iter().filter(|export| used(&export.path)) {
            // Ignore an error answer: a target that does not know this request must not prevent the domain's start.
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

    /// A mock target that lists two exports, and replies to further requests with `answer`. Without an `answer` it
    /// closes the connection. Its thread returns the requests that it got.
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
        ask_targets(folder, |export| export == "/dev/used")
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
