//! Tests the server step by step, so that each event happens at a known moment. Each test has an interface in a network
//! namespace of its own, which needs root. Without root the test says that it was skipped.

use std::fs;
use std::io::Write;
use std::os::unix::net::UnixStream;

use nines_proto::aoe::ata::op;
use nines_proto::aoe::mask::{self, Verb};
use nines_proto::aoe::{Address, Command, Shelf, Slot};
use nines_testkit::conform::subject::mask_argument;
use nix::fcntl::{Flock, FlockArg};

use super::fixture::{ONE, TWO, line, message, read, receive, run, serve, server, settle, write};
use super::requests::tests::{begin, end, flush, ready, waits};
use super::*;
use crate::args::ExportOptions;
use crate::args::table::MOST as EXPORTS;
use crate::interface::Interface;

fn free(server: &Server) -> usize {
    server.requests.frames.free()
}

#[test]
fn a_request_for_a_changed_line_is_answered_by_the_new_export() {
    let Some((mut server, folder)) = server() else { return };
    let before = line(3, folder.path());
    serve(&mut server, std::slice::from_ref(&before));
    let first = receive(&mut server, &write(ONE, 7, 1));
    begin(&mut server, first);
    server.follow(vec![ExportOptions { buffers: 32, ..before }]);
    let next = receive(&mut server, &write(ONE, 8, 1));
    assert!(!waits(&server, next) && ready(&server).is_empty());
    assert!(!server.sweep(), "the first is still under way");
    end(&mut server, first);
    assert!(server.sweep());
    assert_eq!((ready(&server), server.exports[0.into()].options().buffers), (&[next][..], 32));

    // The frames for an export that cannot be opened are released.
    begin(&mut server, next);
    end(&mut server, next);
    let missing = ExportOptions { buffers: 16, ..line(3, folder.path()) };
    fs::remove_file(&missing.opening.path).unwrap();
    let last = receive(&mut server, &write(ONE, 9, 1));
    begin(&mut server, last);
    server.follow(vec![missing]);
    receive(&mut server, &write(ONE, 9, 1));
    end(&mut server, last);
    server.sweep();
    server.send();
    assert!(server.requests.frames.all_free());
}

#[test]
fn a_disk_that_another_process_has_delays_only_its_own_export() {
    let Some((mut server, folder)) = server() else { return };
    let one = line(3, folder.path());
    let other = line(4, folder.path());
    serve(&mut server, std::slice::from_ref(&one));
    let holder = fs::File::open(&other.opening.path).unwrap();
    let holder = Flock::lock(holder, FlockArg::LockShared).unwrap();
    server.follow(vec![one, other]);
    assert!(server.exports.served().len() == 1 && !server.arrivals.is_empty());
    // The export is not served yet, but the control socket can already change it.
    server.exports[1.into()].target.deny(TWO);
    drop(holder);
    settle(&mut server);
    assert_eq!((server.exports.served().len(), server.exports[1.into()].target.denied()), (2, &[TWO][..]));
}

#[test]
fn the_network_is_asked_for_an_address_unless_this_target_serves_it_already() {
    let Some((mut server, folder)) = server() else { return };
    let with = |buffers| ExportOptions { buffers, ..line(3, folder.path()) };
    let asks = |server: &mut Server| {
        let candidates = server.arrivals.take_candidates();
        candidates.iter().for_each(|candidate| server.arrivals.add(*candidate));
        candidates[0].checks.is_some()
    };
    server.follow(vec![with(16)]);
    assert!(asks(&mut server));
    server.follow(vec![with(17)]);
    assert!(asks(&mut server), "the line before had not got the address yet");
    settle(&mut server);
    server.follow(vec![with(18)]);
    assert!(server.exports.at(with(18).address).is_some(), "served at once");

    let missing = ExportOptions { buffers: 19, ..line(3, folder.path()) };
    fs::remove_file(&missing.opening.path).unwrap();
    server.follow(vec![missing]);
    line(3, folder.path());
    server.arrivals.search_soon();
    server.find_missing();
    server.sweep();
    assert!(asks(&mut server), "another target may have come in the meantime");
}

