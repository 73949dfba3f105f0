//! For `domu-restore --salvage`: rebuilds the index of a backup whose file `contents` is damaged, as far as possible.
//!
//! One damaged blob can hit several backups, because they share the unchanged parts of that file. But the pieces can be
//! restored without it: their folders tell the volumes' sizes, and restic checks their bytes.

use std::fs;
use std::io::{self, BufReader};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use nines_cli::No;
use nines_proto::records::Volume;
use serde_json::Value;

use crate::catalog::Stored;
use crate::contents::{Contents, Saved};
use crate::mount::{Mount, NoMount, open};
use crate::pieces::{Hash, INDEX, Index, PER_FOLDER, UNKNOWN, VERSION, volume_name};
use crate::restic::Restic;
use crate::{PIECE, offset_of};

/// A salvage reads this many hashes at a time, and loses all of them if the read fails. That is about one blob of restic.
const HASHES: usize = 1 << 15;

/// The part of the file `contents` that is lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Gap {
    /// Some hashes are lost, and are [`UNKNOWN`] in the index.
    Hashes,
    /// All hashes, the domain file and the names of the volumes are lost. The volumes are called `unknown/volumeN`.
    Table,
}

/// Returns the index, and which part of it is lost. That is `None` if the file could be read whole this time. `folder`
/// is where to mount.
///
/// # Errors
/// [`NoMount`], the connection breaks, or the backup's folders are damaged too.
pub fn read(restic: &Restic<'_>, stored: &Stored, folder: &Path) -> anyhow::Result<(Index, Option<Gap>)> {
    let mut mount = Mount::new(restic, stored, folder).map_err(NoMount::explain)?;
    let own = stored.clone();
    let remains = mount.ask(move |top| match with_table(top) {
        Err(error) if error.is::<No>() || error.is::<io::Error>() => {
            let index = without_table(top, &own)
                .context("neither the backup's table of contents nor its directories can be read")?;
            Ok((index, Some(Gap::Table)))
        }
        read => read,
    })?;
    ensure!(!mount.job.has_lost_ssh(), "the connection to the repository has broken: try again");
    drop(mount);

    let (mut index, mut gap) = remains?;
    if gap == Some(Gap::Table) {
        let sizes = |contents: &Contents| contents.volumes.iter().map(|saved| saved.bytes).collect::<Vec<_>>();
        let mut table = first_parts(restic, stored);
        // An outage must not cost the table.
        if table.is_err() {
            restic.run(&["cat", "--no-lock", "config"]).context("the repository is out of reach: try again")?;
            table = first_parts(restic, stored);
        }
        if let Some(contents) = table.ok().filter(|table| sizes(table) == sizes(&index.contents)) {
            index.contents = contents;
            gap = Some(Gap::Hashes);
        }
    }
    Ok((index, gap))
}

/// Reads the table from the file's first blobs. If restic's index lacks any blob of a file, its mount does not open the file,
/// and from version 0.17 on its dump ends before the first byte.
fn first_parts(restic: &Restic<'_>, stored: &Stored) -> anyhow::Result<Contents> {
    let blob = |id: &str| restic.run(&["cat", "--quiet", "--no-lock", "blob", id.trim_start_matches('-')]);
    let tree: Value = serde_json::from_slice(&blob(&stored.tree)?)?;
    let file = tree["nodes"].as_array().into_iter().flatten().find(|node| node["name"] == INDEX);
    let ids = file.and_then(|file| file["content"].as_array()).into_iter().flatten().filter_map(Value::as_str);
    // A blob has at least 512 KiB, so two have any table.
    let bytes = ids.take(2).map_while(|id| blob(id).ok()).collect::<Vec<_>>().concat();
    let (contents, _length) = Contents::read(&mut &bytes[..], VERSION)?;
    Ok(contents)
}

