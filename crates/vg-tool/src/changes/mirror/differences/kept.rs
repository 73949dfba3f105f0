//! Keeps what a repair overwrites, in a folder for each leg. No program of ours reads it: fivenines-trouble(7) undoes a
//! repair with cmp and dd.
//!
//! ```text
//! former   the bytes that the leg had, one range after the other
//! new      the bytes that it got, so that an undo can leave out what the guest has written since
//! list     a line for each range: its position in these two files, its offset in the volume, and its length
//! ```

use std::collections::BTreeSet;
use std::fs::{DirBuilder, File};
use std::io::{self, Write};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use crate::args::stop::{Context, Result};

const FOLDER: &str = "/var/lib/vg-tool/repairs";
/// An undo leaves out a whole range if the guest has written to it, so ranges are short.
const LONGEST_RANGE: usize = 64 << 10;

/// A new name for the folder of a repair.
pub fn folder(group: &str, volume: &str) -> PathBuf {
    let time = jiff::Timestamp::now().strftime("%Y%m%dT%H%M%SZ");
    Path::new(FOLDER).join(format!("{group}-{volume}-{time}-{}", std::process::id()))
}

/// The saved bytes of one repair.
#[derive(Debug)]
pub struct Kept {
    folder: PathBuf,
    /// The folders of the legs for which something was saved.
    of_legs: BTreeSet<PathBuf>,
}

impl Kept {
    /// The folder is made when there is something to keep.
    pub fn new(folder: PathBuf) -> Self {
        Self { folder, of_legs: BTreeSet::new() }
    }

    pub fn folders(&self) -> &BTreeSet<PathBuf> {
        &self.of_legs
    }

    /// Durably keeps `runs` of the former and the new piece at byte `start`. After an error nothing more may be added.
    pub fn add(&mut self, leg: &str, start: u64, former: &[u8], new: &[u8], runs: &[Range<usize>]) -> Result<()> {
        let folder = self.folder.join(leg);
        let write = || {
            DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
            let gather = |piece: &[u8]| runs.iter().map(|run| &piece[run.clone()]).collect::<Vec<_>>().concat();
            let position = append(&folder.join("former"), &gather(former))?;
            append(&folder.join("new"), &gather(new))?;
            // The list comes last, so that it never names bytes that a power cut has lost.
            append(&folder.join("list"), lines(position, start, runs).as_bytes())?;
            if self.of_legs.contains(&folder) {
                return Ok(());
            }
            folder.ancestors().try_for_each(|folder| File::open(folder)?.sync_all())
        };
        write().at(format_args!("{}: cannot save the bytes that would be overwritten", folder.display()))?;
        self.of_legs.insert(folder);
        Ok(())
    }
}

/// Returns the position of the bytes in the file.
fn append(path: &Path, bytes: &[u8]) -> io::Result<u64> {
    let mut file = File::options().append(true).create(true).mode(0o600).open(path)?;
    let position = file.metadata()?.len();
    file.write_all(bytes).and_then(|()| file.sync_data()).map(|()| position)
}

fn lines(mut position: u64, start: u64, runs: &[Range<usize>]) -> String {
    let mut lines = String::new();
    for run in runs {
        for at in run.clone().step_by(LONGEST_RANGE) {
            let length = LONGEST_RANGE.min(run.end - at) as u64;
            lines += &format!("{position} {} {length}\n", start + at as u64);
            position += length;
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn the_files_have_their_golden_form_and_are_for_root_alone() {
        let top = tempfile::tempdir().unwrap();
        let mut kept = Kept::new(top.path().join("repair"));
        let folder = top.path().join("repair/leg");
        kept.add("leg", 0, &[1; 1 << 17], &[2; 1 << 17], &[0..512, 1024..67_072]).unwrap();
        kept.add("leg", 1 << 41, &[3; 2048], &[0; 2048], &[512..1024, 1536..2048]).unwrap();
        let read = |name| fs::read(folder.join(name)).unwrap();
        assert_eq!(read("list"), include_bytes!("../../../../../../tests/golden/records/repair-list.txt"));
        assert_eq!(read("former"), [vec![1; 66_560], vec![3; 1024]].concat());
        assert_eq!(read("new"), [vec![2; 66_560], vec![0; 1024]].concat());
        assert_eq!(["..", "former", "new"].map(|name| folder.join(name).metadata().unwrap().mode() & 0o77), [0; 3]);
    }
}
