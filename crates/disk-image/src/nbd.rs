//! Reads the disk inside an image at any offset, whatever the image's format is. It starts qemu-nbd for the image, and
//! is a minimal NBD client. See the NBD project's `doc/proto.md`.

use std::io::{Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::process::{Child, Stdio};

use anyhow::{Context, ensure};

use crate::format::Refusal;
use crate::qemu::{READ_TIMEOUT, limited};

/// The flags "fixed newstyle" and "no zeroes", and the option that chooses the export without a name.
const CHOICE: &[u8] = b"\0\0\0\x03IHAVEOPT\0\0\0\x01\0\0\0\0";
/// A request up to its offset.
const READ: &[u8] = b"\x25\x60\x95\x13\0\0\0\0a handle";

/// A connection to a qemu-nbd of its own.
pub struct Reader {
    stream: UnixStream,
    server: Child,
    /// The size of the disk in bytes.
    pub size: u64,
}

impl Reader {
    /// `work` is a private folder. The server ends with its connection, also if this process is killed.
    pub fn open(source: &str, work: &Path) -> anyhow::Result<Self> {
        let socket = work.join("nbd");
        let listener = UnixListener::bind(&socket)?;
        let stream = UnixStream::connect(&socket)?;
        std::fs::remove_file(socket)?;
        stream.set_read_timeout(Some(READ_TIMEOUT))?;
        let server = limited("env LISTEN_PID=$$ LISTEN_FDS=1 qemu-nbd --read-only 3<&0")
            .arg(source)
            .stdin(OwnedFd::from(listener))
            .stderr(Stdio::null())
            .spawn()?;
        let mut reader = Self { stream, server, size: 0 };

        let _greeting = reader.receive::<18>()?;
        reader.stream.write_all(CHOICE)?;
        reader.size = u64::from_be_bytes(reader.receive()?);
        let _flags = reader.receive::<2>()?;
        Ok(reader)
    }

    fn receive<const N: usize>(&self) -> anyhow::Result<[u8; N]> {
        let mut bytes = [0; N];
        (&self.stream).read_exact(&mut bytes).context("qemu-nbd")?;
        Ok(bytes)
    }

    /// Fewer bytes come at the end of the disk.
    pub fn read(&self, offset: u64, length: u32) -> anyhow::Result<Vec<u8>> {
        let length = u32::try_from(self.size.saturating_sub(offset)).map_or(length, |left| left.min(length));
        let mut bytes = vec![0; length as usize];
        if length > 0 {
            (&self.stream).write_all(&[READ, &offset.to_be_bytes(), &length.to_be_bytes()].concat())?;
            let reply = self.receive::<16>()?;
            let error = &reply[4..8];
            ensure!(error == [0; 4], Refusal::Incomplete);
            (&self.stream).read_exact(&mut bytes).context("qemu-nbd")?;
        }
        Ok(bytes)
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}
