use std::io::{BufRead, BufReader, Read, Write};

use nines_proto::aoe::control::{MAX_REQUEST, Request};

use super::*;

/// A control socket in a new folder, and a client of it.
fn connected() -> (tempfile::TempDir, PathBuf, Control, UnixStream) {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("target.sock");
    let control = Control::open(&path).unwrap();
    let client = UnixStream::connect(&path).unwrap();
    (folder, path, control, client)
}

fn received(control: &mut Control) -> Vec<Received> {
    loop {
        let received = control.receive();
        if !received.is_empty() {
            return received;
        }
    }
}

#[test]
fn requests_are_lines_and_each_is_answered() {
    let (_folder, path, mut control, mut client) = connected();
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    let text = "{\"request\":\"exports\"}\n{\"request\":\"deny\",\"mac\":\"02:00:00:00:00:01\"}\nnonsense\n";
    client.write_all(text.as_bytes()).unwrap();
    let heard = received(&mut control);
    let deny = Request::Deny { export: None, mac: "02:00:00:00:00:01".into() };
    assert_eq!((&heard[0].1, &heard[1].1), (&Ok(Request::Exports), &Ok(deny)));
    assert!(heard[2].1.as_ref().unwrap_err().contains("line 1"), "{heard:?}");
    // Answer the second request first. The client must still get the answers in the order of its requests.
    control.answer(heard[1].0, &Answer::Error { error: "second".into() });
    control.answer(heard[0].0, &Answer::Done);
    let mut lines = BufReader::new(client).lines().map(Result::unwrap);
    assert_eq!(lines.next().unwrap(), "{\"answer\":\"done\"}");
    assert!(lines.next().unwrap().contains("second"));
    assert!(
        format!("{:#}", Control::open(&path).unwrap_err()).ends_with("another target already listens on this socket")
    );
    drop(control);
    assert!(!path.exists());
}

#[test]
fn a_client_that_has_closed_its_half_still_gets_its_answers() {
    let (_folder, _, mut control, mut client) = connected();
    client.write_all(b"{\"request\":\"exports\"}\n{\"request\":\"exports\"}\n").unwrap();
    client.shutdown(std::net::Shutdown::Write).unwrap();
    let heard = received(&mut control);
    assert_eq!(heard.len(), 2);
    control.receive();
    assert!(control.waits().nth(1).unwrap().2.is_empty(), "nothing more comes from it");
    heard.iter().for_each(|(ticket, _)| control.answer(*ticket, &Answer::Done));
    assert_eq!(control.connections.len(), 0);
    let mut text = String::new();
    client.read_to_string(&mut text).unwrap();
    assert_eq!(text.lines().count(), 2, "{text}");
}

#[test]
fn the_folder_of_the_socket_is_made_but_not_its_parent() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("aoe-vblade/target.sock");
    drop(Control::open(&path).unwrap());
    assert!(path.parent().unwrap().is_dir());
    let error = Control::open(&folder.path().join("a/b/target.sock")).unwrap_err();
    assert!(format!("{error:#}").contains("a/b: No such file or directory"), "{error:#}");
}

#[test]
fn a_socket_that_was_left_behind_is_replaced_and_a_file_is_not() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("target.sock");
    drop(UnixListener::bind(&path).unwrap());
    assert!(path.exists());
    drop(Control::open(&path).unwrap());
    fs::write(&path, "notes").unwrap();
    assert!(format!("{:#}", Control::open(&path).unwrap_err()).ends_with("exists and is not a socket"));
    assert_eq!(fs::read(&path).unwrap(), b"notes");
}

#[test]
fn endless_lines_and_too_many_clients_take_bounded_memory() {
    let (_folder, path, mut control, mut client) = connected();
    client.write_all(&[b'x'; MAX_REQUEST]).unwrap();
    let heard = received(&mut control);
    assert!(heard[0].1.is_err());
    control.answer(heard[0].0, &Answer::Error { error: "too long".into() });
    assert_eq!(control.connections.len(), 0);
    let clients: Vec<_> = (0..MAX_SENDING_CLIENTS + 3).map(|_| UnixStream::connect(&path).unwrap()).collect();
    control.receive();
    assert_eq!(control.connections.len(), MAX_SENDING_CLIENTS);
    drop(clients);
    control.receive();
    control.receive();
    assert_eq!(control.connections.len(), 0);
}

#[test]
fn a_client_that_sends_without_end_is_read_from_for_a_moment_only() {
    let (_folder, _, mut control, mut client) = connected();
    client.write_all("x\n".repeat(40_000).as_bytes()).unwrap();
    let first = received(&mut control).len();
    assert!(first < 20_000, "{first} requests at a time");
    let rest: usize = (0..20).map(|_| control.receive().len()).sum();
    assert_eq!(first + rest, 40_000);
}
