//! Fetches chosen pieces of a backup, many at a time, through `restic mount`. `restic dump` fetches one file after the other
//! and ends at the first damage, and `restic restore` needs room for all of them.

use std::cell::Cell;
use std::collections::{BTreeSet, VecDeque};
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use nix::fcntl::OFlag;

use crate::catalog::Stored;
use crate::pieces::{INDEX, Index, PER_FOLDER, file_name, folder_name, matches, volume_name};
use crate::restic::{Job, Restic};
use crate::view::unmount;
use crate::{TICK, Take, length_at, offset_of};

/// How many pieces a restore fetches at once. restic needs at least three round trips for each.
const PARALLEL: usize = 24;
/// restic's back ends for other sites. Each has five connections by default.
const BACK_ENDS: [&str; 8] = ["azure", "b2", "gs", "rclone", "rest", "s3", "sftp", "swift"];
/// restic keeps each folder that it has shown in its memory, so it is started again after this many.
const FOLDERS: usize = 256;
/// After this many failures in a row, a salvage checks that the repository can still be reached.
const IN_A_ROW: usize = 64;
/// Time between two tries to reach a repository that has gone away.
const AGAIN: Duration = Duration::from_secs(5);

/// The first mount has failed.
#[derive(Debug, thiserror::Error)]
#[error("restic cannot mount the repository; that needs root, and: apt-get install fuse3")]
pub struct NoMount;

/// The pieces of one volume.
#[derive(Debug)]
pub struct Fetch<'a> {
    pub restic: &'a Restic<'a>,
    pub stored: &'a Stored,
    pub index: &'a Index,
    pub volume: usize,
    /// Where to mount. Its name must be unique, and have no blank.
    pub folder: &'a Path,
    /// Go on after a piece that is lost.
    pub salvages: bool,
    /// A mount of this repository has worked, so it is waited for if it goes away.
    pub has_mounted: &'a Cell<bool>,
}

#[derive(Default)]
struct Pieces {
    left: VecDeque<usize>,
    failed_once: BTreeSet<usize>,
    lost: BTreeSet<usize>,
}

/// The number of a piece, and its error. `None`: it is missing or wrong.
type Failure = (usize, Option<io::Error>);

impl<'a> Fetch<'a> {
    /// Gives `take` the pieces with these rising `numbers`, in about that order. Returns the numbers of those that are lost:
    /// two runs of restic could not read them, and could read other data afterwards.
    ///
    /// # Errors
    /// [`NoMount`], the repository stays away, or a piece is lost and this is no salvage.
    pub fn run(&self, numbers: &[usize], take: Take<'_>) -> anyhow::Result<BTreeSet<usize>> {
        let (mut pieces, mut moved) = (Pieces { left: numbers.to_vec().into(), ..Pieces::default() }, Instant::now());
        while let left @ 1.. = pieces.left.len() {
            let is_there = match self.mount() {
                Ok(mut job) => self.fetch_and_judge(&mut job, &mut pieces, take),
                Err(error) if !self.has_mounted.get() => Err(error.context(NoMount)),
                Err(_) => Ok(false),
            };
            unmount(self.folder);
            if is_there? || pieces.left.len() < left {
                moved = Instant::now();
            } else {
                self.restic.await_next_try(moved, AGAIN)?;
            }
        }
        Ok(pieces.lost)
    }

    /// Returns whether the repository could still be read in the end. A failure proves nothing otherwise.
    fn fetch_and_judge(&self, job: &mut Job<'_>, pieces: &mut Pieces, take: Take<'_>) -> anyhow::Result<bool> {
        self.has_mounted.set(true);
        let failures = self.fetch_some(job, pieces, take)?;
        let is_there = failures.is_empty() || self.reads_contents(job)?;
        for (number, error) in failures {
            let name = &self.index.contents.volumes[self.volume].copies[0];
            match error {
                _ if !is_there || pieces.failed_once.insert(number) => pieces.left.push_front(number),
                _ if self.salvages => drop(pieces.lost.insert(number)),
                None => return Err(self.index.wrong_piece(self.volume, number)),
                Some(error) => return Err(error).context(format!("restic cannot read MiB {number} of {name}")),
            }
        }
        Ok(is_there)
    }

