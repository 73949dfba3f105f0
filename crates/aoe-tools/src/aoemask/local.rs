//! Edits the mask lists of targets that run on this host. A host does not receive the frames that it sends, so these
//! targets are asked over their control sockets.

use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use nines_proto::aoe::client::{Client, Unanswered, sockets};
use nines_proto::aoe::control::{Answer, Export, Request};
use nines_proto::aoe::mask::Verb;
use nines_proto::mac::Mac;

use super::goal::{Goal, Step};
use super::work::State;

/// The firmware version that is assumed for local targets. It is not vblade's, as aoe-vblade needs no workaround.
const FIRMWARE: u16 = 0;

/// An export of this host, and the control socket of its target.
#[derive(Debug, Clone)]
pub struct Local {
    socket: PathBuf,
    pub export: Export,
}

/// Lists the exports of all targets that have a control socket in `folder`, except targets that do not answer within
/// `timeout`. The targets are asked in parallel, so the whole call takes about one `timeout` at most.
#[must_use]
pub fn exports(folder: &Path, timeout: Duration) -> Vec<Local> {
    let sockets = sockets(folder).unwrap_or_default();
    thread::scope(|scope| {
        let threads: Vec<_> =
            sockets.into_iter().map(|socket| scope.spawn(move || exports_at(&socket, timeout))).collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap_or_default()).collect()
    })
}

/// The exports of one target. There are none if it does not answer.
fn exports_at(socket: &Path, timeout: Duration) -> Vec<Local> {
    let exports = Client::connect(socket, timeout).and_then(|mut client| list_exports(&mut client));
    exports.unwrap_or_default().into_iter().map(|export| Local { socket: socket.to_owned(), export }).collect()
}

fn list_exports(client: &mut Client) -> Result<Vec<Export>, Unanswered> {
    match client.ask(&Request::Exports)? {
        Answer::Exports { exports, .. } => Ok(exports),
        _ => Ok(Vec::new()),
    }
}

impl Local {
    /// Edits the mask list until it meets `goal`. Gives up at `until`.
    #[must_use]
    pub fn edit(&self, goal: &Goal, until: Instant) -> State {
        self.try_edit(goal, until).unwrap_or_else(|error| State::Pending(error.to_string()))
    }

    fn try_edit(&self, goal: &Goal, until: Instant) -> Result<State, Unanswered> {
        let left = until.saturating_duration_since(Instant::now()).max(Duration::from_millis(1));
        let mut client = Client::connect(&self.socket, left)?;
        let name = &self.export.export;
        while Instant::now() < until {
            let Some(export) = list_exports(&mut client)?.into_iter().find(|export| export.export == *name) else {
                return Ok(State::Failed("the disk is not exported any more".into()));
            };
            let list: Vec<Mac> = export.mask.iter().filter_map(|mac| mac.parse().ok()).collect();
            let edit = match goal.step(&list, FIRMWARE) {
                Step::Done => return Ok(State::Done(list)),
                Step::Refuse(why) => return Ok(State::Failed(why)),
                Step::Edit(edit) => edit,
            };
            let macs = |verb| edit.iter().filter(|one| one.verb == verb).map(|one| one.mac.to_string()).collect();
            let request =
                Request::Mask { export: Some(name.clone()), add: macs(Verb::Add), delete: macs(Verb::Delete) };
            // The target answers only after the disk has finished all requests of the deleted hosts.
            if let Answer::Error { error } = client.ask(&request)? {
                return Ok(State::Failed(error));
            }
        }
        Ok(State::Pending(String::new()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::net::UnixListener;

    #[test]
    fn several_hung_targets_take_no_longer_than_one() {
        let folder = tempfile::tempdir().unwrap();
        let listen = |number: u32| UnixListener::bind(folder.path().join(format!("{number}.sock"))).unwrap();
        let _hung: Vec<UnixListener> = (0..5).map(listen).collect();
        let started = Instant::now();
        assert!(exports(folder.path(), Duration::from_secs(1)).is_empty());
        let took = started.elapsed();
        assert!((1..4).contains(&took.as_secs()), "{took:?}");
    }
}
