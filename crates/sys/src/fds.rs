//! Passes open file descriptors to another process over a Unix socket. Also lets a thread give up its share in the
//! process's descriptors.

use std::io::{self, IoSlice, IoSliceMut};
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::net::UnixStream;

use nix::sys::socket::{ControlMessage, ControlMessageOwned, MsgFlags, recvmsg, sendmsg};

/// How many descriptors one message can carry.
const MAX_FDS: usize = 4;

/// Sends `fds`, at most four, along with one byte. The receiver gets descriptors of its own.
///
/// # Errors
/// The other end is gone.
pub fn send(stream: &UnixStream, fds: &[BorrowedFd<'_>]) -> io::Result<()> {
    let raw: Vec<RawFd> = fds.iter().map(AsRawFd::as_raw_fd).collect();
    let control = [ControlMessage::ScmRights(&raw)];
    sendmsg::<()>(stream.as_raw_fd(), &[IoSlice::new(b"\n")], &control, MsgFlags::MSG_NOSIGNAL, None)?;
    Ok(())
}

/// Receives exactly `N` descriptors, at most four, that [`send`] sent; they are close-on-exec.
///
/// # Errors
/// The other end is gone or sent something else.
pub fn receive<const N: usize>(stream: &UnixStream) -> io::Result<[OwnedFd; N]> {
    let mut byte = [0];
    let mut data = [IoSliceMut::new(&mut byte)];
    let mut control = nix::cmsg_space!([RawFd; MAX_FDS]);
    let received = recvmsg::<()>(stream.as_raw_fd(), &mut data, Some(&mut control), MsgFlags::MSG_CMSG_CLOEXEC)?;
    let mut fds = Vec::new();
    for message in received.cmsgs()? {
        if let ControlMessageOwned::ScmRights(raw) = message {
            // SAFETY: SCM_RIGHTS (unix(7)) installed each of these in this process just now, and
            // nix hands each out once, so nobody else owns or closes them.
            fds.extend(raw.into_iter().map(|fd| unsafe { OwnedFd::from_raw_fd(fd) }));
        }
    }
    let count = fds.len();
    let other =
        || io::Error::new(io::ErrorKind::InvalidData, format!("received {count} file descriptors instead of {N}"));
    fds.try_into().map_err(|_| other())
}

/// Gives the calling thread a table of descriptors of its own, with only `kept` in it. A thread that hangs in the kernel
/// outlives a kill of its process, and would keep all its sockets and locks. It must not use or open any other file.
///
/// # Errors
/// `ENOSYS`: Linux before 5.9. Nothing has changed then.
pub fn keep_only(kept: BorrowedFd<'_>) -> io::Result<()> {
    let kept = kept.as_raw_fd().unsigned_abs();
    close_in_own_table(kept + 1, u32::MAX)?;
    if kept > 0 {
        close_in_own_table(0, kept - 1)?;
    }
    Ok(())
}

/// Gives the calling thread its own table of descriptors, and closes those from `first` to `last` there.
fn close_in_own_table(first: u32, last: u32) -> io::Result<()> {
    // SAFETY: with CLOSE_RANGE_UNSHARE, close_range(2) closes descriptors only in this thread's copy of the table. So
    // those that other threads own stay open.
    let result = unsafe { libc::syscall(libc::SYS_close_range, first, last, libc::CLOSE_RANGE_UNSHARE) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::File;
    use std::io::{Read, Write, pipe};
    use std::os::fd::AsFd;

    #[test]
    fn a_descriptor_sent_is_the_same_open_file() {
        let (ours, theirs) = UnixStream::pair().unwrap();
        let (mut reader, writer) = pipe().unwrap();
        send(&ours, &[writer.as_fd()]).unwrap();
        drop(writer);
        let [received] = receive::<1>(&theirs).unwrap();
        let mut received = File::from(received);
        received.write_all(b"through").unwrap();
        drop(received);
        let mut text = String::new();
        reader.read_to_string(&mut text).unwrap();
        assert_eq!(text, "through");
    }

    #[test]
    fn a_thread_with_its_own_table_keeps_no_other_file_open() {
        let (mut reader, mut writer) = pipe().unwrap();
        let (kept, mut peer) = UnixStream::pair().unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                keep_only(kept.as_fd()).and_then(|()| (&kept).write_all(b"!")).and((&kept).read_exact(&mut [0]))
            });
            peer.read_exact(&mut [0]).unwrap();
            writer.write_all(b"still open here").unwrap();
            drop(writer);
            assert_eq!(reader.read_to_end(&mut Vec::new()).unwrap(), 15);
            peer.write_all(b"!").unwrap();
        });
    }

    #[test]
    fn another_count_or_a_closed_socket_is_an_error() {
        let (ours, theirs) = UnixStream::pair().unwrap();
        send(&ours, &[ours.as_fd()]).unwrap();
        assert_eq!(receive::<2>(&theirs).unwrap_err().to_string(), "received 1 file descriptors instead of 2");
        drop(ours);
        assert!(receive::<1>(&theirs).is_err());
    }
}
