//! Fetches chosen pieces (1 MiB each) of a backup for a restore, many at a time, through `restic mount`. restic's other
//! commands do not fit: `restic dump` fetches one file after the other and ends at the first damage, and `restic
//! restore` needs room for all of them.

use std::cell::Cell;
use std::collections::{BTreeSet, VecDeque};
use std::io::{self, Read};
use std::path::Path;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Context;

use crate::catalog::Stored;
use crate::mount::{Mount, NoMount, PARALLEL, open};
use crate::pieces::{INDEX, Index, PER_FOLDER, UNKNOWN, file_name, find, folder_name, matches, volume_name};
use crate::restic::Restic;
use crate::{Take, length_at, offset_of};

/// restic keeps each folder that it has shown in its memory, so it is started again after this many.
const MAX_FOLDERS: usize = 256;
/// After this many failures in a row, a salvage checks that the repository can still be reached.
const MAX_FAILURES_IN_A_ROW: usize = 64;
/// Time between two tries to reach a repository that has gone away.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// An order to fetch pieces of one volume of a backup.
#[derive(Debug)]
pub struct Fetch<'a> {
    pub restic: &'a Restic<'a>,
    pub stored: &'a Stored,
    pub index: &'a Index,
    /// The volume's index in the backup.
    pub volume: usize,
    /// Where to mount. Its name must be unique, and have no blank.
    pub folder: &'a Path,
    /// Go on after a piece that is lost.
    pub salvages: bool,
    /// The file `contents` is damaged.
    pub has_gap: bool,
    /// A mount of this repository has worked, so it is waited for if it goes away.
    pub has_mounted: &'a Cell<bool>,
}

/// The numbers of the pieces that have not been delivered, by their state.
#[derive(Default)]
struct Pieces {
    left: VecDeque<usize>,
    failed_once: BTreeSet<usize>,
    lost: BTreeSet<usize>,
}

/// A piece that could not be fetched.
struct Failure {
    number: usize,
    /// `None`: no read has failed, but the piece is missing or wrong.
    error: Option<io::Error>,
}

