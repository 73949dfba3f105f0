//! Disks that half work. A relay between QEMU and nbdkit fails or delays requests, as the files in a folder say:
//!
//! ```text
//! bad-N   the sector at byte N cannot be read. A write to it removes the file, as a disk replaces the sector
//! worn-N  the sector at byte N cannot be written
//! lost-N  the next write to the sector at byte N gets no further than the cache. The file is then renamed to:
//! flush   the next flushes fail, as many as the file says. The last one removes it
//! slow    each request takes as many milliseconds as the file says
//! frozen  each write fails, as on a worn SSD
//! dead    each request fails
//! ```
//!
//! The formats are those of the NBD protocol's `doc/proto.md`. A request fails by being sent with a flag that nbdkit does
//! not know, so the relay never needs to read a reply.

use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::ops::Range;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result, ensure};

use crate::disk::Disk;

/// How an option of the handshake begins: `IHAVEOPT`.
const OPTION: &[u8] = b"IHAV";
const REQUEST: [u8; 4] = 0x2560_9513u32.to_be_bytes();
const READ: u64 = 0;
const WRITE: u64 = 1;
const FLUSH: u64 = 3;
const ZEROS: u64 = 6;
const UNKNOWN_FLAG: u8 = 0x80;
/// The relay ends if QEMU has not connected after this time.
const CONNECTS: Duration = Duration::from_secs(60);

/// Starts a relay for `disk`, and returns the socket at which QEMU finds it. The relay ends with QEMU or nbdkit.
///
/// # Errors
/// The socket or the folder cannot be made.
pub fn start(disk: &Disk) -> Result<PathBuf> {
    let socket = disk.socket.with_extension("relay");
    let folder = disk.image.with_extension("flaws");
    fs::create_dir_all(&folder).with_context(|| folder.display().to_string())?;
    let listener = UnixListener::bind(&socket).with_context(|| socket.display().to_string())?;
    let mut command = Command::new(std::env::current_exe()?);
    command.arg("relay").args([&disk.socket, &folder]).process_group(0);
    command.stdin(OwnedFd::from(listener)).stdout(Stdio::null()).stderr(Stdio::null()).spawn().context("relay")?;
    Ok(socket)
}

/// Serves the one client that comes to the socket on standard input.
///
/// # Errors
/// Either side has closed its connection.
pub fn relay(server: &Path, folder: &Path) -> Result<()> {
    let listener = UnixListener::from(io::stdin().as_fd().try_clone_to_owned()?);
    let began = Instant::now();
    listener.set_nonblocking(true)?;
    let mut client = loop {
        if let Ok((client, _)) = listener.accept() {
            break client;
        }
        ensure!(began.elapsed() < CONNECTS, "no client");
        thread::sleep(Duration::from_millis(20));
    };
    let server = UnixStream::connect(server)?;
    let mut replies = server.try_clone()?;
    let mut back = client.try_clone()?;
    thread::spawn(move || (io::copy(&mut replies, &mut back), back.shutdown(Shutdown::Both)));
    let server = Arc::new(Mutex::new(server));
    let send = move |bytes: &[u8]| server.lock().unwrap_or_else(PoisonError::into_inner).write_all(bytes);
    let mut more = |bytes: &mut Vec<u8>, count: u64| {
        ensure!((&mut client).take(count).read_to_end(bytes)? as u64 == count, "the client has ended");
        Ok(())
    };
    loop {
        let mut bytes = Vec::new();
        more(&mut bytes, 4)?;
        let mut delay = None;
        if bytes == OPTION {
            more(&mut bytes, 12)?;
            let length = number(&bytes[12..]);
            more(&mut bytes, length)?;
        } else if bytes == REQUEST {
            more(&mut bytes, 24)?;
            let kind = number(&bytes[6..8]);
            let offset = number(&bytes[16..24]);
            let length = number(&bytes[24..]);
            more(&mut bytes, if kind == WRITE { length } else { 0 })?;
            if fails(folder, kind, offset..offset + length) {
                bytes[4] |= UNKNOWN_FLAG;
            } else if kind == WRITE {
                let data = bytes.len() - usize::try_from(length)?;
                lose(folder, offset, &mut bytes[data..])?;
            }
            delay = fs::read_to_string(folder.join("slow")).ok().and_then(|text| text.trim().parse().ok());
        }
        let Some(millis) = delay else {
            send(&bytes)?;
            continue;
        };
        let send = send.clone();
        thread::spawn(move || {
            thread::sleep(Duration::from_millis(millis));
            send(&bytes)
        });
    }
}

fn number(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// The files with this prefix that name one of these bytes, each with its byte.
fn flaws(folder: &Path, prefix: &str, bytes: Range<u64>) -> impl Iterator<Item = (PathBuf, u64)> {
    fs::read_dir(folder).into_iter().flatten().flatten().filter_map(move |file| {
        let place = file.file_name().to_str()?.strip_prefix(prefix)?.parse().ok()?;
        bytes.contains(&place).then(|| (file.path(), place))
    })
}

/// Turns the sectors of a write at `offset` into zeros that the disk is going to lose.
fn lose(folder: &Path, offset: u64, data: &mut [u8]) -> Result<()> {
    for (file, place) in flaws(folder, "lost-", offset..offset + data.len() as u64) {
        data.iter_mut().skip(usize::try_from(place - offset)?).take(512).for_each(|byte| *byte = 0);
        fs::rename(file, folder.join("flush"))?;
    }
    Ok(())
}

fn fails(folder: &Path, kind: u64, bytes: Range<u64>) -> bool {
    let mut bad = flaws(folder, "bad-", bytes.clone());
    if folder.join("dead").exists() || ![READ, FLUSH].contains(&kind) && folder.join("frozen").exists() {
        return true;
    }
    if kind == WRITE || kind == ZEROS {
        return flaws(folder, "worn-", bytes).next().is_some() || bad.any(|(file, _)| fs::remove_file(file).is_err());
    }
    kind == READ && bad.next().is_some() || kind == FLUSH && counts_down(&folder.join("flush"))
}

fn counts_down(file: &Path) -> bool {
    match fs::read_to_string(file).map(|text| text.trim().parse::<u32>()) {
        Ok(Ok(left @ 2..)) => fs::write(file, (left - 1).to_string()).is_ok(),
        _ => fs::remove_file(file).is_ok(),
    }
}
