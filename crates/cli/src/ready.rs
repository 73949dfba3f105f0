//! Reports that a daemon is ready, to the program that started it.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;

/// Where a daemon reports that it is ready: to a file descriptor from the command line, which gets a newline and is
/// closed (`--ready-fd N`, as in s6), and to the socket in `$NOTIFY_SOCKET` (systemd).
#[derive(Debug, Default)]
pub struct Ready {
    fd: Option<u32>,
}

impl Ready {
    /// `fd` is the number after `--ready-fd`.
    #[must_use]
    pub fn new(fd: Option<u32>) -> Self {
        Self { fd }
    }

    /// Reports that the daemon is ready.
    ///
    /// # Errors
    /// The descriptor is not open for writing, or the notify socket refuses the message.
    pub fn announce(self) -> io::Result<()> {
        self.open()?.announce()
    }

    /// Opens the descriptor and the socket now, for a program that can no longer open files when it is ready.
    ///
    /// # Errors
    /// The descriptor is not open for writing, or there is no such socket.
    pub fn open(self) -> io::Result<Announcement> {
        // /proc/self/fd reopens the same pipe without taking ownership of a raw descriptor.
        let mut pipe = None;
        if let Some(fd) = self.fd {
            let file = File::options().write(true).open(format!("/proc/self/fd/{fd}"));
            let file = file.map_err(|error| fd_error(fd, &error))?;
            pipe = Some((fd, file));
        }
        let mut socket = None;
        if let Some(path) = std::env::var_os("NOTIFY_SOCKET").map(PathBuf::from)
            && path.is_absolute()
        {
            let unbound = UnixDatagram::unbound()?;
            unbound.connect(path)?;
            socket = Some(unbound);
        }
        Ok(Announcement { pipe, socket })
    }
}

/// The report that the daemon is ready. Its file descriptor and socket are open already, so a daemon that can no longer
/// open files can still send it.
#[derive(Debug)]
pub struct Announcement {
    /// The number that `--ready-fd` has given, for messages, and the open pipe.
    pipe: Option<(u32, File)>,
    socket: Option<UnixDatagram>,
}

impl Announcement {
    /// Reports that the daemon is ready.
    ///
    /// # Errors
    /// Nobody reads the pipe, or the notify socket refuses the message.
    pub fn announce(self) -> io::Result<()> {
        if let Some((fd, mut pipe)) = self.pipe {
            pipe.write_all(b"\n").map_err(|error| fd_error(fd, &error))?;
        }
        if let Some(socket) = self.socket {
            socket.send(b"READY=1")?;
        }
        Ok(())
    }
}

fn fd_error(fd: u32, error: &io::Error) -> io::Error {
    io::Error::other(format!("--ready-fd {fd}: {error}"))
}
