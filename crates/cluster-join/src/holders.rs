//! Records which programs may have locks or keys through their connections. The file survives a restart of the daemon,
//! but not a reboot.
//!
//! A program is recorded before it gets its first lock. So after a crash, the new daemon knows which programs may still
//! use the locks that it is about to release. [`crate::survivors`] finds these programs.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, Write};
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::thread;

use nines_sys::proc::Process;
use nix::sched::{CloneFlags, setns};
use nix::sys::socket::{AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, recv, sendto, socket};
use nix::sys::stat::fstat;

/// When the file is longer than this, in bytes, it is rewritten with only the lines that still count.
const REWRITE_ABOVE_BYTES: u64 = 64 << 10;
/// A line that begins with this says that the program no longer has locks or keys.
const GONE: &str = "- ";

/// A program that may have locks or keys through its connection.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Holder {
    pub connection: u64,
    pub pid: i32,
    /// When the program started, in clock ticks since boot. This distinguishes it from a later process with the same
    /// `pid`.
    pub start: u64,
    /// The inode number of the program's socket, or 0 if the kernel does not report it.
    pub socket: u64,
}

/// The path of the file, for the daemon that listens at `socket`.
#[must_use]
pub fn file(socket: &Path) -> PathBuf {
    let mut name = socket.as_os_str().to_owned();
    name.push(".holders");
    name.into()
}

/// The open holders file. Each change appends a line to it.
#[derive(Debug)]
pub struct Holders {
    path: PathBuf,
    file: File,
    /// The bytes that were appended since the file was last rewritten.
    length: u64,
    /// The programs that may have locks or keys, by connection.
    known: BTreeMap<u64, Holder>,
    /// The programs of all open connections that were ever in `known`. They are kept, so that the kernel is asked about
    /// each connection only once.
    seen: BTreeMap<u64, Holder>,
    /// The programs that earlier runs of the daemon have recorded.
    former: Vec<Holder>,
}

impl Holder {
    fn line(&self) -> String {
        format!("{} {} {} {}\n", self.connection, self.pid, self.start, self.socket)
    }

    fn parse(line: &str) -> Option<Self> {
        let mut numbers = line.split(' ');
        let connection = numbers.next()?.parse().ok()?;
        let pid = numbers.next()?.parse().ok()?;
        let start = numbers.next()?.parse().ok()?;
        let socket = numbers.next()?.parse().ok()?;
        Some(Self { connection, pid, start, socket })
    }
}

/// Reads the programs of the previous runs in this boot.
///
/// # Errors
/// The file exists and cannot be read.
pub fn read(socket: &Path) -> io::Result<Vec<Holder>> {
    let mut text = String::new();
    match File::open(file(socket)) {
        Ok(file) => file.take(16 << 20).read_to_string(&mut text)?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let mut holders: Vec<Holder> = Vec::new();
    for line in text.lines() {
        let Some(holder) = Holder::parse(line.trim_start_matches(GONE)) else { continue };
        holders.retain(|known| *known != holder);
        if !line.starts_with(GONE) {
            holders.push(holder);
        }
    }
    Ok(holders)
}

impl Holders {
    /// Starts a new file for the daemon that listens at `socket`. It lists only `former`, the result of [`read`].
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn open(socket: &Path, former: Vec<Holder>) -> io::Result<Self> {
        let path = file(socket);
        let file = Self::write(&path, &former)?;
        // The first question makes the kernel load unix_diag. Otherwise the first lock, perhaps a failover's, would wait.
        ask_for_peer(1);
        Ok(Self { path, file, length: 0, known: BTreeMap::new(), seen: BTreeMap::new(), former })
    }

    /// Replaces the file with a new one that has only `holders`.
    fn write<'a>(path: &Path, holders: impl IntoIterator<Item = &'a Holder>) -> io::Result<File> {
        let mut new = path.as_os_str().to_owned();
        new.push(".new");
        let mut file = OpenOptions::new().create(true).truncate(true).write(true).mode(0o600).open(&new)?;
        let text: String = holders.into_iter().map(Holder::line).collect();
        file.write_all(text.as_bytes())?;
        fs::rename(&new, path)?;
        Ok(file)
    }

    fn add(&mut self, line: &str) -> io::Result<()> {
        self.length += line.len() as u64;
        if self.length > REWRITE_ABOVE_BYTES {
            self.file = Self::write(&self.path, self.former.iter().chain(self.known.values()))?;
            self.length = 0;
            return Ok(());
        }
        self.file.write_all(line.as_bytes())
    }

    /// Remembers that the program behind `connection` may be given a lock.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn note(&mut self, connection: u64, pid: i32, stream: &impl AsFd) -> io::Result<()> {
        if self.known.contains_key(&connection) {
            return Ok(());
        }
        let identify = || Holder {
            connection,
            pid,
            start: Process::read(pid).map_or(0, |process| process.start),
            socket: other_end(stream).unwrap_or(0),
        };
        let holder = self.seen.entry(connection).or_insert_with(identify).clone();
        let line = holder.line();
        self.known.insert(connection, holder);
        self.add(&line)
    }

    /// The program behind `connection`, if the connection may have locks or keys.
    #[must_use]
    pub fn get(&self, connection: u64) -> Option<&Holder> {
        self.known.get(&connection)
    }

    /// Notes that the connection no longer has locks or keys.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn forget(&mut self, connection: u64) -> io::Result<()> {
        match self.known.remove(&connection) {
            Some(_) if self.known.is_empty() && self.former.is_empty() => self.clear(),
            Some(holder) => self.add(&format!("{GONE}{}", holder.line())),
            None => Ok(()),
        }
    }

    /// Notes that the connection is closed.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn closed(&mut self, connection: u64) -> io::Result<()> {
        self.seen.remove(&connection);
        self.forget(connection)
    }

    /// Forgets the programs of previous runs, which have ended.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn forget_former(&mut self) -> io::Result<()> {
        self.former.clear();
        self.file = Self::write(&self.path, self.known.values())?;
        self.length = 0;
        Ok(())
    }

    fn clear(&mut self) -> io::Result<()> {
        self.length = 0;
        self.file.set_len(0)?;
        self.file.rewind()
    }
}

