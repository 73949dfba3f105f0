//! Checks the keys: what clients saw agrees with the log, and no client saw an older state than the clients before it.

use std::collections::{BTreeMap, BTreeSet};

use cluster_conf::NodeId;
use cluster_engine::state::keys::{Keys as State, Owner};
use cluster_engine::state::{Command, Effect, Op};
use nines_proto::ctl::{KeyEntry, KeyEvent};

use super::replay::Step;
use super::{Verdict, must};

/// All changes of keys in the log, and what clients were told about them.
#[derive(Debug, Default)]
pub struct Keys {
    /// All changes after revision `from`.
    changes: Vec<KeyEvent>,
    from: u64,
    /// The owner of each key that has one.
    owners: BTreeMap<String, Owner>,
    /// The highest revision that some client has heard of.
    heard: u64,
    /// Values whose write was refused to a client. They must never appear in a key.
    refused: BTreeSet<String>,
}

impl Keys {
    /// Catches up after log entries that could not be replayed, by taking their key changes from `state`.
    pub fn skip_entries(&mut self, state: &State) {
        self.take(state);
    }

    /// Adds the changes in `state` that are not known yet, and returns their number.
    fn take(&mut self, state: &State) -> usize {
        let before = self.changes.len();
        let Some(events) = state.events(self.last()) else {
            self.from = state.revision();
            self.changes = Vec::new();
            return 0;
        };
        self.changes.extend(events.cloned());
        if before < self.changes.len() {
            let owned = state.list("").filter_map(|(key, entry)| Some((key.to_owned(), entry.owner?)));
            self.owners = owned.collect();
        }
        self.changes.len() - before
    }

    fn last(&self) -> u64 {
        self.from + self.changes.len() as u64
    }

    /// The last change of `key` at the time of `revision`.
    fn at(&self, key: &str, revision: u64) -> Option<&KeyEvent> {
        let until = usize::try_from(revision.saturating_sub(self.from)).unwrap_or(usize::MAX).min(self.changes.len());
        self.changes[..until].iter().rev().find(|change| change.key == key)
    }

    /// The revision that `key` had at the time of `revision`. 0 if there was no such key.
    fn revision_at(&self, key: &str, revision: u64) -> u64 {
        self.at(key, revision).filter(|change| change.value.is_some()).map_or(0, |change| change.revision)
    }

    /// The present revision of `key`. 0 if there is no such key.
    #[must_use]
    pub fn revision_of(&self, key: &str) -> u64 {
        self.revision_at(key, self.last())
    }

    /// The highest revision that some client has heard of. A read that begins now must not show an older state.
    #[must_use]
    pub fn heard(&self) -> u64 {
        self.heard
    }

    /// C4, F1: checks the key changes that a command made. Each has the next revision, and one of two causes: a call
    /// whose condition was true, or the end of the key's owner.
    ///
    /// # Errors
    /// A change has another revision or another cause.
    pub fn follow(&mut self, step: &Step<'_>) -> Verdict {
        let before = self.last();
        if step.state.keys.revision() == before {
            return Ok(());
        }
        let owners = self.owners.clone();
        let count = self.take(&step.state.keys);
        must("c4_revisions_have_no_gap", step.state.keys.revision() == self.last(), || {
            format!("revision {} behind {count} changes after {before}", step.state.keys.revision())
        })?;
        let changes = &self.changes[self.changes.len() - count..];
        let done = |node: NodeId, seq: u64| {
            step.effects.iter().any(|effect| {
                matches!(effect, Effect::Decided(decided)
                    if (decided.call.node, decided.call.seq) == (node, seq) && decided.result.is_ok())
            })
        };
        if let Some((node, seq, Op::Put { key, if_revision, .. } | Op::Delete { key, if_revision })) = step.call() {
            let now = self.revision_at(key, before);
            let allowed = if_revision.is_none_or(|wanted| wanted == now);
            return must(
                "c4_compare_and_set",
                allowed && count == 1 && done(node, seq) && changes[0].key == *key,
                || format!("{key} was at revision {now}, and {:?} made {changes:?}", step.command),
            );
        }
        for change in changes {
            let owner = owners.get(&change.key).copied();
            let over = owner.is_some_and(|owner| match step.command {
                Command::Call { node, call: Op::Close { connection }, .. } => {
                    (owner.node, owner.connection) == (*node, Some(*connection))
                }
                Command::Joined { node, .. } => owner.node == *node,
                _ => step.state.members.get(&owner.node).is_none_or(|member| !member.is_present()),
            });
            must("c4_keys_last", over && change.value.is_none(), || {
                format!("{change:?} of owner {owner:?} by {:?}", step.command)
            })?;
        }
        Ok(())
    }

