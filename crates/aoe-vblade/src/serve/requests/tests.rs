//! Tests requests step by step, so that each event happens at a known moment.

use std::{fs, io};

use nines_proto::aoe::ata::{self, Registers, status};
use nines_proto::aoe::{Command, Header};
use nix::errno::Errno;

use super::*;
use crate::serve::Server;
use crate::serve::exclusions::Excluded;
use crate::serve::fixture::{ONE, TWO, line, message, receive, registers, run, serve, server, write};

const EXPORT: usize = 0;

/// Marks a request as submitted to the disk, without any real I/O.
pub fn begin(server: &mut Server, frame: FrameId) {
    server.requests.ready.retain(|ready| *ready != frame);
    let request = server.requests.table[frame].as_mut().unwrap();
    request.begun = true;
    request.durability = server.exports[request.export].store.durability(false);
}

/// Pretends that the disk is done with a request.
pub fn end(server: &mut Server, frame: FrameId) {
    server.requests.end(&mut server.exports, frame, Ok(()));
}

/// Ends the flush that is due, if one is.
pub fn flush(server: &mut Server, result: io::Result<()>) {
    if server.exports[EXPORT.into()].commit.begin() {
        server.requests.flush_ended(&mut server.exports, EXPORT.into(), result);
    }
}

/// Whether a request has come in this frame and has not been answered yet.
pub fn waits(server: &Server, frame: FrameId) -> bool {
    server.requests.table[frame].is_some()
}

/// The requests that may start.
pub fn ready(server: &Server) -> &[FrameId] {
    &server.requests.ready
}

/// The status register of the answer in a frame.
fn answer(server: &Server, frame: FrameId) -> u8 {
    assert!(!waits(server, frame), "no answer yet");
    let (_, argument) = Header::parse(server.requests.frames.bytes(frame)).unwrap();
    Registers::parse(argument).unwrap().0.command_status
}

#[test]
fn a_flush_that_fails_fails_every_write_that_the_disk_has_been_given() {
    let Some((mut server, folder)) = server() else { return };
    // ramfs has no direct I/O, so writes wait for a flush.
    run(&format!("mount -t ramfs ramfs {}", folder.path().display()));
    serve(&mut server, &[line(3, folder.path())]);
    let frames = [8, 9, 10, 11].map(|sector| receive(&mut server, &write(ONE, sector, 1)));
    let [covered, since, slow, later] = frames;
    for frame in [covered, since, slow] {
        begin(&mut server, frame);
    }
    end(&mut server, covered);
    assert!(server.exports[EXPORT.into()].commit.begin());
    end(&mut server, since);
    server.requests.flush_ended(&mut server.exports, EXPORT.into(), Err(Errno::EIO.into()));
    end(&mut server, slow);
    assert_eq!([covered, since, slow].map(|frame| answer(&server, frame) & status::ERROR), [status::ERROR; 3]);

    // A write that begins after the failure has a flush of its own.
    begin(&mut server, later);
    end(&mut server, later);
    flush(&mut server, Ok(()));
    assert_eq!(answer(&server, later), status::READY);
    drop(server);
    // The kernel may close the files of an io_uring after its end.
    run(&format!("umount --lazy {}", folder.path().display()));
}

#[test]
fn a_request_that_is_withdrawn_as_it_gets_ready_does_not_start_the_next_one_in_its_frame() {
    let Some((mut server, folder)) = server() else { return };
    serve(&mut server, &[line(3, folder.path())]);
    let first = receive(&mut server, &write(ONE, 7, 1));
    begin(&mut server, first);
    receive(&mut server, &write(ONE, 7, 2));
    // This request waits only for the second one. So it becomes ready when the second one is withdrawn.
    let last = receive(&mut server, &write(ONE, 8, 1));
    assert!(ready(&server).is_empty());
    let excluded = Excluded { exports: vec![EXPORT.into()], host: Some(ONE) };
    excluded.withdraw(&mut server.requests, &mut server.exports);
    let other = receive(&mut server, &write(TWO, 6, 2));
    assert_eq!(other, last, "the frame that was released last");
    assert!(ready(&server).is_empty(), "it waits for the first");
    end(&mut server, first);
    assert_eq!(ready(&server), [other]);
}

#[test]
fn the_copies_of_a_slow_write_share_its_result() {
    let Some((mut server, folder)) = server() else { return };
    serve(&mut server, &[line(3, folder.path())]);
    for (result, error) in [(Ok(()), 0), (Err(Errno::EIO.into()), status::ERROR)] {
        // A host with two NICs takes them in turn.
        let copies = [ONE, TWO, ONE].map(|nic| receive(&mut server, &write(nic, 7, 2)));
        begin(&mut server, copies[0]);
        server.requests.end(&mut server.exports, copies[0], result);
        flush(&mut server, Ok(()));
        assert_eq!(copies.map(|frame| answer(&server, frame) & status::ERROR), [error; 3]);
        assert!(ready(&server).is_empty());
    }
}