/// Reads the index of the backup in the folder `top`, if at least its table of contents is intact.
fn with_table(top: &Path) -> anyhow::Result<(Index, Option<Gap>)> {
    let file = open(&top.join(INDEX))?;
    let (contents, start) = Contents::read(&mut BufReader::new(&file), VERSION)?;
    let pieces = || contents.volumes.iter().map(|saved| saved.bytes.div_ceil(PIECE as u64));
    let length = start + pieces().sum::<u64>() * size_of::<Hash>() as u64;
    ensure!(length <= file.metadata()?.len(), No("the backup's list of checksums is too short".into()));
    let mut hashes: Vec<_> = pieces().map(|count| (0..count).map(|_| UNKNOWN).collect::<Vec<_>>()).collect();
    let gap = read_hashes(&mut hashes, |part, offset| file.read_exact_at(part, start + offset));
    Ok((Index { contents, hashes }, gap))
}

/// `read` fills its buffer from an offset in the list.
fn read_hashes(hashes: &mut [Vec<Hash>], read: impl Fn(&mut [u8], u64) -> io::Result<()>) -> Option<Gap> {
    let mut offset = 0;
    let mut gap = None;
    for part in hashes.iter_mut().flat_map(|own| own.chunks_mut(HASHES)) {
        if read(part.as_flattened_mut(), offset).is_err() {
            part.fill(UNKNOWN);
            gap = Some(Gap::Hashes);
        }
        offset += size_of_val(part) as u64;
    }
    gap
}

/// Makes an index from the backup's folders alone.
fn without_table(top: &Path, stored: &Stored) -> io::Result<Index> {
    let name = stored.name().unwrap_or_default().into();
    let mut index =
        Index { contents: Contents { name, time: stored.seconds(), ..Contents::default() }, hashes: vec![] };
    // Each entry but `contents` is a volume.
    let (_, volumes) = last_entry(top)?;
    for lv in (0..volumes).map(volume_name) {
        let (folder, folders) = last_entry(&top.join(&lv))?;
        let (file, files) = last_entry(&folder)?;
        let last = folders * PER_FOLDER + files;
        let bytes = offset_of(last) + file.metadata()?.len().clamp(1, PIECE as u64);
        let copies = vec![Volume { vg: "unknown".into(), lv }];
        index.contents.volumes.push(Saved { copies, bytes, raid1: true, host: 0 });
        index.hashes.push(vec![UNKNOWN; last + 1]);
    }
    Ok(index)
}

/// The last entry of a folder, and how many others it has.
fn last_entry(folder: &Path) -> io::Result<(PathBuf, usize)> {
    let paths = fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    let last = paths.iter().max().ok_or(io::ErrorKind::NotFound)?;
    Ok((last.clone(), paths.len() - 1))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pieces::{file_name, folder_name};

    #[test]
    fn a_bad_place_in_the_list_costs_only_the_hashes_around_it() {
        let mut hashes = vec![vec![UNKNOWN; 2 * HASHES + 1], vec![UNKNOWN; 3]];
        let gap = read_hashes(&mut hashes, |part, offset| {
            let first = usize::try_from(offset).unwrap() / size_of::<Hash>();
            part.fill(u8::try_from(first % 251).unwrap() + 1);
            if first == HASHES { Err(io::ErrorKind::Other.into()) } else { Ok(()) }
        });
        let all = hashes.concat();
        let runs: Vec<_> = all.chunk_by(|one, next| one == next).map(|run| (run[0][0], run.len())).collect();
        assert_eq!((gap, runs), (Some(Gap::Hashes), vec![(1, HASHES), (0, HASHES), (26, 1), (27, 3)]));
    }

    #[test]
    fn the_folders_tell_the_size_of_each_volume() {
        let top = tempfile::tempdir().unwrap();
        let sizes = [512, 256 << 20, (257 << 20) + 4096];
        fs::write(top.path().join(INDEX), "").unwrap();
        for (volume, bytes) in sizes.into_iter().enumerate() {
            for (number, (_, length)) in crate::spans(bytes).enumerate() {
                let folder = top.path().join(volume_name(volume)).join(folder_name(number / PER_FOLDER));
                fs::create_dir_all(&folder).unwrap();
                fs::File::create(folder.join(file_name(number, &[9; 20]))).unwrap().set_len(length as u64).unwrap();
            }
        }
        let Index { contents, hashes } = without_table(top.path(), &Stored::default()).unwrap();
        assert_eq!(contents.volumes.iter().map(|saved| saved.bytes).collect::<Vec<_>>(), sizes);
        assert_eq!(hashes.iter().map(Vec::len).collect::<Vec<_>>(), [1, 256, 258]);
    }
}
