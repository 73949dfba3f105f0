//! A thread that writes cluster.conf to disk, looks up the addresses of its nodes, and reads the cluster's key file.
//! A disk or a name server can be slow, and the main loop must not wait for them, or this node would lose its lease.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::Duration;

use cluster_conf::{Conf, NodeId};
use nines_cli::log;
use nines_proto::ctl::{Note, NoteKind};
use nines_proto::session::Keyring;
use nines_sys::file;

use crate::net::wake::{self, Waker};
use crate::net::{Choices, Wakeup, first, look_up, shared_addresses};

/// The pause between two attempts to look up the addresses of nodes, and between two checks for edits of the file.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// A result of the thread that writes cluster.conf and looks up addresses.
#[derive(Debug)]
pub enum Done {
    /// The result of writing cluster.conf. `Err` says why the write failed. `Ok` means that the file is written; its
    /// text names problems with the addresses or the key, and is empty if there are none. It comes again whenever
    /// these problems change.
    Stored { version: u32, result: Result<String, String> },
    /// The addresses of the nodes whose names could be looked up.
    Found { conf: Box<Conf>, addresses: Vec<(NodeId, Choices)> },
    /// The key file was read again.
    Keys(Keyring),
}

enum Job {
    /// Write this version of cluster.conf to the disk, and look up its nodes.
    Store { version: u32, text: String },
    /// Look up the nodes of the configuration with this text.
    Find(String),
    /// Read this key file.
    Keys(PathBuf),
}

/// Gives the thread its jobs, and receives its results.
#[derive(Debug)]
pub struct ConfFile {
    jobs: Sender<Job>,
    pub done: Receiver<Done>,
    pub wakeup: Wakeup,
    path: PathBuf,
    /// Set by the thread while the file on disk differs from the one that the daemon has read or written last.
    is_edited: Arc<AtomicBool>,
}

impl ConfFile {
    /// Starts the thread. `unresolved` is a configuration with nodes whose addresses are not known yet: the thread retries
    /// until it has found them all. `default_key` is the default key file, or `None` if the command line names a key
    /// file.
    ///
    /// # Errors
    /// The thread or its socket cannot be made.
    pub fn start(path: &Path, me: NodeId, default_key: Option<PathBuf>, unresolved: Option<Conf>) -> io::Result<Self> {
        let (jobs, inbox) = channel();
        let (outbox, done) = channel();
        let (waker, wakeup) = wake::pair()?;
        let is_edited = Arc::<AtomicBool>::default();
        let unresolved = unresolved.map(Box::new);
        let writer = Writer {
            path: path.into(),
            me,
            default_key,
            unresolved,
            inbox,
            outbox,
            waker,
            is_edited: Arc::clone(&is_edited),
        };
        thread::Builder::new().name("conf".into()).spawn(move || writer.run())?;
        Ok(Self { jobs, done, wakeup, path: path.into(), is_edited })
    }

    /// Returns a warning if cluster.conf was edited on disk, because such an edit has no effect by itself.
    pub fn note(&self) -> Option<Note> {
        let path = self.path.display();
        let what =
            format!("{path} was edited, but the cluster goes on without the change: give it a higher config_version");
        let note = Note::new(NoteKind::Configuration, what).with(format!("cluster-conf update {path}"));
        if self.is_edited.load(Ordering::Relaxed) { Some(note) } else { None }
    }

    /// Writes `text` to the file. [`Done::Stored`] has the result.
    pub fn store(&self, version: u32, text: String) {
        // The send cannot fail, because the thread runs for as long as this sender exists.
        let _ = self.jobs.send(Job::Store { version, text });
    }

    /// Looks up the nodes of a configuration, without writing it to the file.
    pub fn find(&self, text: String) {
        let _ = self.jobs.send(Job::Find(text));
    }

    /// Reads the key file again. [`Done::Keys`] has the result, unless it cannot be read.
    pub fn load_keys(&self, path: PathBuf) {
        let _ = self.jobs.send(Job::Keys(path));
    }
}

/// The state of the thread.
struct Writer {
    path: PathBuf,
    me: NodeId,
    /// The key file for a configuration that names none. `None`: the command line names the key file.
    default_key: Option<PathBuf>,
    /// A configuration with nodes whose addresses are not known yet.
    unresolved: Option<Box<Conf>>,
    inbox: Receiver<Job>,
    outbox: Sender<Done>,
    waker: Waker,
    is_edited: Arc<AtomicBool>,
}

