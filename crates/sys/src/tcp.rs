//! Detects TCP connections whose other host is dead or unreachable, with the kernel's keepalive and its count of
//! retransmissions.

use std::io;
use std::mem::{size_of, zeroed};
use std::net::TcpStream;
use std::os::fd::AsRawFd;

use nix::sys::socket::{setsockopt, sockopt};

/// Makes the kernel close the connection if the other host acknowledges nothing for `seconds`, or has rebooted.
/// Otherwise a read could wait for ever, because a host that resets closes nothing.
///
/// # Errors
/// The stream is not a TCP connection.
pub fn end_after_silence(stream: &TcpStream, seconds: u32) -> io::Result<()> {
    const PROBE_INTERVAL_SECONDS: u32 = 5;
    setsockopt(stream, sockopt::TcpKeepIdle, &PROBE_INTERVAL_SECONDS)?;
    setsockopt(stream, sockopt::TcpKeepInterval, &PROBE_INTERVAL_SECONDS)?;
    setsockopt(stream, sockopt::KeepAlive, &true)?;
    Ok(setsockopt(stream, sockopt::TcpUserTimeout, &(seconds * 1000))?)
}

/// Whether the other host has not acknowledged data even after a retransmission. A busy host still acknowledges data,
/// so true means that the path is broken or does not carry packets of this size.
///
/// # Errors
/// The stream is not a TCP connection.
pub fn is_unanswered(stream: &TcpStream) -> io::Result<bool> {
    // SAFETY: tcp_info (linux/tcp.h) consists of integers, for which all bits 0 are a value.
    let mut info: libc::tcp_info = unsafe { zeroed() };
    let mut length = libc::socklen_t::try_from(size_of::<libc::tcp_info>()).map_err(io::Error::other)?;
    // SAFETY: getsockopt(2) writes at most `length` bytes, which is the size of `info`, and `stream` keeps the
    // descriptor open for the call.
    let result = unsafe {
        libc::getsockopt(
            stream.as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_INFO,
            std::ptr::from_mut(&mut info).cast(),
            &raw mut length,
        )
    };
    if result == 0 { Ok(info.tcpi_retransmits > 0) } else { Err(io::Error::last_os_error()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};
    use std::net::TcpListener;
    use std::time::Duration;

    #[test]
    fn a_read_ends_if_the_other_host_is_gone_and_not_if_it_only_has_nothing_to_say() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let [(mut to_quiet, mut quiet), (mut to_gone, gone)] = [(); 2].map(|()| {
            let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            end_after_silence(&stream, 1).unwrap();
            stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
            (stream, listener.accept().unwrap().0)
        });
        // No packet arrives with the highest TTL, so this socket drops them all. A socket filter would need root.
        crate::packet::set_option(&socket2::SockRef::from(&gone), libc::IPPROTO_IP, libc::IP_MINTTL, 255).unwrap();
        assert_eq!(to_gone.read(&mut [0]).unwrap_err().kind(), io::ErrorKind::TimedOut);
        quiet.write_all(b"x").unwrap();
        assert_eq!(to_quiet.read(&mut [0]).unwrap(), 1);
    }

    #[test]
    fn data_that_no_program_reads_are_still_acknowledged() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        stream.write_all(b"anybody?").unwrap();
        assert!(!is_unanswered(&stream).unwrap());
    }
}