#[test]
fn the_copy_of_a_write_waits_for_its_flush() {
    let Some((mut server, folder)) = server() else { return };
    serve(&mut server, &[line(3, folder.path())]);
    let [first, copy] = [(); 2].map(|()| receive(&mut server, &write(ONE, 7, 2)));
    begin(&mut server, first);
    server.requests.table[first].as_mut().unwrap().durability = crate::store::Durability::Flush;
    end(&mut server, first);
    assert!(waits(&server, copy) && ready(&server).is_empty());
    flush(&mut server, Ok(()));
    assert_eq!(answer(&server, copy), status::READY);
}

#[test]
fn a_write_is_no_copy_if_a_byte_differs_or_another_write_came_between() {
    let Some((mut server, folder)) = server() else { return };
    serve(&mut server, &[line(3, folder.path())]);
    let same = write(ONE, 7, 2);
    let mut other = write(ONE, 7, 2);
    other[ata::DATA + 1023] ^= 1;
    for frame in [&same, &other, &same, &write(ONE, 8, 2), &same].map(|bytes| receive(&mut server, bytes)) {
        assert_eq!(ready(&server), [frame]);
        begin(&mut server, frame);
        end(&mut server, frame);
    }
}

#[test]
fn a_disk_that_hangs_leaves_frames_to_the_others() {
    let Some((mut server, folder)) = server() else { return };
    serve(&mut server, &[3, 4].map(|slot| line(slot, folder.path())));
    let all = server.requests.frames.free();
    for number in 0..all {
        receive(&mut server, &write(ONE, 7, 1));
        if number == all / 2 - 1 {
            // So far the disk only counts as busy. Advance the clock by a second, so that it counts as hung.
            server.requests.now += std::time::Duration::from_secs(1);
        }
    }
    assert_eq!((server.exports[EXPORT.into()].clients.queued(), server.requests.frames.free()), (all / 2, all / 2));
    // If only one export is served, it may use all frames even if its disk hangs.
    server.exports.stop_serving(1.into());
    for _ in 0..all / 2 {
        receive(&mut server, &write(ONE, 7, 1));
    }
    assert_eq!(server.requests.frames.free(), 0);
}

#[test]
fn a_batch_does_not_end_within_a_block() {
    let Some((mut server, folder)) = server() else { return };
    serve(&mut server, &[line(3, folder.path())]);
    // With two sectors a frame, four frames make a block, and sixteen fill a job.
    let more: Vec<bool> = (0..20)
        .map(|frame| {
            receive(&mut server, &write(ONE, 2 * frame, 2));
            server.requests.takes_more(&server.exports)
        })
        .collect();
    assert_eq!(more[14..], [true, false, true, true, true, false]);
}

#[test]
fn a_write_that_stops_short_goes_on_where_it_stopped() {
    let Some((mut server, folder)) = server() else { return };
    let line = line(3, folder.path());
    serve(&mut server, std::slice::from_ref(&line));
    let mut bytes = write(ONE, 7, 2);
    bytes[ata::DATA + 512..].fill(0xbb);
    let frame = receive(&mut server, &bytes);
    begin(&mut server, frame);
    // The disk reports that it has written the first sector.
    server.requests.bytes_moved(&mut server.exports, frame, 512);
    while waits(&server, frame) {
        server.requests.start(&mut server.exports).unwrap();
        server.requests.wait().unwrap();
        server.requests.complete(&mut server.exports);
    }
    assert_eq!(answer(&server, frame), status::READY);
    let disk = fs::read(&line.opening.path).unwrap();
    assert_eq!((disk[7 * 512..8 * 512].to_vec(), disk[8 * 512..9 * 512].to_vec()), (vec![0; 512], vec![0xbb; 512]));
}

#[test]
fn a_repeated_trim_is_counted_like_any_repeated_request() {
    let Some((mut server, folder)) = server() else { return };
    serve(&mut server, &[line(3, folder.path())]);
    let mut argument = registers(ata::op::DATA_SET_MANAGEMENT, 0, 1);
    argument[1] = ata::TRIM;
    argument.resize(argument.len() + 512, 0);
    assert!(Ranges::encode(&[Range { first: 5, sectors: 3 }], &mut argument[12..]));
    for _ in 0..2 {
        receive(&mut server, &message(3, ONE, Command::Ata, &argument));
    }
    assert_eq!(server.exports[EXPORT.into()].clients.together().duplicates, 1);
}

#[test]
fn neighbours_make_one_job_although_two_interfaces_take_turns() {
    let Some((mut server, folder)) = server() else { return };
    serve(&mut server, &[line(3, folder.path())]);
    let [first, third, second, fourth] = [8, 12, 10, 14].map(|sector| receive(&mut server, &write(ONE, sector, 2)));
    server.requests.sort_ready();
    assert_eq!(ready(&server), [first, third, second, fourth], "one interface keeps its order");
    for frame in [second, fourth] {
        server.requests.table[frame].as_mut().unwrap().interface = 1.into();
    }
    server.requests.sort_ready();
    assert_eq!(ready(&server), [first, second, third, fourth]);
    assert_eq!(server.requests.count_mergeable(ready(&server)), 4);
}
