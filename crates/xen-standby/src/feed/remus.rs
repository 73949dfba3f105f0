//! Runs `xl remus`, which suspends the guest again and again and writes a checkpoint into a pipe each time. This file
//! reads the checkpoints, and turns them into the stream of a migration that has not ended yet.
//!
//! So the other host runs a plain `xl migrate-receive`. That starts the domain only when it is told to, and destroys it
//! at any other end of its input. With its option for Remus, `-r`, it would start the domain at that end.
//!
//! xl resumes the guest as soon as it has written a checkpoint. A small pipe makes xl block before that, which lets the
//! feed end the epoch while the guest is still suspended.

use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::process::Stdio;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use nines_sys::poll::poll_until;
use nix::fcntl::{FcntlArg, fcntl};
use nix::poll::{PollFd, PollFlags};
use xen_host::handshake::BANNER;
use xen_host::notes::RunDir;
use xen_host::program::Process;
use xen_host::stream::{CHECKPOINT, Edge, Reader, Record};
use xen_host::transport::{Stream, Transport};
use xen_host::xl::Xl;

/// The size of xl's pipe between two checkpoints.
const NARROW_PIPE: u16 = 32 << 10;
/// The pipe's size within a checkpoint, while the guest stands still. A full pipe costs two task switches each time.
const WIDE_PIPE: u32 = 4 << 20;
/// The pipe's size during the first copy of all memory, whose rounds are timed by what is read.
const FIRST_COPY_PIPE: u32 = 256 << 10;
/// The most bytes that xl can write before the feed takes any: into the narrow pipe and into the reader's buffer. For a
/// longer checkpoint, the guest stays suspended until the feed reads it.
pub const READ_AHEAD: usize = 2 * NARROW_PIPE as usize;
/// How long xl may take to start, and to go on within a checkpoint.
const XL_TIMEOUT: Duration = Duration::from_secs(60);