impl Fetch<'_> {
    /// Gives `take` the pieces with these rising `numbers`, in about that order. Returns the numbers of those that are lost:
    /// two runs of restic could not read them, the second one without its cache, and could read other data afterwards.
    ///
    /// # Errors
    /// [`NoMount`], the repository stays away, or a piece is lost and this is no salvage.
    pub fn run(&self, numbers: &[usize], take: Take<'_>) -> anyhow::Result<BTreeSet<usize>> {
        let mut pieces = Pieces { left: numbers.to_vec().into(), ..Pieces::default() };
        let mut last_progress = Instant::now();
        while !pieces.left.is_empty() {
            let left = pieces.left.len();
            let is_reachable = match Mount::new(self.restic, self.stored, self.folder) {
                Ok(mut mount) => self.fetch_and_sort_failures(&mut mount, &mut pieces, take)?,
                Err(error) if !self.has_mounted.get() => return Err(NoMount::explain(error)),
                Err(_) => false,
            };
            if is_reachable || pieces.left.len() < left {
                last_progress = Instant::now();
            } else {
                self.restic.await_next_try(last_progress, RETRY_DELAY)?;
            }
        }
        Ok(pieces.lost)
    }

    /// Fetches with one run of restic, and decides for each failed piece whether it is tried again or is lost. Returns
    /// whether the repository could still be read in the end. If not, the failures say nothing about their pieces.
    fn fetch_and_sort_failures(
        &self,
        mount: &mut Mount<'_>,
        pieces: &mut Pieces,
        take: Take<'_>,
    ) -> anyhow::Result<bool> {
        self.has_mounted.set(true);
        let failures = self.fetch_some(mount, pieces, take)?;
        let is_reachable = failures.is_empty() || self.is_reachable(mount)?;
        if is_reachable && !failures.is_empty() {
            self.restic.skips_cache.set(true);
        }

        for Failure { number, error } in failures {
            // Only a failure while the repository is reachable counts, and only the second one is final.
            let is_first_failure = is_reachable && !pieces.failed_once.contains(&number);
            if is_first_failure {
                pieces.failed_once.insert(number);
            }
            if !is_reachable || is_first_failure {
                pieces.left.push_front(number);
                continue;
            }
            if self.salvages {
                pieces.lost.insert(number);
                continue;
            }
            let name = self.index.contents.volumes[self.volume].source_volume();
            match error {
                None => return Err(self.index.wrong_piece(self.volume, number)),
                Some(error) => return Err(error).context(format!("restic cannot read MiB {number} of {name}")),
            }
        }
        Ok(is_reachable)
    }

    /// Whether the repository answers. The test reads the file `contents`, which this run of restic has not cached yet.
    /// If that file is damaged, a new restic tries to open the repository instead.
    fn is_reachable(&self, mount: &mut Mount<'_>) -> anyhow::Result<bool> {
        if self.has_gap {
            return Ok(!mount.job.has_lost_ssh() && self.restic.run(&["cat", "--no-lock", "config"]).is_ok());
        }
        mount.ask(|top| open(&top.join(INDEX)).and_then(|mut file| file.read_exact(&mut [0])).is_ok())
    }

    /// Fetches until no piece is left, or restic has to be started again. The end of restic also ends all reads.
    fn fetch_some(&self, mount: &mut Mount<'_>, pieces: &mut Pieces, take: Take<'_>) -> anyhow::Result<Vec<Failure>> {
        let (tell, results) = mpsc::channel();
        let mut buffers = vec![Vec::new(); PARALLEL];
        let mut folders = BTreeSet::new();
        let mut failures = Vec::new();
        let mut in_a_row = 0;
        loop {
            // The limit grows with the damage, so that a lost terabyte takes only a few starts of restic.
            let tolerates_failures = self.salvages && in_a_row < MAX_FAILURES_IN_A_ROW + pieces.failed_once.len();
            let goes_on = failures.is_empty() || tolerates_failures;
            while goes_on && folders.len() <= MAX_FOLDERS && !buffers.is_empty() {
                let Some(number) = pieces.left.pop_front() else { break };
                folders.insert(number / PER_FOLDER);
                let read = self.reader(&mount.top, number);
                let tell = tell.clone();
                let mut piece = buffers.pop().unwrap_or_default();
                thread::Builder::new().spawn(move || {
                    let is_right = read(&mut piece);
                    let _ = tell.send((number, is_right, piece));
                })?;
            }
            // Each read that is under way has a buffer.
            if buffers.len() == PARALLEL {
                return Ok(failures);
            }

            let (number, is_right, piece) = mount.next(&results)?;
            if matches!(is_right, Ok(true)) {
                take(offset_of(number), &piece)?;
                in_a_row = 0;
            } else {
                failures.push(Failure { number, error: is_right.err() });
                in_a_row += 1;
            }
            buffers.push(piece);
        }
    }

    /// A function that reads this piece, and tells whether it is right.
    fn reader(&self, top: &Path, number: usize) -> impl FnOnce(&mut Vec<u8>) -> io::Result<bool> + use<> {
        let hash = self.index.hashes[self.volume][number];
        let length = length_at(self.index.contents.volumes[self.volume].bytes, offset_of(number));
        let folder = top.join(volume_name(self.volume)).join(folder_name(number / PER_FOLDER));
        move |piece| {
            piece.resize(length, 0);
            let path = if hash == UNKNOWN { find(&folder, number) } else { Ok(folder.join(file_name(number, &hash))) };
            match path.and_then(|path| open(&path)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
                opened => {
                    opened?.read_exact(piece)?;
                    Ok(matches(piece, &hash))
                }
            }
        }
    }
}
