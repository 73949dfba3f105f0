//! Gives each connected disk a device node with a fixed name in /dev/etherd, such as `e0.1`. The kernel's own name for
//! the disk changes with each connection. A [`Note`] describes one connection and the numbers of its disk.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::sync::Mutex;

use anyhow::Context;
use nines_cli::log;
use nines_sys::blk;
use nix::sys::stat::{Mode, SFlag, makedev, mknod};
use transport::nvme::Note;

use crate::locked;

/// The disks that have a node. Each stays open until its node is gone, so that no other disk gets its numbers.
#[derive(Debug, Default)]
pub struct Devices(Mutex<Vec<(Note, File)>>);

/// The device number of the connection's disk.
fn number(note: &Note) -> Option<u64> {
    let (major, minor) = note.numbers.split_once(':')?;
    Some(makedev(major.parse().ok()?, minor.parse().ok()?))
}

/// Limits the size of the requests to a disk. The initiator takes a disk's optimal size for its longest request, and
/// many USB bridges name 32 MiB. The target fails requests over 4 MiB without announcing that limit (Linux,
/// `drivers/nvme/target/tcp.c`, `nvmet_tcp_map_data`).
fn limit_requests(note: &Note) -> anyhow::Result<()> {
    const LIMIT: &str = "max_sectors_kb";
    for disk in note.disks() {
        let kib = blk::queue(&disk, LIMIT).and_then(|kib| kib.parse::<u64>().ok());
        if kib.is_some_and(|kib| kib > 4096) {
            fs::write(disk.join("queue").join(LIMIT), "1024").context(LIMIT)?;
        }
    }
    Ok(())
}

impl Devices {
    /// Creates the device node and the note's folder for a new connection.
    pub fn add(&self, note: Note) -> anyhow::Result<()> {
        limit_requests(&note)?;
        let mut open = locked(&self.0);
        let node = transport::devices().join(&note.name.export);
        let new = transport::devices().join(".new");
        let number = number(&note).context("cannot read the NVMe disk's device number")?;
        fs::create_dir_all(transport::devices())?;
        let _ = fs::remove_file(&new);
        mknod(&new, SFlag::S_IFBLK, Mode::S_IRUSR | Mode::S_IWUSR, number).context("mknod")?;
        let file = File::open(&new)?;
        anyhow::ensure!(note.is_live(), "the NVMe/TCP connection broke right after it was made");
        fs::rename(&new, node)?;

        fs::create_dir_all(note.folder())?;
        fs::write(note.folder().join("dev"), &note.numbers)?;
        open.push((note, file));
        Ok(())
    }

    /// Removes the nodes of broken connections, and their notes once no volume has the disk.
    pub fn tidy(&self) {
        let mut open = locked(&self.0);
        let mut closing = Vec::new();
        let (live, broken): (Vec<_>, Vec<_>) = Note::all().into_iter().partition(Note::is_live);
        for note in broken {
            let node = transport::devices().join(&note.name.export);
            let has_successor = live.iter().any(|it| it.name.export == note.name.export);
            if !has_successor && fs::metadata(&node).is_ok_and(|node| Some(node.rdev()) == number(&note)) {
                let _ = fs::remove_file(node);
                log(format_args!("{}: the connection to {} has broken", note.name.export, note.name.target));
            }
            // The note stays for one more round, because a table with the disk may be being loaded.
            let count = closing.len();
            closing.extend(open.extract_if(.., |(it, _)| *it == note));
            let was_open = closing.len() > count;
            if !was_open && note.users().is_ok_and(|users| users.is_empty()) {
                let _ = fs::remove_dir_all(note.folder());
            }
        }
    }
}