#[test]
fn busy_disks_are_waited_for_together_and_left_out() {
    let Some((mut server, folder)) = server() else { return };
    let lines: Vec<_> = (0..10).map(|slot| line(slot, folder.path())).collect();
    let lock = |line: &ExportOptions| Flock::lock(fs::File::open(&line.opening.path).unwrap(), FlockArg::LockShared);
    let holders: Vec<_> = lines[1..].iter().map(|line| lock(line).unwrap()).collect();
    let began = Instant::now();
    lines.iter().for_each(|line| server.open(line).unwrap());
    server.claim().unwrap();
    server.serve().unwrap();
    assert_eq!((server.exports.served().len(), server.exports.len()), (1, 1));
    assert!(began.elapsed() < Duration::from_secs(8), "one after the other: {:?}", began.elapsed());
    drop(holders);
    server.follow(lines);
    settle(&mut server);
    assert_eq!(server.exports.served().len(), 10);
}

#[test]
fn state_that_a_former_target_saves_before_it_releases_the_disk_is_restored() {
    let Some((mut server, folder)) = server() else { return };
    server.state = State::new(Some(StateFolder::open(folder.path()).unwrap()), true).unwrap();
    let line = line(3, folder.path());
    let former = fs::File::open(&line.opening.path).unwrap();
    let former = Flock::lock(former, FlockArg::LockExclusive).unwrap();
    server.open(&line).unwrap();
    let file = folder.path().join("e7.3.json");
    let former = std::thread::spawn(move || {
        fs::write(file, "{\"given\":[],\"kept\":{\"denied\":[\"02:00:00:00:00:02\"]}}").unwrap();
        drop(former);
    });
    server.claim().unwrap();
    former.join().unwrap();
    assert_eq!(server.exports[0.into()].target.denied(), [TWO]);
}

#[test]
fn changes_are_saved_with_pauses_and_confirmed_after_that() {
    let Some((mut server, folder)) = server() else { return };
    server.state = State::new(Some(StateFolder::open(folder.path()).unwrap()), true).unwrap();
    serve(&mut server, &[line(3, folder.path())]);
    // Sets a config string of one byte, even if there is one already.
    let set = |byte| message(3, ONE, Command::Config, &[0, 0, 0, 0, 0, 4, 0, 1, byte]);
    let saved = || fs::read_to_string(folder.path().join("e7.3.json")).unwrap();
    let all = free(&server);
    let hour = Duration::from_secs(400);
    receive(&mut server, &set(0xa1));
    server.save_due();
    assert!(saved().contains("\"a1\"") && free(&server) == all);

    server.unsaved.pause(hour);
    receive(&mut server, &set(0));
    // The answer with the mask list waits for the save, because a host that fences another host relies on it.
    let look = mask_argument(mask::Action::Read, &[]);
    receive(&mut server, &message(3, ONE, Command::Mask, &look));
    assert_eq!(free(&server), all - 2);
    for byte in 0..=255 {
        receive(&mut server, &set(byte));
    }
    receive(&mut server, &message(3, TWO, Command::Config, &[0; 8]));
    // An ATA command is answered without waiting for the save.
    receive(&mut server, &message(3, TWO, Command::Ata, &[0, 0, 0, op::CHECK_POWER_MODE, 0, 0, 0, 0, 0, 0, 0, 0]));
    server.save_due();
    server.send();
    assert_eq!(free(&server), all - all / 4, "the others get no answer");
    assert!(saved().contains("\"a1\""));

    server.unsaved.pause(Duration::ZERO);
    while free(&server) < all {
        server.wait().unwrap();
        server.save_due();
    }
    assert!(saved().contains("\"ff\""));

    // Removing an export saves its state even during a pause. Its interface stays open until the answer is sent.
    server.unsaved.pause(hour);
    receive(&mut server, &set(0xa2));
    server.follow(Vec::new());
    assert!(saved().contains("\"a2\"") && free(&server) == all && server.interfaces.is_empty());
}

