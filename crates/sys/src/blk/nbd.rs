//! Attaches a socket to one of the kernel's NBD devices (Linux, `drivers/block/nbd.c`). The device's requests then go
//! to that socket. xen-standby gets a guest's disk writes in this way.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;
use std::{io, thread};

/// `NBD_FLAG_HAS_FLAGS`, `NBD_FLAG_SEND_FLUSH` and `NBD_FLAG_SEND_TRIM`.
const FLAGS: u64 = 1 | 1 << 2 | 1 << 5;
/// How often a new device is checked until it runs.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The ioctls of `linux/nbd.h`: `NBD_SET_SOCK`, `NBD_SET_BLKSIZE`, `NBD_SET_SIZE`, `NBD_DO_IT`, `NBD_CLEAR_SOCK` and
/// `NBD_SET_FLAGS`.
#[derive(Clone, Copy)]
enum Command {
    Socket = 0xab00,
    BlockSize = 0xab01,
    Size = 0xab02,
    Run = 0xab03,
    Clear = 0xab04,
    Flags = 0xab0a,
}

fn ioctl(device: &File, command: Command, value: u64) -> io::Result<()> {
    // SAFETY: each of these commands takes a number or nothing, so the kernel touches no memory of this process.
    let result = unsafe { libc::ioctl(device.as_raw_fd(), command as libc::c_ulong, value) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Gives `socket` to a free device, and returns that device's path. The other end must be served already. When it is
/// closed, all requests fail. `size` and `block` are in bytes.
///
/// # Errors
/// No device is free, or the kernel refuses.
pub fn attach(socket: &UnixStream, size: u64, block: u32) -> io::Result<String> {
    for number in 0.. {
        let folder = format!("/sys/block/nbd{number}");
        let path = format!("/dev/nbd{number}");
        let Ok(mut holders) = fs::read_dir(format!("{folder}/holders")) else { break };
        let is_in_use = holders.next().is_some() || Path::new(&folder).join("pid").exists();
        if is_in_use {
            continue;
        }
        // Open it read-only, because udev scans a device again when a writer closes it.
        let device = File::open(&path)?;
        match ioctl(&device, Command::Socket, socket.as_raw_fd().cast_unsigned().into()) {
            Err(error) if error.raw_os_error() == Some(libc::EBUSY) => continue,
            given => given?,
        }
        ioctl(&device, Command::BlockSize, block.into())?;
        ioctl(&device, Command::Size, size)?;
        ioctl(&device, Command::Flags, FLAGS)?;

        let same = device.try_clone()?;
        let thread = thread::Builder::new().name("nbd".into()).spawn(move || {
            // An error shows as the end of this thread.
            let _ = ioctl(&same, Command::Run, 0);
            let _ = ioctl(&same, Command::Clear, 0);
        })?;
        // `Run` returns only when the socket is closed. The size shows that it has begun.
        while super::size(&device)? != size {
            if thread.is_finished() {
                return Err(io::Error::other(format!("{path}: this NBD device does not start")));
            }
            thread::sleep(POLL_INTERVAL);
        }
        return Ok(path);
    }
    Err(io::Error::other("no NBD device is free: load the module nbd with a larger nbds_max"))
}
