//! Waits for late writes. A failed host may have sent writes that are still queued in a target, because the target or
//! its disk stalled. Such a write could overwrite newer data.
//!
//! A fenced host is denied at all targets, and the start of a domain waits for that. But a host may also have left the
//! cluster, or rebooted without fencing. This host uses its own disks directly, so it always lets its own targets
//! finish such requests first.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::Disk;
use crate::folder::below;
use crate::target::{SETTLE_TIMEOUT, Target};

/// Waits until no late write can land on these devices or the disks below them.
///
/// # Errors
/// A target does not answer, so it may still write.
pub fn wait_for(devices: impl IntoIterator<Item = PathBuf>) -> Result<(), String> {
    let used: BTreeSet<_> = devices.into_iter().flat_map(|path| below(&path)).collect();
    if used.is_empty() {
        return Ok(());
    }
    for target in Target::all()? {
        settle(&target, |export| !below(Path::new(export)).is_disjoint(&used))?;
    }
    for disk in used.iter().filter_map(|folder| Disk::of(folder)) {
        disk.driver.settle(&disk)?;
    }
    Ok(())
}

/// Has the target finish the queued writes of each export whose device path `used` selects.
fn settle(target: &Target, used: impl Fn(&str) -> bool) -> Result<(), String> {
    let (exports, _) = target.exports(SETTLE_TIMEOUT).map_err(|why| target.may_write(why))?;
    exports.iter().filter(|export| used(&export.path)).try_for_each(|export| target.settle(Some(&export.export)))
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

    /// A mock target that lists two exports, and replies to the next request with `answer`. Without an `answer` it
    /// closes the connection. Its thread returns the requests that it got.
    fn target(folder: &Path, answer: Option<&'static str>) -> thread::JoinHandle<Vec<String>> {
        let listener = UnixListener::bind(folder.join("1.sock")).unwrap();
        thread::spawn(move || {
            let serve = |answer: Option<&str>| {
                let (mut stream, _) = listener.accept().unwrap();
                let asked = BufReader::new(&stream).lines().next().unwrap().unwrap();
                answer.inspect(|answer| writeln!(stream, "{answer}").unwrap());
                asked
            };
            vec![serve(Some(&EXPORTS.replace('\n', ""))), serve(answer)]
        })
    }

    fn ask(folder: &Path) -> Result<(), String> {
        settle(&Target(folder.join("1.sock")), |export| export == "/dev/used")
    }

    #[test]
    fn targets_finish_what_has_arrived_for_the_disks_that_are_used() {
        for answer in [r#"{"answer":"done"}"#, r#"{"answer":"error","error":"e0.1: is not exported"}"#] {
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
        assert!(error.contains("1.sock: this target may still write what other hosts have sent"), "{error}");
        asked.join().unwrap();
    }
}