#[test]
fn a_host_that_excludes_others_is_answered_when_nothing_of_theirs_touches_the_disk() {
    let Some((mut server, folder)) = server() else { return };
    serve(&mut server, &[line(3, folder.path())]);
    let begun = receive(&mut server, &write(TWO, 7, 1));
    let waiting = receive(&mut server, &write(TWO, 7, 1));
    begin(&mut server, begun);
    let edit = mask_argument(mask::Action::Edit, &[(Verb::Add, ONE)]);
    receive(&mut server, &message(3, ONE, Command::Mask, &edit));
    server.send_deferred_answers();
    assert_eq!(server.interfaces[0.into()].traffic().sent, 0);
    assert!(!waits(&server, waiting), "it never begins");
    end(&mut server, begun);
    // Where direct I/O is not possible the write waits for a flush.
    flush(&mut server, Ok(()));
    server.send_deferred_answers();
    assert!(server.interfaces[0.into()].traffic().sent == 2 && server.requests.frames.all_free());
}

#[test]
fn a_control_client_that_has_gone_does_not_wake_the_loop_again_and_again() {
    let Some((mut server, folder)) = server() else { return };
    let path = folder.path().join("target.sock");
    let mut control = Control::open(&path).unwrap();
    let mut client = UnixStream::connect(&path).unwrap();
    client.write_all(b"{\"request\":\"exports\"}\n").unwrap();
    assert_eq!(control.receive().len(), 1);
    let mut wakes = |control: &Control| {
        server.events.follow_control(Some(control)).unwrap();
        server.events.wait(Some(Duration::ZERO)).unwrap().control
    };
    assert!(!wakes(&control));
    drop(client);
    assert!(wakes(&control));
    control.receive();
    assert!(!wakes(&control), "its request has no answer yet");
}

#[test]
fn a_full_table_changes_line_by_line() {
    crate::start::raise_descriptors();
    let Some((mut server, folder)) = server() else { return };
    let mut one = line(3, folder.path());
    one.opening.read_only = true;
    let at = |number: usize| {
        let shelf = u16::try_from(number / 100).unwrap();
        let slot = u8::try_from(number % 100).unwrap();
        Address { shelf: Shelf(shelf), slot: Slot(slot) }
    };
    let mut lines: Vec<_> = (0..EXPORTS).map(|number| ExportOptions { address: at(number), ..one.clone() }).collect();
    server.follow(lines.clone());
    settle(&mut server);
    assert_eq!(server.exports.served().len(), EXPORTS);
    // Replace an export in the table while it has a request in flight.
    let frame = receive(&mut server, &read(ONE, 7, 1));
    begin(&mut server, frame);
    let gone = lines.iter().position(|line| line.address == one.address).unwrap();
    lines[gone] = ExportOptions { address: at(EXPORTS), ..line(4, folder.path()) };
    server.follow(lines);
    assert_eq!((server.exports.served().len(), server.exports.len()), (EXPORTS - 1, EXPORTS));
    end(&mut server, frame);
    server.sweep();
    settle(&mut server);
    assert_eq!((server.exports.served().len(), server.exports.len()), (EXPORTS, EXPORTS));
}

#[test]
fn every_target_answers_a_question_to_all_however_few_frames_are_free() {
    let Some((mut server, folder)) = server() else { return };
    serve(&mut server, &[1, 2, 3, 4, 5].map(|slot| line(slot, folder.path())));
    while free(&server) > 2 {
        server.requests.frames.take();
    }
    receive(&mut server, &message(0xff, ONE, Command::Config, &[0; 8]));
    server.send();
    assert_eq!((server.interfaces[0.into()].traffic().sent, free(&server)), (5, 2));
}

#[test]
fn the_ring_for_jumbo_frames_grows_when_it_has_overflowed() {
    let Some(_server) = server() else { return };
    run("ip link set target0 mtu 9000 address 02:00:00:00:00:09");
    let mut target = Interface::open("target0", None).unwrap();
    let client = Interface::open("client0", None).unwrap();
    let mut received_of = |count| {
        (0..count).for_each(|_| client.send_probe(&read(ONE, 0, 1)));
        std::iter::from_fn(|| target.receive(&mut [0; 100])).count()
    };
    assert_eq!(received_of(256), 256);
    assert!(received_of(1024) < 300);
    assert_eq!(received_of(1), 1, "a repeated request");
    assert_eq!(received_of(1024), 1024);
}
