//! The loop of the thread that receives another node's messages over one session, whichever end opened it. It drops
//! duplicates, and passes the other messages to the main loop.

use std::io;
use std::net::IpAddr;

use cluster_engine::engine::Event;
use cluster_engine::peer::{Hello, MAX_MESSAGE};
use nines_proto::session::{Receiver, Refusal};

use super::sessions::Slot;
use super::{HEADER, Shared, locked};
use crate::count::Cause;

/// Reads a session until it ends. Reports its opening, each message, and its end to the main loop. `link` is the
/// session's number, and `hello` the other node's greeting.
pub fn read_all(mut receiver: Receiver, slot: Slot, link: u64, hello: Hello, from: IpAddr, shared: &Shared) {
    let node = slot.node;
    let report = |arrival| {
        let sent = shared.arrivals.send(arrival).is_ok();
        shared.waker.wake();
        sent
    };
    if !report(Event::PeerUp { link, ring: slot.ring, hello }) {
        return;
    }
    let end = loop {
        match receiver.receive(HEADER + MAX_MESSAGE) {
            Ok(Some(frame)) => {
                let Some(bytes) = unpack(frame, slot, link, shared) else { continue };
                if !report(Event::Message { link, node, bytes }) {
                    return;
                }
            }
            Ok(None) => break "the node has closed the session".to_owned(),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                break "timed out waiting for a message from the node".to_owned();
            }
            Err(error) => {
                if Refusal::of(&error).is_some() {
                    shared.counters.add(Cause::Record);
                }
                break error.to_string();
            }
        }
    };

    // If this node opened the session, another thread reports its end.
    let was_current = locked(&shared.sessions).ended(slot, link);
    if was_current && !slot.ours {
        shared.notices.say(&format!("{} from {from}", shared.name(node)), &end);
    }
    report(Event::PeerDown { link, node });
}

/// Returns the message in a frame. `None`: the frame is malformed, or the message came before over another session.
fn unpack(mut frame: Vec<u8>, slot: Slot, link: u64, shared: &Shared) -> Option<Vec<u8>> {
    let Some((header, _)) = frame.split_first_chunk::<HEADER>() else {
        shared.counters.add(Cause::Message);
        return None;
    };
    // The header has the sender's run, and then the message's number in that run. Number 0 is never a duplicate.
    let header = u128::from_be_bytes(*header);
    let run = (header >> 64) as u64;
    #[allow(clippy::cast_possible_truncation, reason = "this is the lower half")]
    let number = header as u64;
    if number != 0 {
        let is_first_copy = locked(&shared.sessions).record_if_new(slot, link, run, number);
        if !is_first_copy {
            return None;
        }
    }
    frame.drain(..HEADER);
    Some(frame)
}
