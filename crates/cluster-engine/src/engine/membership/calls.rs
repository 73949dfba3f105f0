//! Handles the requests of `cluster-conf` and `cluster-leave`: to read the configuration, to change it, or to make this
//! node leave. A change is checked here before it is submitted to the log.

use cluster_conf::{ClusterNode, Conf, without, without_secrets};
use nines_proto::ctl::{ConfEntry, ConfStored, ErrorKind, Value, utc};

use super::Membership;
use crate::engine::calls::{Refused, Reply};
use crate::engine::{Action, Caller, Now, View};
use crate::state::Op;
use crate::state::configured::{Configuration, Leave, Proposed};

/// An update of the configuration that waits until the members have stored it.
#[derive(Debug)]
pub struct PendingUpdate {
    connection: u64,
    id: u64,
    version: u32,
    deadline: u64,
}

fn entry(conf: &Configuration) -> ConfEntry {
    ConfEntry {
        version: conf.version,
        hash: conf.hash.clone(),
        time: conf.time,
        who: conf.who.clone(),
        text: Some(conf.text.clone()),
    }
}

impl View {
    /// Returns a stored configuration. Its secrets are removed for a client that may not change the cluster.
    pub(crate) fn read_conf(&self, caller: &Caller, version: Option<u32>) -> Result<Value, Refused> {
        let mut entry = self.conf_entry(version)?;
        if !caller.may_change_state {
            entry.text = entry.text.as_deref().and_then(without_secrets);
        }
        Ok(Value::Conf(entry))
    }

    pub(crate) fn conf_history(&self) -> Value {
        Value::ConfHistory(
            self.state.configured.history().map(|conf| ConfEntry { text: None, ..entry(conf) }).collect(),
        )
    }

    fn conf_entry(&self, version: Option<u32>) -> Result<ConfEntry, Refused> {
        let configured = &self.state.configured;
        let Some(current) = configured.current() else {
            return Err((ErrorKind::Unknown, "no configuration is committed yet".into()));
        };
        let Some(version) = version else { return Ok(entry(current)) };
        let found = configured.history().find(|conf| conf.version == version);
        let kept: Vec<String> = configured.history().map(|conf| conf.version.to_string()).collect();
        found.map(entry).ok_or_else(|| {
            (ErrorKind::Unknown, format!("version {version} is not kept; the stored versions are {}", kept.join(", ")))
        })
    }

    fn may_configure(&self) -> Result<(), Refused> {
        if self.stopping || self.is_leaving() {
            return Err((ErrorKind::Stopping, "cluster-join is stopping".into()));
        }
        Ok(())
    }

    /// Checks a configuration that a client wants to put in force, and returns the operation for the log. `blocked` is
    /// the reason why nothing can be decided now.
    pub(crate) fn check_update(&self, caller: &Caller, text: &str, blocked: Option<String>) -> Result<Op, Refused> {
        self.may_configure()?;
        let invalid = |what: String| (ErrorKind::Invalid, what);
        if text.len() as u64 > cluster_conf::MAX_FILE {
            return Err(invalid(format!("the file has more than {} bytes", cluster_conf::MAX_FILE)));
        }
        let conf = Conf::parse("cluster.conf", text).map_err(|error| invalid(error.to_string()))?;
        if conf.name != self.conf.name {
            return Err(invalid(format!(
                "the file is for cluster `{}', but this cluster is `{}'",
                conf.name, self.conf.name
            )));
        }

        if let Some(reason) = blocked {
            return Err((ErrorKind::Inquorate, format!("not quorate: {reason}")));
        }
        let Some(current) = self.state.configured.current() else {
            return Err((ErrorKind::Inquorate, "no configuration is committed yet: try again".into()));
        };
        if conf.version <= current.version {
            let message = format!(
                "config_version is {}, and {} is in force since {} by {}: set it to {} or more",
                conf.version,
                current.version,
                utc(current.time),
                current.who,
                u64::from(current.version) + 1
            );
            return Err((ErrorKind::Changed, message));
        }

        for node in &conf.nodes {
            if let Some(known) = self.state.configured.node(node.id).filter(|known| known.name != node.name) {
                let what = format!(
                    "nodeid {} is {} so far and `{}' here: a new node takes a new nodeid",
                    node.id, known.name, node.name
                );
                return Err(invalid(what));
            }
        }

        let is_away = |node: &&ClusterNode| !self.is_member(node.id);
        if conf.port != self.conf.port
            && let Some(node) = conf.nodes.iter().filter(|node| self.conf.node(node.id).is_some()).find(is_away)
        {
            let message = format!(
                "the port changes from {} to {}, and {} is away and would look for the others where they were: start it \
                 first, or leave it out of this version",
                self.conf.port, conf.port, node.name
            );
            return Err((ErrorKind::Busy, message));
        }

        let voting = self.voters_and_outgoing();
        if let Some(back) =
            conf.nodes.iter().find(|node| self.state.configured.lacks(node.id) && voting.contains(&node.id))
        {
            // The node would return with an empty log, while the cluster may still need its vote.
            let message = format!(
                "{} was removed and votes until the others can do without it: have them all join, and add it then",
                back.name
            );
            return Err((ErrorKind::Busy, message));
        }

        if let Some(reason) = self.nobody_votes(&conf).or_else(|| self.conf.refuse_two_voters(&conf)) {
            return Err(invalid(reason));
        }
        Ok(Op::Configure { conf: self.proposal(caller, &conf) })
    }

