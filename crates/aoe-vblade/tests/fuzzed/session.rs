//! Gives a target a sequence of frames and of changes by an administrator, and compares it with the model of the
//! property test.
//!
//! The input begins with a byte for the setup. Then come the events. Each begins with 16 bits, big-endian. The highest
//! two are the kind of the event, and the other 14 its parameters:
//!
//! | kind | event | parameters |
//! |---|---|---|
//! | 00 | any bytes as a frame | their number; the bytes follow |
//! | 01 | a frame whose header is mostly right | see [`composed`] |
//! | 10 | something that an administrator does, or that happens to the disk | see [`administered`] |
//! | 11 | an earlier frame again | how many events ago it was, and the host that sends it |

#[path = "../model/mod.rs"]
mod model;

use model::{Event, SECTORS, Setup};

const HOSTS: [[u8; 6]; 4] = [[2, 0, 0, 0, 0, 2], [2, 0, 0, 0, 0, 9], [2, 0, 0, 0, 0, 0x10], [3, 0, 0, 0, 0, 0x30]];
const MTUS: [usize; 8] = [1500, 9000, 0, 60, 547, 548, 1060, 65535];
/// The largest number of events. Any further events in the input are ignored.
const MOST: usize = 64;

pub fn run(input: &[u8]) {
    let Some((bits, rest)) = input.split_first() else { return };
    let setup = Setup { read_only: bits & 1 == 1, trims: bits & 2 == 0, network_edits: bits & 4 == 0 };
    model::run(setup, &read(rest));
}

fn read(mut rest: &[u8]) -> Vec<Event> {
    let mut events = Vec::new();
    while let Some((head, tail)) = rest.split_first_chunk::<2>()
        && events.len() < MOST
    {
        let head = u16::from_be_bytes(*head);
        let low = head & 0x3fff;
        rest = tail;
        events.push(match head >> 14 {
            0 => Event::Frame(cut(&mut rest, low.into()).to_vec()),
            1 => Event::Frame(composed(low, &mut rest)),
            2 => administered(low),
            _ => match events.iter().rev().nth(usize::from(low >> 2)) {
                Some(Event::Frame(frame)) => {
                    let mut frame = frame.clone();
                    if let Some(source) = frame.get_mut(6..12) {
                        source.copy_from_slice(&HOSTS[usize::from(low & 3)]);
                    }
                    Event::Frame(frame)
                }
                _ => continue,
            },
        });
    }
    events
}

fn cut<'i>(rest: &mut &'i [u8], length: usize) -> &'i [u8] {
    let (piece, tail) = rest.split_at(length.min(rest.len()));
    *rest = tail;
    piece
}

/// Makes a frame. The lowest two bits choose the sender. Then three bits each choose an error in the header, the
/// command, the number of bytes after the argument, and the length of the argument. In `rest` are the argument and the
/// byte that fills the frame after it.
fn composed(bits: u16, rest: &mut &[u8]) -> Vec<u8> {
    let field = |at: u16, width: u16| usize::from(bits >> at & ((1 << width) - 1));
    let mut frame = vec![2, 0, 0, 0, 0, 1];
    frame.extend(HOSTS[field(0, 2)]);
    frame.extend([0x88, 0xa2, 0x10, 0, 0, 7, 3]);
    frame.extend([[0, 1, 2, 3, 0, 0, 0, 4][field(5, 3)], 0, 0, 0, 1]);
    match field(2, 3) {
        1 => frame[..6].fill(0xff),
        2 => frame[16..19].fill(0xff),
        3 => frame[18] = 0xff,
        4 => frame[14] = 0x1c,
        5 => frame[14] = 0x20,
        6 => frame[14] = 0x13,
        _ => {}
    }
    frame.extend(cut(rest, [12, 12, 20, 8, 10, 16, 28, 36][field(11, 3)]));
    let length = frame.len() + [0, 0, 24, 512, 1024, 511, 8704, 4096][field(8, 3)];
    let fill = cut(rest, 1).first().copied().unwrap_or(0);
    frame.resize(length, fill);
    frame
}

/// Builds an event other than a frame. The lowest four bits choose its kind, and the others the host or the size.
fn administered(bits: u16) -> Event {
    let number = usize::from(bits >> 4);
    let host = HOSTS[number % HOSTS.len()];
    // Enough different hosts to fill a list.
    let many = [2, 1, 0, 0, bits.to_be_bytes()[0], bits.to_be_bytes()[1]];
    match bits & 0x0f {
        0 => Event::Deny(host),
        1 | 2 => Event::Admit(host),
        3 => Event::Mask(host),
        4 | 5 => Event::Unmask(host),
        6 => Event::Mask(many),
        7 => Event::Unmask(many),
        8 => Event::Link(MTUS[number % MTUS.len()]),
        9 => Event::Link(number * 16),
        10 => Event::Resize(1 + number % SECTORS),
        11 => Event::Broken(true),
        12 => Event::Broken(false),
        13 => Event::Failing(number & 1 == 1),
        _ => Event::Restart,
    }
}
