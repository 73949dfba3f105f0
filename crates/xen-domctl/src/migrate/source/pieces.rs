//! Reads the guest's memory from `xl migrate` in pieces, and receives the destination's acknowledgements of them. Both
//! update the [`Window`], which limits how many pieces are under way.

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::AsFd;
use std::time::Duration;

use nines_proto::session::Receiver;
use nix::poll::{PollFd, PollFlags};
use xen_wire::unreadable;

use super::Event;
use super::window::{Shut, Window};
use crate::migrate::message::{MAX_MESSAGE, ToSource};
use crate::migrate::waits::await_only_first;

/// Receives the destination's next message other than an acknowledgement. `None`: the connection was closed.
pub fn receive(receiver: &mut Receiver, window: &Window) -> io::Result<Option<ToSource>> {
    while let Some(bytes) = receiver.receive(MAX_MESSAGE)? {
        match ToSource::decode(&bytes).map_err(unreadable)? {
            ToSource::Taken => window.note_taken(),
            message => return Ok(Some(message)),
        }
    }
    Ok(None)
}

/// Reads the next piece of xl's output, as [`Event::XlData`]. Any other event ends the stream.
pub fn read_piece(mut from_xl: &File, cancelled: &io::PipeReader, window: &Window, stall_timeout: Duration) -> Event {
    let mut piece = match window.await_room(stall_timeout) {
        Ok(piece) => piece,
        Err(Shut::Closed) => return Event::XlClosed,
        Err(Shut::Stalled(time)) => {
            return Event::CallOff(format!("the destination has accepted no data for {} s", time.as_secs()));
        }
    };
    let fds = [from_xl.as_fd(), cancelled.as_fd()].map(|fd| PollFd::new(fd, PollFlags::POLLIN));
    if !await_only_first(&fds) {
        return Event::XlClosed;
    }
    let Ok(length @ 1..) = from_xl.read(&mut piece) else { return Event::XlClosed };
    piece.truncate(length);
    Event::XlData(piece)
}
