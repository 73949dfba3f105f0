//! Marks the enrolled domains of a host as given up before the host leaves the cluster by force. Leaving frees their
//! locks. Without the mark, other hosts would start these domains, although they may still run here.

use nines_cli::log;
use nines_proto::ctl::{Client, ClientError, ErrorKind, Failure, LockState};
use nines_proto::records::{self, domain_lock, keys};
use serde_json::{Map, Value};

/// The domains that this program has marked.
#[derive(Debug, Default)]
pub struct GivenUp(Vec<Domain>);

#[derive(Debug)]
struct Domain {
    name: String,
    /// `None`: the domain was not marked, because it is not enrolled or should not run.
    undo: Option<Undo>,
}

/// What takes a mark back.
#[derive(Debug)]
struct Undo {
    /// The revision of the domain's key after the marking. If the request got no answer, it is the old one.
    revision: u64,
    /// The key's value before the marking.
    former: String,
}

impl GivenUp {
    /// Marks the domains whose locks `node` holds. Domains may arrive or leave meanwhile, so this repeats until it
    /// finds no new domain.
    ///
    /// # Errors
    /// A domain could not be marked, or is moving to `node`. Then the host must not leave.
    pub fn mark(&mut self, client: &mut Client, node: &str) -> Result<(), ClientError> {
        loop {
            let locks = client.locks()?;
            refuse_arrivals(&locks, node)?;
            let held = locks.iter().filter_map(domain_lock::held).filter(|(_, holder)| holder.node == node);
            let held: Vec<_> = held.map(|(name, _)| name).collect();

            // A domain that has left this host meanwhile gets its former state back.
            let gone = self.0.extract_if(.., |domain| !held.contains(&domain.name.as_str())).collect();
            Self(gone).restore(client);

            let new: Vec<_> = held.into_iter().filter(|name| self.0.iter().all(|known| known.name != *name)).collect();
            if new.is_empty() {
                return Ok(());
            }
            for name in new {
                self.mark_one(client, name, node)?;
            }
        }
    }

    fn mark_one(&mut self, client: &mut Client, name: &str, node: &str) -> Result<(), ClientError> {
        let key = keys::domain(name);
        loop {
            let (_, entry) = client.current_key(&key)?;
            let marked = entry.as_ref().and_then(|entry| given_up(&entry.value, node));
            let (Some(entry), Some(marked)) = (entry, marked) else {
                self.0.push(Domain { name: name.to_owned(), undo: None });
                return Ok(());
            };
            let (revision, result) = match client.replace(&key, Some(marked), entry.revision) {
                Ok(revision) => (revision, Ok(())),
                // Somebody else has changed the enrolment in the meantime, so it is read again.
                Err(ClientError::Refused(failure))
                    if matches!(failure.kind, ErrorKind::Changed | ErrorKind::Unknown) =>
                {
                    continue;
                }
                Err(error @ ClientError::Refused(_)) => return Err(error),
                // The request got no answer, but the mark may have been written anyway.
                Err(error) => (entry.revision, Err(error)),
            };
            self.0.push(Domain { name: name.to_owned(), undo: Some(Undo { revision, former: entry.value }) });
            return result;
        }
    }

    /// Removes the marks when the host stays in the cluster, so that the domains are kept running as before.
    pub fn restore(self, client: &mut Client) {
        for (name, Undo { revision, former }) in self.marked() {
            if let Err(error) = client.replace(&keys::domain(&name), Some(former), revision) {
                log(format_args!(
                    "{name}: is still marked as given up ({error}), so the cluster does not keep it running; enroll it \
                     again with xen-domctl enroll"
                ));
            }
        }
    }

    /// Logs what to do about each marked domain, for the case that it is unknown whether the host has left.
    pub fn log_unknown_outcome(self) {
        for (name, _) in self.marked() {
            log(format_args!(
                "{name}: may be marked as given up; if this host stays in the cluster, enroll it again with xen-domctl \
                 enroll"
            ));
        }
    }

    /// Logs how to start the marked domains again. Called after the host has left.
    pub fn log_how_to_restart(self) {
        for (name, _) in self.marked() {
            log(format_args!(
                "{name}: may still run here, so no other host starts it; when it has ended here, type on another host: \
                 xen-domctl create {name}"
            ));
        }
    }