    fn proposal(&self, caller: &Caller, next: &Conf) -> Box<Proposed> {
        let is_gradual = match (&self.conf.watchdog, &next.watchdog) {
            (Some(from), Some(to)) => from.quorum_grace != to.quorum_grace,
            _ => false,
        };
        Box::new(Proposed { is_gradual, ..Proposed::of(next, self.who(caller)) })
    }

    /// Checks whether this node can leave the cluster, and returns the operation for the log.
    pub(crate) fn check_leave(
        &self,
        caller: &Caller,
        remove: bool,
        force: bool,
        blocked: Option<String>,
    ) -> Result<Op, Refused> {
        self.may_configure()?;
        if let Some(reason) = blocked {
            let message = format!(
                "not quorate, so no node can be told: {reason}; to stop all the same, end cluster-join: if this host \
                 holds locks, it is then fenced or reset, with its domains"
            );
            return Err((ErrorKind::Inquorate, message));
        }

        if !self.admitted() {
            return Err((ErrorKind::Busy, "this node has not joined yet".into()));
        }
        let mut conf = None;
        if remove {
            let Some(current) = self.state.configured.current() else {
                return Err((ErrorKind::Inquorate, "no configuration is committed yet: try again".into()));
            };
            let name = self.name();
            let fails = |error: String| (ErrorKind::Invalid, format!("{name} cannot be removed: {error}"));
            let text = without(&current.text, self.me()).map_err(|error| fails(format!("{error:#}")))?;
            let remaining = Conf::parse("cluster.conf", &text).map_err(|error| fails(error.to_string()))?;
            if let Some(reason) = self.nobody_votes(&remaining).or_else(|| self.conf.refuse_two_voters(&remaining)) {
                return Err(fails(reason));
            }
            conf = Some(self.proposal(caller, &remaining));
        }
        Ok(Op::Leave(Leave { force, conf, who: self.who(caller) }))
    }

    /// Refuses `conf` if none of its voters is a member now, and returns the reason. Voters that never were members
    /// would form a second cluster with `conf`, while the present cluster waits for them to join.
    fn nobody_votes(&self, conf: &Conf) -> Option<String> {
        if conf.voters().into_iter().any(|id| self.is_member(id)) {
            return None;
        }
        let names: Vec<String> = conf.voters().into_iter().map(|id| conf.name_of(id)).collect();
        Some(format!(
            "no voter of the new configuration is a member now: start cluster-join on one of {} first",
            names.join(", ")
        ))
    }
}

impl Membership {
    /// Queues the answer to a committed configuration update. The client gets it when the members have stored the file.
    pub fn update_committed(&mut self, now: Now, view: &View, connection: u64, id: u64, version: u32) -> Reply {
        let deadline = now.ms + 2 * view.token_ms + 1000;
        self.updates.push(PendingUpdate { connection, id, version, deadline });
        Reply::Later
    }

    /// Answers each configuration update when all present members have reported on it, or its deadline has passed.
    pub fn answer_updates(&mut self, now: Now, view: &View) -> Vec<Action> {
        let mut actions = Vec::new();
        for update in std::mem::take(&mut self.updates) {
            match update_answer(now, view, &update) {
                Some(nodes) => {
                    let value = Value::Updated { version: update.version, nodes };
                    actions.push(Action::answer(update.connection, update.id, Ok(value)));
                }
                None => self.updates.push(update),
            }
        }
        actions
    }
}

/// Which nodes have stored the new version. `None` until all present members have reported or the timeout expires.
fn update_answer(now: Now, view: &View, update: &PendingUpdate) -> Option<Vec<ConfStored>> {
    let mut complete = true;
    let configured = &view.state.configured;
    let mut nodes = Vec::new();
    for node in &view.conf.nodes {
        let member = view.member(node.id);
        let here = member.is_some_and(|member| member.is_present());
        let answer = configured.stored(node.id).filter(|stored| stored.version >= update.version);
        let (stored, why) = match (answer, member) {
            (Some(answer), _) => (answer.ok, answer.why.clone()),
            (_, Some(member)) if member.has_left() => (false, format!("left at {}", utc(member.since))),
            (_, Some(member)) if !here => (false, format!("lost since {}", utc(member.since))),
            (_, Some(_)) => (false, "has not answered".into()),
            (_, None) => (false, "not a member yet".into()),
        };
        complete &= answer.is_some() || !here;
        nodes.push(ConfStored { node: node.name.clone(), stored, why });
    }
    if complete || now.ms >= update.deadline { Some(nodes) } else { None }
}