/// The configuration that was written last, and the problems that were reported with it.
struct Written {
    version: u32,
    text: String,
    problems: String,
}

fn parse(text: &str) -> Option<Box<Conf>> {
    Conf::parse("cluster.conf", text).ok().map(Box::new)
}

impl Writer {
    fn run(mut self) {
        let mut in_force = self.read_file();
        let mut written = None;
        loop {
            match self.inbox.recv_timeout(POLL_INTERVAL) {
                Ok(Job::Store { version, text }) => {
                    let address_problems = self.resolve(parse(&text));
                    let result = replace(&self.path, text.as_bytes());
                    let result = result.map_err(|error| format!("{}: {error}", self.path.display()));
                    in_force = self.read_file();
                    self.is_edited.store(false, Ordering::Relaxed);

                    let problems = self.problems(address_problems, &text);
                    written =
                        if result.is_ok() { Some(Written { version, text, problems: problems.clone() }) } else { None };
                    self.tell(Done::Stored { version, result: result.map(|()| problems) });
                }
                Ok(Job::Find(text)) => {
                    self.resolve(parse(&text));
                }
                Ok(Job::Keys(path)) => match Keyring::load(&path) {
                    Ok(keys) => self.tell(Done::Keys(keys)),
                    Err(error) => log(format_args!(
                        "cannot read the key file again, so the previous keys stay in use: {:#}",
                        anyhow::Error::from(error)
                    )),
                },
                Err(RecvTimeoutError::Timeout) => {
                    let on_disk = self.read_file();
                    self.is_edited.store(on_disk.is_some() && on_disk != in_force, Ordering::Relaxed);

                    let unresolved = self.unresolved.take();
                    let address_problems = self.resolve(unresolved);
                    if let Some(written) = &mut written {
                        self.report_changed_problems(written, address_problems);
                    }
                }
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    fn read_file(&self) -> Option<String> {
        cluster_conf::file::read(&self.path).ok()
    }

    /// Looks up the nodes of `conf`, and returns what is wrong with their addresses. If something is, keeps `conf` for
    /// another try.
    fn resolve(&mut self, conf: Option<Box<Conf>>) -> String {
        let problems = match &conf {
            Some(conf) => self.find(conf),
            None => String::new(),
        };
        self.unresolved = if problems.is_empty() { None } else { conf };
        problems
    }

    fn report_changed_problems(&self, written: &mut Written, address_problems: String) {
        if written.problems.is_empty() {
            return;
        }
        let problems = self.problems(address_problems, &written.text);
        if problems != written.problems {
            written.problems.clone_from(&problems);
            self.tell(Done::Stored { version: written.version, result: Ok(problems) });
        }
    }

    fn tell(&self, done: Done) {
        // The send fails only if the process is exiting.
        let _ = self.outbox.send(done);
        self.waker.wake();
    }

    /// What is wrong with the addresses, and with the key of the configuration `text`.
    fn problems(&self, addresses: String, text: &str) -> String {
        let mut problems = vec![addresses, self.key_problem(text)];
        problems.retain(|problem| !problem.is_empty());
        problems.join("; ")
    }

    /// Checks the key file that cluster-join would use with the configuration `text`. If it cannot be read,
    /// cluster-join would not start again on this host, and the returned text says so. Otherwise the text is empty.
    fn key_problem(&self, text: &str) -> String {
        let Some(default_key) = &self.default_key else { return String::new() };
        let Some(conf) = parse(text) else { return String::new() };
        match Keyring::load(conf.keyfile.as_ref().unwrap_or(default_key)) {
            Ok(_) => String::new(),
            Err(error) => format!("cluster-join will not start again: {:#}", anyhow::Error::new(error)),
        }
    }

    /// Looks up the addresses of all nodes. Returns a text about what is wrong with them.
    fn find(&self, conf: &Conf) -> String {
        let mut addresses = Vec::new();
        let mut unknown = Vec::new();
        for node in &conf.nodes {
            match look_up(conf, self.me, node) {
                Ok(found) => addresses.push((node.id, found)),
                Err(error) => unknown.push(format!("{error:#}")),
            }
        }
        let name = |id: &NodeId| conf.node(*id).map_or("", |node| node.name.as_str());
        unknown.extend(shared_addresses(addresses.iter().map(|(id, found)| (name(id), first(found)))));
        self.tell(Done::Found { conf: Box::new(conf.clone()), addresses });
        unknown.join("; ")
    }
}

/// Replaces the file, and keeps its old content beside it as `.old`. A file that already has this content is left
/// alone.
///
/// # Errors
/// The new file cannot be written. The old file is then unchanged.
pub fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let old = match fs::read(path) {
        Ok(old) if old == bytes => return Ok(()),
        Ok(old) => Some(old),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => return Err(error),
    };
    // The file has the passwords of fence devices. A user who could not read the old file must not be able to read the
    // new one.
    let mode = fs::metadata(path).map_or(0o600, |metadata| metadata.mode() & 0o777);
    if let Some(old) = old {
        write(&path.with_extension("conf.old"), &old, mode)?;
    }
    write(path, bytes, mode)
}

fn write(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    file::replace(path, 0o600, |file| {
        file.set_permissions(fs::Permissions::from_mode(mode))?;
        file.write_all(bytes)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_conf::ClusterNode;

    #[test]
    fn the_file_is_replaced_whole_and_the_former_one_kept() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("cluster.conf");
        replace(&path, b"one").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
        replace(&path, b"two").unwrap();
        replace(&path, b"two").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"two");
        assert_eq!(fs::read(directory.path().join("cluster.conf.old")).unwrap(), b"one");
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o640);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 2, "no temporary file is left");
        assert!(replace(&directory.path().join("no/such/cluster.conf"), b"x").is_err());
    }

