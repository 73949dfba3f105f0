//! Keeps the file cluster.conf on this node's disk equal to the configuration in force, which is in the replicated log.
//! The node also reports to the log whether it has stored the file, so that `cluster-conf update` can show that.

use std::borrow::Cow;

use cluster_conf::hash;

use super::Membership;
use crate::engine::{Action, Now, View};
use crate::state::configured::Stored;

/// The pause before a failed write of cluster.conf is retried.
const RETRY_DELAY_MS: u64 = 10_000;

/// The configuration that has to be on the disk.
struct WantedFile<'a> {
    version: u32,
    text: &'a str,
    hash: Cow<'a, str>,
}

impl Membership {
    /// Returns `None` if the file on the disk has to stay as it is.
    fn wanted<'a>(&self, view: &'a View) -> Option<WantedFile<'a>> {
        // This node was removed, but the others may still need its vote. While they do, it keeps its old cluster.conf,
        // because the daemon cannot start with a file that lacks this node.
        if self.removed.is_some() && self.is_needed(view) {
            return None;
        }
        if self.learned > 0 {
            // Another node has sent the configuration in force, and this node's log has not reached it yet.
            let text = &view.conf.text;
            return Some(WantedFile { version: view.conf.version, text, hash: Cow::Owned(hash(text)) });
        }
        let current = view.state.configured.current()?;
        Some(WantedFile { version: current.version, text: &current.text, hash: Cow::Borrowed(&current.hash) })
    }

    /// Returns the action that writes the configuration in force to the disk, if the file there is out of date.
    pub fn write_file(&mut self, now: Now, view: &View) -> Option<Action> {
        let WantedFile { version, text, hash } = self.wanted(view)?;
        let is_outdated = self.file_version < version || (self.file_version == version && self.file_hash != hash);
        let must_wait = self.writing.is_some() || self.failed.is_some_and(|at| now.ms < at + RETRY_DELAY_MS);
        if !is_outdated || must_wait {
            return None;
        }
        self.writing = Some(version);
        Some(Action::Configuration { version, text: text.to_owned() })
    }

    /// Handles the result of writing cluster.conf. The text in `Ok` names other problems, if there are any. Returns a
    /// message if there is a problem, and the report for the log.
    pub fn file_written(
        &mut self,
        now: Now,
        view: &View,
        version: u32,
        result: Result<String, String>,
    ) -> (Option<Action>, Option<Stored>) {
        // The daemon also repeats a result without a new write, when the file's problems have changed.
        let is_again = self.writing.is_none() && self.file_version == version && result.is_ok();
        if self.writing != Some(version) && !is_again {
            return (None, None);
        }
        self.writing = None;
        let (ok, why) = match result {
            Ok(why) => {
                let hash = match view.state.configured.history().find(|conf| conf.version == version) {
                    Some(conf) => conf.hash.clone(),
                    None => hash(&view.conf.text),
                };
                self.file_version = version;
                self.file_hash = hash;
                self.failed = None;
                (true, why)
            }
            Err(why) => {
                self.failed = Some(now.ms);
                (false, why)
            }
        };

        let problem = if why.is_empty() { None } else { Some(Action::Log(format!("configuration {version}: {why}"))) };
        // A node that has not joined yet sends its report later, when it has joined.
        if !view.was_admitted || view.is_leaving() || self.removed.is_some() {
            return (problem, None);
        }
        if ok {
            self.reported_version = self.reported_version.max(version);
        }
        (problem, Some(Stored { version, ok, why }))
    }

    /// The report for the log about a configuration that is already on disk, once for each version. As the node's first
    /// call, the report also shows the leader that the node knows it has joined.
    pub fn report_file(&mut self, view: &View) -> Option<Stored> {
        let WantedFile { version, hash, .. } = self.wanted(view)?;
        if self.reported_version >= version || !view.admitted() || view.is_leaving() {
            return None;
        }
        let (ok, why) = if version < self.file_version {
            (false, format!("its file has version {} and is left alone", self.file_version))
        } else if version == self.file_version && self.file_hash == hash {
            (true, String::new())
        } else {
            return None;
        };
        self.reported_version = version;
        Some(Stored { version, ok, why })
    }
}