    /// C4: checks the answer to a client's successful put or delete of a key. `since` is the highest revision that any
    /// client had seen before the call.
    ///
    /// # Errors
    /// The log has no such change, or the change is older than the call.
    pub fn c4_changed(&mut self, key: &str, value: Option<&str>, revision: u64, since: u64) -> Verdict {
        let at = usize::try_from(revision.saturating_sub(self.from + 1)).unwrap_or(usize::MAX);
        let change = self.changes.get(at);
        let fits =
            revision > since && change.is_some_and(|change| change.key == key && change.value.as_deref() == value);
        self.heard = self.heard.max(revision);
        must("c4_changed", fits, || {
            format!("{key} was told to be {value:?} as revision {revision}, asked behind {since}: {change:?}")
        })
    }

    /// C4: notes that a client's write of `value` was refused, and checks that no key ever had this value.
    ///
    /// # Errors
    /// A key had a refused value.
    pub fn c4_refused(&mut self, value: &str) -> Verdict {
        self.refused.insert(value.to_owned());
        self.c4_refused_stay_out()
    }

    /// C4: a value whose write was refused never appears in a key.
    ///
    /// # Errors
    /// A key had a refused value.
    pub fn c4_refused_stay_out(&self) -> Verdict {
        let found =
            self.changes.iter().find(|change| change.value.as_ref().is_some_and(|it| self.refused.contains(it)));
        must("c4_refused", found.is_none(), || format!("{found:?} was refused"))
    }

    /// C4: checks that a read of `key` returned the value that the key had at `revision`. `since` is the highest
    /// revision that any client had seen when the read began, or `None` if the reader accepts stale data.
    ///
    /// # Errors
    /// The key was different at that revision, or the revision is older than `since`.
    pub fn c4_read(&mut self, key: &str, entry: Option<&KeyEntry>, revision: u64, since: Option<u64>) -> Verdict {
        let was = self.at(key, revision).filter(|change| change.value.is_some());
        let is = entry.map(|entry| (Some(entry.value.as_str()), entry.revision));
        let fits = was.map(|change| (change.value.as_deref(), change.revision)) == is || revision < self.from;
        must("c4_read", fits && since.unwrap_or_default() <= revision && revision <= self.last(), || {
            format!("{key} read as {entry:?} at revision {revision}, behind {since:?}; it was {was:?}")
        })?;
        if since.is_some() {
            self.heard = self.heard.max(revision);
        }
        Ok(())
    }

    /// C4: checks that a listing returned all keys that begin with `prefix`, as they were at `revision`. `since` is as
    /// in [`Keys::c4_read`].
    ///
    /// # Errors
    /// The errors of [`Keys::c4_read`], for one of the keys.
    pub fn c4_listed(&mut self, prefix: &str, entries: &[KeyEntry], revision: u64, since: Option<u64>) -> Verdict {
        let names: BTreeSet<&str> = self
            .changes
            .iter()
            .filter(|change| change.revision <= revision && change.key.starts_with(prefix))
            .map(|change| change.key.as_str())
            .collect();
        let names: Vec<String> = names.into_iter().map(str::to_owned).collect();
        for name in &names {
            self.c4_read(name, entries.iter().find(|entry| entry.key == *name), revision, since)?;
        }
        let strange = entries.iter().find(|entry| !names.contains(&entry.key));
        must("c4_read", strange.is_none() || self.from > 0, || format!("{strange:?} was listed and never set"))
    }

    /// C4: a watch reported all changes between two revisions.
    ///
    /// # Errors
    /// The watch left a change out, or reported something else.
    pub fn c4_watched(&self, prefix: &str, after: u64, revision: u64, events: &[KeyEvent]) -> Verdict {
        let between = |change: &&KeyEvent| after < change.revision && change.revision <= revision;
        let wanted: Vec<&KeyEvent> =
            self.changes.iter().filter(between).filter(|change| change.key.starts_with(prefix)).collect();
        let same = wanted.iter().copied().eq(events);
        must("c4_watched", (same || after < self.from) && revision <= self.last(), || {
            format!("behind revision {after} up to {revision} `{prefix}' had {wanted:?}, told were {events:?}")
        })
    }
}