    fn marked(self) -> impl Iterator<Item = (String, Undo)> {
        self.0.into_iter().filter_map(|domain| Some((domain.name, domain.undo?)))
    }
}

/// Refuses to leave while a domain migrates to `node`. The domain could arrive after the last marking. Its lock would
/// then be freed while it runs, and another host would start it a second time.
fn refuse_arrivals(locks: &[LockState], node: &str) -> Result<(), ClientError> {
    let mut held = locks.iter().filter_map(domain_lock::held);
    let arriving = held.find(|(_, holder)| holder.offered_to.as_ref().is_some_and(|(to, _)| to == node));
    let Some((domain, _)) = arriving else { return Ok(()) };
    let message = format!("{domain} is moving to this host: try again when it has arrived, or call the migration off");
    Err(ClientError::Refused(Failure { kind: ErrorKind::Busy, message, holders: Vec::new() }))
}

/// Returns the JSON of an enrolled domain, marked as given up because `node` has left with it. Unknown fields are kept.
/// `None` if the domain should not run, because then no keeper starts it anyway.
fn given_up(enrolment: &str, node: &str) -> Option<String> {
    let mut enrolment: Map<String, Value> = serde_json::from_str(enrolment).ok()?;
    if enrolment.get("state").is_some_and(|state| state != "up") {
        return None;
    }
    enrolment.insert("state".into(), "given-up".into());
    enrolment.insert("why".into(), records::Reason::LeftWith { node: node.into() }.to_string().into());
    serde_json::to_string(&enrolment).ok()
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::os::unix::net::UnixListener;
    use std::thread;

    use nines_proto::ctl::{Answer, Call, KeyEntry, Request, Value as Reply};
    use nines_proto::records::{Enrolment, Wanted};
    use nines_testkit::locks::{held, holder};

    use super::*;

    /// A fake daemon for host n1 with two domains, of which only `web` should run. It exits at the first write request.
    fn end_at_a_change(listener: &UnixListener) {
        let lock = |domain| held(&domain_lock::resource(domain), holder("n1"));
        let (mut stream, _) = listener.accept().unwrap();
        for line in BufReader::new(stream.try_clone().unwrap()).lines() {
            let Call { id, request } = serde_json::from_str(&line.unwrap()).unwrap();
            let reply = match request {
                Request::Locks => Reply::Locks(vec![lock("mail"), lock("web")]),
                Request::Get { key, .. } => {
                    let state = if key == keys::domain("web") { "up" } else { "stopped" };
                    let value = format!(r#"{{"state":"{state}"}}"#);
                    Reply::Key { revision: 9, entry: Some(KeyEntry { key, value, revision: 5, owner: None }) }
                }
                _ => return,
            };
            let answer = Answer { id, outcome: Ok(reply).into() };
            writeln!(stream, "{}", serde_json::to_string(&answer).unwrap()).unwrap();
        }
    }

    #[test]
    fn a_domain_is_named_if_the_answer_to_its_mark_is_lost() {
        let path = std::env::temp_dir().join(format!("given-up.{}.sock", std::process::id()));
        let listener = UnixListener::bind(&path).unwrap();
        let daemon = thread::spawn(move || end_at_a_change(&listener));
        let client = Client::connect(Some(&path));
        std::fs::remove_file(&path).unwrap();
        let mut domains = GivenUp::default();
        assert!(domains.mark(&mut client.unwrap(), "n1").unwrap_err().refusal().is_none());
        daemon.join().unwrap();
        assert_eq!(domains.marked().map(|(name, _)| name).collect::<Vec<_>>(), ["web"]);
    }

    #[test]
    fn a_domain_that_is_to_run_is_given_up_and_keeps_what_this_version_does_not_know() {
        let given: Value =
            serde_json::from_str(&given_up(r#"{"file":"x","memory":64,"alarm":1}"#, "n2").unwrap()).unwrap();
        assert_eq!(given["alarm"], 1);
        let known: Enrolment = serde_json::from_value(given).unwrap();
        assert_eq!((known.state, known.why), (Wanted::GivenUp, records::Reason::LeftWith { node: "n2".into() }));
        for other in [r#"{"file":"x","memory":64,"state":"stopped"}"#, r#"{"state":"given-up"}"#, "[]", ""] {
            assert_eq!(given_up(other, "n2"), None, "{other}");
        }
    }
}