/// The inode number of the socket at the other end of a Unix connection, as `/proc/PID/fd` shows it.
fn other_end(stream: &impl AsFd) -> Option<u64> {
    let ours = u32::try_from(fstat(stream).ok()?.st_ino).ok()?;
    ask_for_peer(ours).or_else(|| {
        // The kernel answers only about sockets in the network namespace of the thread that asks. A client may be in
        // another namespace.
        let network = nines_sys::proc::network_of(stream.as_fd()).ok()?;
        let ask = move || {
            setns(network, CloneFlags::CLONE_NEWNET).ok()?;
            ask_for_peer(ours)
        };
        let thread = thread::Builder::new().name("network".into()).spawn(ask).ok()?;
        thread.join().ok()?
    })
}

/// Asks the kernel for the other end of the socket `ours`. `struct unix_diag_req` and `struct unix_diag_msg` are in
/// `linux/unix_diag.h`.
fn ask_for_peer(ours: u32) -> Option<u64> {
    const BY_FAMILY: u16 = 20;
    const REQUEST: u16 = 1;
    const SHOW_PEER: u32 = 4;
    const PEER: u16 = 2;
    let mut request = Vec::with_capacity(40);
    request.extend(40u32.to_ne_bytes());
    request.extend([BY_FAMILY, REQUEST].into_iter().flat_map(u16::to_ne_bytes));
    request.extend([0; 8]);
    request.extend([1, 0, 0, 0]); // AF_UNIX
    request.extend([u32::MAX, ours, SHOW_PEER, u32::MAX, u32::MAX].into_iter().flat_map(u32::to_ne_bytes));
    let kernel = socket(AddressFamily::Netlink, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::NetlinkSockDiag);
    let kernel = kernel.ok()?;
    sendto(kernel.as_raw_fd(), &request, &NetlinkAddr::new(0, 0), MsgFlags::empty()).ok()?;
    let mut answer = [0; 512];

    // The kernel queues its answer before `sendto` returns, so there is no need to wait.
    let length = recv(kernel.as_raw_fd(), &mut answer, MsgFlags::MSG_DONTWAIT).ok()?;
    let answer = answer.get(..length)?;
    if u16::from_ne_bytes(answer.get(4..6)?.try_into().ok()?) != BY_FAMILY {
        return None;
    }
    let mut attributes = answer.get(32..)?;
    while let Some(header) = attributes.get(..4) {
        let length = usize::from(u16::from_ne_bytes([header[0], header[1]]));
        if u16::from_ne_bytes([header[2], header[3]]) == PEER {
            return Some(u64::from(u32::from_ne_bytes(attributes.get(4..8)?.try_into().ok()?)));
        }
        attributes = attributes.get(length.max(4).next_multiple_of(4)..)?;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::sched::unshare;
    use std::os::unix::net::UnixStream;

    #[test]
    fn the_other_end_of_a_connection_is_found_by_its_number() {
        let (one, other) = UnixStream::pair().unwrap();
        assert_eq!(other_end(&one), Some(fstat(&other).unwrap().st_ino));
    }

    #[test]
    fn the_other_end_is_found_from_another_network_namespace() {
        let (one, other) = UnixStream::pair().unwrap();
        let identify = move || {
            // Only root can make a network namespace. For other users, this part of the test is left out.
            unshare(CloneFlags::CLONE_NEWNET).ok().map(|()| other_end(&one))
        };
        if let Some(found) = thread::spawn(identify).join().unwrap() {
            assert_eq!(found, Some(fstat(&other).unwrap().st_ino));
        }
    }

    #[test]
    fn who_may_hold_a_lock_is_known_to_the_next_run_and_who_gave_it_back_is_not() {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("socket");
        assert_eq!(read(&socket).unwrap(), []);
        let mut holders = Holders::open(&socket, Vec::new()).unwrap();
        let (one, other) = UnixStream::pair().unwrap();
        let pid = i32::try_from(std::process::id()).unwrap();
        holders.note(1, pid, &one).unwrap();
        holders.note(2, pid, &one).unwrap();
        let found = read(&socket).unwrap();
        assert_eq!(
            found.iter().map(|holder| (holder.connection, holder.pid)).collect::<Vec<_>>(),
            [(1, pid), (2, pid)]
        );
        assert_eq!(found[0].socket, fstat(&other).unwrap().st_ino);
        holders.forget(1).unwrap();
        let left: Vec<u64> = read(&socket).unwrap().iter().map(|holder| holder.connection).collect();
        assert_eq!(left, [2]);
        holders.forget(2).unwrap();
        assert_eq!(read(&socket).unwrap(), []);
    }
}
