//! Limits the number of connections whose callers have not proved yet that they have the cluster's key. The **lobby**
//! is the list of these connections, and each has a **seat** in it.
//!
//! Anybody who reaches a daemon's port can open such connections, and keep them open. So a full lobby never refuses the
//! newcomer, who may have the key. It closes the oldest connection of the address that has the most.

use std::cmp::Reverse;
use std::io;
use std::net::{IpAddr, Shutdown, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The most connections that wait. A caller with the key stays for two round trips.
pub const SEATS: usize = 64;

/// The waiting connections of one daemon, oldest first.
#[derive(Debug, Clone, Default)]
pub struct Lobby(Arc<Mutex<Waiting>>);

/// Each waiting connection, with its caller's address.
type Waiting = Vec<(IpAddr, Arc<TcpStream>)>;

/// A connection's place in the lobby. Drop it when the handshake has ended, so that the connection is left alone.
#[derive(Debug)]
pub struct Seat {
    lobby: Lobby,
    stream: Arc<TcpStream>,
}

impl Lobby {
    /// Takes a new connection from the address `from`. If that closes an older connection, its handshake fails at once.
    pub fn enter(&self, stream: &TcpStream, from: IpAddr) -> io::Result<Seat> {
        let stream = Arc::new(stream.try_clone()?);
        let mut waiting = self.waiting();
        waiting.push((from, Arc::clone(&stream)));
        if waiting.len() > SEATS {
            let with_same_address = |at: &usize| {
                let (wanted, _) = &waiting[*at];
                waiting.iter().filter(|(address, _)| address == wanted).count()
            };
            // Among equals, `min_by_key` returns the first, and so the oldest.
            let oldest = (0..waiting.len()).min_by_key(|at| Reverse(with_same_address(at))).unwrap_or(0);
            let (_, evicted) = waiting.remove(oldest);
            close(&evicted);
        }
        Ok(Seat { lobby: self.clone(), stream })
    }

    /// Closes all waiting connections, so that they cannot keep the daemon from ending.
    pub fn clear(&self) {
        for (_, stream) in self.waiting().drain(..) {
            close(&stream);
        }
    }

    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Waits for the caller's first byte, within the stream's time limit. `false`: it has hung up without one, as a trial
/// of the port does. That is not worth a line in the log.
pub fn speaks(stream: &TcpStream) -> io::Result<bool> {
    loop {
        match stream.peek(&mut [0]) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => return Ok(false),
            peeked => return peeked.map(|count| count > 0),
        }
    }
}

fn close(stream: &TcpStream) {
    // This fails only if the caller has hung up already.
    let _ = stream.shutdown(Shutdown::Both);
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.lobby.waiting().retain(|(_, stream)| !Arc::ptr_eq(stream, &self.stream));
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_caller_speaks_if_it_sends_a_byte_before_it_hangs_up() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        for words in ["", "x"] {
            TcpStream::connect(listener.local_addr().unwrap()).unwrap().write_all(words.as_bytes()).unwrap();
            let stream = listener.accept().unwrap().0;
            assert_eq!(speaks(&stream).unwrap(), !words.is_empty());
            assert_eq!(io::read_to_string(&stream).unwrap(), words);
        }
    }

    #[test]
    fn a_crowd_pushes_out_only_its_own_oldest_connections() {
        let lobby = Lobby::default();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let call = |from: u8| {
            let caller = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let stream = listener.accept().unwrap().0;
            (lobby.enter(&stream, [127, 0, 0, from].into()).unwrap(), stream, caller)
        };
        let is_open = |mut stream: &TcpStream| stream.write(b"x").is_ok();
        let (seat, greeted, _caller) = call(2);
        let slow = call(1);
        drop(seat);
        let crowd: Vec<_> = (0..2 * SEATS).map(|_| call(2)).collect();
        assert_eq!(crowd.iter().position(|(_, stream, _)| is_open(stream)), Some(SEATS + 1));
        assert!(is_open(&slow.1) && is_open(&greeted));
        lobby.clear();
        assert!(!is_open(&slow.1) && is_open(&greeted));
    }
}