    /// That file is known to be sound, and this restic has not read it yet.
    fn reads_contents(&self, job: &mut Job<'_>) -> anyhow::Result<bool> {
        let (path, (tell, result)) = (self.top().join(INDEX), mpsc::channel());
        thread::Builder::new()
            .spawn(move || tell.send(open(&path).and_then(|mut file| file.read_exact(&mut [0])).is_ok()))?;
        next(job, &result)
    }

    fn top(&self) -> PathBuf {
        self.folder.join(format!("ids/{:.8}", self.stored.id))
    }

    fn mount(&self) -> anyhow::Result<Job<'a>> {
        fs::create_dir_all(self.folder)?;
        // The mount names backups by short ids, which may occur twice in a repository.
        let only = format!("--tag=serial={}", self.stored.serial());
        let mut command = self.restic.command(&["mount", "--quiet", "--no-lock", &only]);
        command.args(BACK_ENDS.map(|name| format!("--option={name}.connections={PARALLEL}")));
        let mut job = self.restic.start(command.arg(self.folder).stdout(Stdio::null()))?;
        // A look into the folder would wait for restic, where no signal is noticed.
        let name = format!("/{} ", self.folder.file_name().unwrap_or_default().display());
        while !String::from_utf8_lossy(&fs::read("/proc/self/mounts")?).contains(&name) {
            ensure!(!job.is_done()?, "restic mount has ended");
            thread::sleep(TICK / 5);
        }
        Ok(job)
    }

    /// Fetches until no piece is left, or restic has to be started again. The end of restic also ends all reads.
    fn fetch_some(&self, job: &mut Job<'_>, pieces: &mut Pieces, take: Take<'_>) -> anyhow::Result<Vec<Failure>> {
        let (tell, results) = mpsc::channel();
        let (mut buffers, mut folders) = (vec![Vec::new(); PARALLEL], BTreeSet::new());
        let (mut failures, mut in_a_row) = (Vec::new(), 0);
        loop {
            // The patience grows with the damage, so that a lost terabyte takes only a few starts.
            while (failures.is_empty() || self.salvages && in_a_row < IN_A_ROW + pieces.failed_once.len())
                && folders.len() <= FOLDERS
                && !buffers.is_empty()
                && let Some(number) = pieces.left.pop_front()
            {
                folders.insert(number / PER_FOLDER);
                let (read, tell, mut piece) = (self.reader(number), tell.clone(), buffers.pop().unwrap_or_default());
                thread::Builder::new().spawn(move || drop(tell.send((number, read(&mut piece), piece))))?;
            }
            if buffers.len() == PARALLEL {
                return Ok(failures);
            }
            let (number, is_right, piece) = next(job, &results)?;
            if matches!(is_right, Ok(true)) {
                take(offset_of(number), &piece)?;
                in_a_row = 0;
            } else {
                failures.push((number, is_right.err()));
                in_a_row += 1;
            }
            buffers.push(piece);
        }
    }

    /// A function that reads this piece, and tells whether it is right.
    fn reader(&self, number: usize) -> impl FnOnce(&mut Vec<u8>) -> io::Result<bool> + use<> {
        let hash = self.index.hashes[self.volume][number];
        let length = length_at(self.index.contents.volumes[self.volume].bytes, offset_of(number));
        let mut path = self.top();
        path.extend([volume_name(self.volume), folder_name(number / PER_FOLDER), file_name(number, &hash)]);
        move |piece| {
            piece.resize(length, 0);
            match open(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
                opened => opened?.read_exact(piece).map(|()| matches(piece, &hash)),
            }
        }
    }
}

/// A guest's data must not push the host's own out of the page cache.
fn open(path: &Path) -> io::Result<File> {
    File::options().read(true).custom_flags(OFlag::O_DIRECT.bits()).open(path)
}

/// Waits for a thread that reads from restic.
fn next<T>(job: &mut Job<'_>, results: &mpsc::Receiver<T>) -> anyhow::Result<T> {
    loop {
        if job.has_lost_ssh() {
            // All reads fail then.
            job.stop();
        } else {
            ensure!(!job.is_done()?, "restic mount has ended");
        }
        if let Ok(result) = results.recv_timeout(TICK) {
            return Ok(result);
        }
    }
}
