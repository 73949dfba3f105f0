//! Replaces files atomically, so that a crash leaves either the old or the new content. Also opens the files and
//! directories that programs lock, with permissions that keep other users from locking them.

use std::ffi::OsString;
use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

/// Atomically replaces the file at `path` with the output of `write`. After a crash the file has either the whole old
/// or the whole new content. `mode` gives the permissions of the new file, before the umask is applied.
///
/// # Errors
/// The file cannot be written. Then the old one is still there, unless only the last step failed, the fsync of the
/// directory: then the new file is in place, but a crash may bring back the old one.
pub fn replace(path: &Path, mode: u32, write: impl FnOnce(&mut File) -> io::Result<()>) -> io::Result<()> {
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    // The temporary file's name begins with a dot, so that programs which read the whole directory skip it. It contains
    // the process id, because another process may replace the same file at the same time.
    let mut name = OsString::from(".");
    name.push(path.file_name().unwrap_or_default());
    name.push(format!(".{}", std::process::id()));
    let new = directory.join(name);

    let opened = OpenOptions::new().write(true).create(true).truncate(true).mode(mode).open(&new);
    let replaced = opened.and_then(|mut file| {
        write(&mut file)?;
        file.sync_all()?;
        fs::rename(&new, path)?;
        File::open(directory)?.sync_all()
    });
    if replaced.is_err() {
        // Remove the temporary file. Ignore an error, because the file may never have been created.
        let _ = fs::remove_file(&new);
    }
    replaced
}

/// Opens or makes a file to lock. Only its owner may open it from now on, because whoever can read a file can lock it.
///
/// # Errors
/// The file cannot be opened.
pub fn open_lock(path: &Path) -> io::Result<File> {
    let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)?;
    keep_private(&file)?;
    Ok(file)
}

/// Opens or makes a directory to lock, in the same way.
///
/// # Errors
/// The directory cannot be made.
pub fn open_lock_directory(path: &Path) -> io::Result<File> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    let directory = File::open(path)?;
    keep_private(&directory)?;
    Ok(directory)
}

fn keep_private(file: &File) -> io::Result<()> {
    let mode = file.metadata()?.mode();
    if mode & 0o077 != 0 { file.set_permissions(Permissions::from_mode(mode & 0o700)) } else { Ok(()) }
}

/// Removes a file, if it is there.
///
/// # Errors
/// The file is there and cannot be removed.
pub fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    #[test]
    fn a_lock_that_an_older_version_has_left_open_to_all_is_closed_and_stays_the_same_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("lock");
        fs::write(&path, "").unwrap();
        for (path, open) in [(&*path, open_lock as fn(&Path) -> _), (directory.path(), open_lock_directory)] {
            fs::set_permissions(path, Permissions::from_mode(0o755)).unwrap();
            let before = fs::metadata(path).unwrap().ino();
            let after = open(path).unwrap().metadata().unwrap();
            assert_eq!((after.ino(), after.mode() & 0o777), (before, 0o700));
        }
    }

    #[test]
    fn a_file_is_replaced_as_a_whole_or_not_at_all() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        replace(&path, 0o600, |file| file.write_all(b"old")).unwrap();
        let failed = replace(&path, 0o600, |file| {
            file.write_all(b"half")?;
            Err(io::ErrorKind::StorageFull.into())
        });
        assert_eq!(failed.unwrap_err().kind(), io::ErrorKind::StorageFull);
        assert_eq!(fs::read(&path).unwrap(), b"old");
        replace(&path, 0o600, |file| file.write_all(b"new")).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1, "no temporary file is left");
        assert!(replace(&directory.path().join("no/such/file"), 0o600, |_| Ok(())).is_err());
    }
}
