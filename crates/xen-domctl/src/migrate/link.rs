//! Sets up the TCP connection between the two hosts of a migration, and reads its messages. Each phase of the
//! connection has its own timeouts, so that a dead host is detected and a slow one is not given up.

use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use nix::sys::socket::{setsockopt, sockopt};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::message::{PIECE, WINDOW};

/// Time limit for connecting, and for the authentication.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for the destination to admit or refuse the domain. It asks xl and the lock table first.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(90);
/// A peer that acknowledges nothing for these seconds counts as dead. The cluster detects a dead host ten times faster.
const MAX_SILENCE_SECONDS: u32 = 15;
/// How long a peer that is alive may accept no data. It is long because the peer may be swapping.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(300);

/// Connects to `xen-domctl receive`, with the time limits of the handshake.
pub fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&address, HANDSHAKE_TIMEOUT)?;
    prepare(&stream)?;
    Ok(stream)
}

/// Sets the time limits of the handshake, and switches the detection of a dead host on.
pub fn prepare(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(HANDSHAKE_TIMEOUT))?;
    stream.set_write_timeout(Some(HANDSHAKE_TIMEOUT))?;
    nines_sys::tcp::end_after_silence(stream, MAX_SILENCE_SECONDS)
}

/// Sets the time limit for the destination's answer.
pub fn awaiting_admission(stream: &TcpStream) -> io::Result<()> {
    stream.set_read_timeout(Some(ADMISSION_TIMEOUT))
}

/// Sets the timeouts for the migration itself. Reads have no timeout; TCP keepalive detects a dead host.
pub fn established(stream: &TcpStream) -> io::Result<()> {
    stream.set_read_timeout(None)?;
    stream.set_write_timeout(Some(STALL_TIMEOUT))
}

/// Enlarges the receive buffer, so that the kernel accepts [`WINDOW`] pieces of memory even while this process does not
/// run. The source's kernel would end a connection that stays full for [`MAX_SILENCE_SECONDS`].
pub fn make_room(listener: &TcpListener) {
    // Only root may do this. The kernel doubles the number, for its bookkeeping.
    let _ = setsockopt(listener, sockopt::RcvBufForce, &(2 * WINDOW * PIECE));
}

pub fn encode_hello(hello: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(hello).expect("plain structures have a JSON form")
}

pub fn decode_hello<T: DeserializeOwned>(hello: &[u8]) -> io::Result<T> {
    serde_json::from_slice(hello).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// Receives messages until the session ends, and passes them to `deliver`. The last call has the reason for the end.
/// `deliver` returns whether it wants more messages.
pub fn pump<M>(
    mut receive: impl FnMut() -> io::Result<Option<M>>,
    peer: &str,
    deliver: impl Fn(Result<M, String>) -> bool,
) {
    let why = loop {
        match receive() {
            Ok(Some(message)) => {
                if !deliver(Ok(message)) {
                    return;
                }
            }
            Ok(None) => break format!("{peer}: the connection was closed"),
            Err(error) => break format!("{peer}: the connection broke: {error}"),
        }
    };
    deliver(Err(why));
}
