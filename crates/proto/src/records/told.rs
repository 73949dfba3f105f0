//! The key `xen/told`: the last alert that was sent. `cluster-stat --notify` runs an administrator's notification
//! programs when the cluster's problems change. The key makes sure that only one host does so for each change.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Map;

/// The severity of a problem. The numbers are the exit statuses of a Nagios plugin.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    #[default]
    Ok = 0,
    /// All domains run, but the next failure could stop one.
    Warning = 1,
    Critical = 2,
}

impl Level {
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

/// A summary of the recent failovers, which shows by comparison whether there is a new one to report. Each further
/// failover makes it greater, and the removal of a guest never does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Failovers {
    /// When the newest one began, in seconds since 1970.
    pub newest: u64,
    /// How many began in the hour up to then. The guests of a host do not come up in the order of their starts.
    pub count: usize,
}

/// The last alert, and how far its delivery has come.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Told {
    /// The CRC32 of the sorted causes of the problems, each followed by a newline. 0: there is no problem.
    /// Problems that have the same cause but are independent of each other count each.
    pub mark: u32,
    pub level: Level,
    /// The level of the previous event.
    pub before: Level,
    /// When the programs were last run, in seconds since 1970.
    pub time: u64,
    /// When the event was first given to the programs. Unlike `time`, it does not change with a retry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first: Option<u64>,
    /// The last failovers that an event has told of.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failovers: Option<Failovers>,
    /// The names of the programs that have not succeeded yet.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub pending: BTreeSet<String>,
    /// The last error of each pending program.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub failed: BTreeMap<String, String>,
    /// Fields that only later versions know. They are written back unchanged.
    #[serde(flatten)]
    pub other: Map<String, serde_json::Value>,
}