/// A part of a checkpoint.
pub enum Part<'a> {
    /// Pages, and all that comes before the first of them.
    Memory(&'a [u8]),
    /// The state of the CPUs. Only that of the last checkpoint is needed.
    State(&'a [u8]),
}

/// A running `xl remus`. Dropping this value makes xl fail at its next write, and resume the guest.
#[derive(Debug)]
pub struct Remus {
    pub pid: u32,
    pipe: BufReader<File>,
    reader: Reader,
    /// The bytes of the stream's present record that have not been passed on yet.
    record: Vec<u8>,
    /// The stream's first pages of memory have been read.
    has_pages: bool,
    /// Whether [`READ_AHEAD`] holds for the next checkpoint. It does not if that began before the last one was read.
    pub is_narrow: bool,
    /// xl's input, and the connection to the transport command that xl has started. They only have to stay open.
    _command: (File, UnixStream),
}

impl Remus {
    /// Starts xl for the domain `name` with this `id`. `epoch` is in milliseconds.
    pub fn start(run: &RunDir, name: &str, id: u32, epoch: u32) -> anyhow::Result<Self> {
        let transport = Transport::listen(&run.transport(name))?;
        // "Rune" is xl's word for the command that carries the stream, in place of ssh.
        let rune = transport.rune(&std::env::current_exe()?.with_file_name("xen-domctl"))?;
        // Debian's xl can hold neither writes (-d) nor packets (-n), and calls that unsafe (-F).
        let words = ["remus", "-F", "-d", "-n", "-u", "-i", &epoch.to_string(), "-s", "", &id.to_string(), &rune];
        let mut command = Xl::from_env().program.command(&words);
        // xl tells of each checkpoint, and each orderly end is an error to it. So its messages stay out of the log.
        let mut file = File::create(run.hidden(&format!("{name}.remus")))?;
        let (messages, stderr) = std::io::pipe()?;
        command.stdin(Stdio::null()).stderr(stderr);
        let mut xl = Process::start(command, "xl")?;
        let pid = xl.group.leader.id();

        let mut fds = [transport.as_fd(), xl.group.as_fd()].map(|fd| PollFd::new(fd, PollFlags::POLLIN));
        let has_event = poll_until(&mut fds, Some(Instant::now() + XL_TIMEOUT))?;
        let has_connected = has_event && fds[0].any() == Some(true);
        thread::Builder::new().name("xl".into()).spawn(move || {
            let lines = BufReader::new(messages).lines().map_while(Result::ok);
            for line in lines.filter(|line| !line.contains("progress:")) {
                let _ = writeln!(file, "{line}");
            }
            xl.wait()
        })?;
        ensure!(has_connected, "xl remus does not start");

        let Stream { from_xl, mut to_xl, command } = transport.accept()?;
        to_xl.write_all(BANNER)?;
        let mut pipe = BufReader::with_capacity(WIDE_PIPE as usize, from_xl);
        let record = header(&mut pipe).context("cannot read the start of xl remus's stream")?;
        let mut reader = Reader::default();
        reader.advance(&mut &record[..])?;
        Ok(Self { pid, pipe, reader, record, has_pages: false, is_narrow: false, _command: (to_xl, command) })
    }

    /// Waits until xl writes or ends, at most `limit`. Between two checkpoints it writes only once the guest is suspended.
    pub fn writes_within(&self, limit: Duration) -> std::io::Result<bool> {
        let fd = PollFd::new(self.pipe.get_ref().as_fd(), PollFlags::POLLIN);
        Ok(!self.pipe.buffer().is_empty() || poll_until(&mut [fd], Some(Instant::now() + limit))?)
    }

    /// Whether an epoch has failed to end by the `deadline`, after so many checkpoints were `tried` for it.
    pub fn is_overdue(&self, deadline: Instant, tried: u32) -> std::io::Result<bool> {
        if Instant::now() < deadline {
            return Ok(false);
        }
        // This thread may have been held up while xl's first checkpoint waited.
        Ok(tried > 0 || !self.writes_within(Duration::ZERO)?)
    }

    /// Reads up to the end of a checkpoint.
    pub fn checkpoint(&mut self, mut take: impl FnMut(Part<'_>) -> anyhow::Result<()>) -> anyhow::Result<()> {
        self.resize(if self.has_pages { WIDE_PIPE } else { FIRST_COPY_PIPE });
        loop {
            match self.next_record(&mut take)? {
                Record::CheckpointEnd => break,
                Record::Libxc(CHECKPOINT) => {}
                Record::Libxc(_) if self.has_pages => take(Part::State(&self.record))?,
                Record::Libxl(kind) if self.has_pages => {
                    bail!("xl remus has written an unexpected record of type {kind}")
                }
                record => {
                    self.has_pages |= matches!(record, Record::Pages { .. });
                    take(Part::Memory(&self.record))?;
                }
            }
            self.record.clear();
        }
        self.record.clear();
        let has_shrunk = self.resize(NARROW_PIPE.into());
        self.is_narrow = has_shrunk && self.pipe.buffer().len() <= NARROW_PIPE.into();
        Ok(())
    }

    /// Sets the pipe's size, and returns whether that has worked. The kernel refuses a size that the contents exceed.
    fn resize(&self, bytes: u32) -> bool {
        fcntl(self.pipe.get_ref(), FcntlArg::F_SETPIPE_SZ(bytes.cast_signed())).is_ok()
    }

    /// Passes pages on as they come. What is left of the record stays in `self.record`.
    fn next_record(&mut self, mut take: impl FnMut(Part<'_>) -> anyhow::Result<()>) -> anyhow::Result<Record> {
        let mut is_pages = false;
        loop {
            let mut rest = self.pipe.buffer();
            let edge = self.reader.advance(&mut rest)?;
            let taken = self.pipe.buffer().len() - rest.len();
            self.record.extend_from_slice(&self.pipe.buffer()[..taken]);
            self.pipe.consume(taken);
            match edge {
                Some(Edge::End(record)) => return Ok(record),
                Some(Edge::Start(record)) => is_pages = matches!(record, Record::Pages { .. }),
                None => {
                    if is_pages {
                        take(Part::Memory(&self.record))?;
                        self.record.clear();
                    }
                    ensure!(self.writes_within(XL_TIMEOUT)?, "xl remus makes no progress");
                    ensure!(!self.pipe.fill_buf()?.is_empty(), "xl remus has ended");
                }
            }
        }
    }
}

/// Reads xl's header, and gives each disk of the configuration in it the default script by name. libxl then does not
/// look for the disks before it attaches them (`libxl__device_disk_set_backend`), so the twin can wait without any.
fn header(pipe: &mut impl Read) -> anyhow::Result<Vec<u8>> {
    let mut start = [0; 44];
    let mut lengths = [[0; 4]; 2];
    pipe.read_exact(&mut start)?;
    pipe.read_exact(lengths.as_flattened_mut())?;
    let text = std::io::read_to_string(pipe.take(u32::from_le_bytes(lengths[1]).into()))?;
    // libxl needs some keys before others, so the order must stay. Within a string each quote has a backslash.
    let text =
        text.replace(r#""script": "block","#, "").replace(r#""pdev_path":"#, r#""script": "block", "pdev_path":"#);
    let length = u32::try_from(text.len())?;
    Ok([&start, &(length + 4).to_le_bytes()[..], &length.to_le_bytes(), text.as_bytes()].concat())
}

#[cfg(test)]
mod tests {
    use std::os::fd::OwnedFd;

    use super::*;

    #[test]
    fn a_checkpoint_that_has_waited_for_a_held_up_feed_is_not_overdue() {
        let (from_xl, mut xl) = std::io::pipe().unwrap();
        let remus = Remus {
            pid: 0,
            pipe: BufReader::new(OwnedFd::from(from_xl).into()),
            reader: Reader::default(),
            record: Vec::new(),
            has_pages: true,
            is_narrow: true,
            _command: (tempfile::tempfile().unwrap(), UnixStream::pair().unwrap().0),
        };
        let deadline = Instant::now();
        assert!(!remus.is_overdue(deadline + XL_TIMEOUT, 0).unwrap());
        assert!(remus.is_overdue(deadline, 0).unwrap());

        xl.write_all(b"pages").unwrap();
        assert!(!remus.is_overdue(deadline, 0).unwrap());
        assert!(remus.is_overdue(deadline, 1).unwrap(), "checkpoints that never end the epoch do not count");
    }
}