    #[test]
    fn a_node_without_an_address_is_named_and_the_others_are_found() {
        let directory = tempfile::tempdir().unwrap();
        let key = directory.path().join("key");
        write(&key, &[7; 64], 0o600).unwrap();
        let file = ConfFile::start(&directory.path().join("cluster.conf"), NodeId(1), Some(key), None).unwrap();
        let nodes = vec![ClusterNode::plain(NodeId(1), "127.0.0.1"), ClusterNode::plain(NodeId(2), "nobody.invalid")];
        file.store(1, Conf::plain("c", nodes).text);
        let Done::Found { addresses, .. } = file.done.recv().unwrap() else { panic!("not found first") };
        assert_eq!(addresses, [(NodeId(1), [vec!["127.0.0.1:5405".parse().unwrap()], Vec::new()])]);
        let Done::Stored { version, result } = file.done.recv().unwrap() else { panic!("not stored") };
        assert_eq!(version, 1);
        let wrong = result.unwrap();
        assert!(wrong.starts_with("node nobody.invalid: ") && !wrong.contains("key"), "{wrong}");
        let text = Conf::plain("c", vec![ClusterNode::plain(NodeId(1), "127.0.0.1")]).text;
        file.store(2, text.replace("<clusternodes>", "<cman keyfile=\"/no/such/key\"/><clusternodes>"));
        file.done.recv().unwrap();
        let Done::Stored { result, .. } = file.done.recv().unwrap() else { panic!("not stored") };
        let wrong = result.unwrap();
        assert!(wrong.starts_with("cluster-join will not start again: /no/such/key: No such file: copy it"), "{wrong}");
    }

    #[test]
    fn a_problem_is_withdrawn_when_its_cause_has_gone() {
        let directory = tempfile::tempdir().unwrap();
        let key = directory.path().join("key");
        let file = ConfFile::start(&directory.path().join("cluster.conf"), NodeId(1), Some(key.clone()), None).unwrap();
        let mut results =
            std::iter::from_fn(|| file.done.recv_timeout(3 * POLL_INTERVAL).ok()).filter_map(|done| match done {
                Done::Stored { version, result } => Some((version, result.unwrap().is_empty())),
                Done::Found { .. } | Done::Keys(_) => None,
            });
        file.store(3, Conf::plain("c", vec![ClusterNode::plain(NodeId(1), "127.0.0.1")]).text);
        assert_eq!(results.next(), Some((3, false)));
        write(&key, &[7; 64], 0o600).unwrap();
        assert_eq!(results.next(), Some((3, true)));
    }
}
