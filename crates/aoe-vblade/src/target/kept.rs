//! Converts the state of a target to text and back, so that it can be saved and restored. The state is what changes at
//! run time: the config string, the mask list, the reservation and the denied hosts.

use std::fmt;

use nines_proto::aoe::MAX_CONFIG;
use nines_proto::mac::Mac;
use serde::{Deserialize, Serialize};

use super::{MAX_LIST, Target};

/// The state of a target, as text that people can read and repair. The config string may have any bytes, so it is
/// written in hexadecimal.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Kept {
    #[serde(default)]
    pub config: String,
    #[serde(default)]
    pub mask: Vec<String>,
    #[serde(default)]
    pub reserved: Vec<String>,
    #[serde(default)]
    pub denied: Vec<String>,
}

/// What a host has changed in a target, with the new length.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    Config(usize),
    Mask(usize),
    Reservation(usize),
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Config(bytes) => write!(f, "config string, {bytes} bytes now"),
            Self::Mask(hosts) => write!(f, "mask list, {hosts} hosts now"),
            Self::Reservation(hosts) => write!(f, "reservation, {hosts} hosts now"),
        }
    }
}

/// Why saved state is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidState {
    /// The config string is not hexadecimal.
    #[error("config: `{0}' is not hexadecimal")]
    Config(String),
    /// A list, or the config string, is too long for an answer.
    #[error("{list}: {given} entries, at most {most}")]
    TooLong {
        /// The name of the list.
        list: &'static str,
        /// The number of entries in the saved list.
        given: usize,
        /// The largest allowed number of entries.
        most: usize,
    },
    /// An entry of a list is not an Ethernet address.
    #[error("{list}: {bad}")]
    Mac {
        /// The name of the list.
        list: &'static str,
        /// The invalid entry.
        bad: nines_proto::mac::BadMac,
    },
}

impl Target {
    /// Whether the state has changed since it was last [saved](Self::mark_saved).
    #[must_use]
    pub fn changed(&self) -> bool {
        self.changed
    }

    /// Notes that the state has been saved.
    pub fn mark_saved(&mut self) {
        self.changed = false;
    }

    /// Notes that the state has to be saved, although nothing has changed.
    pub fn mark_unsaved(&mut self) {
        self.changed = true;
    }

    pub(super) fn change(&mut self, what: Change) {
        self.changed = true;
        self.last_change = Some(what);
    }

    /// Returns the last change for the log, only once. `None`: nothing has changed since the last call.
    pub fn take_last_change(&mut self) -> Option<Change> {
        self.last_change.take()
    }

    /// The present state, as it can be saved.
    #[must_use]
    pub fn kept(&self) -> Kept {
        let texts = |list: &[Mac]| list.iter().map(Mac::to_string).collect();
        Kept {
            config: self.config.iter().map(|byte| format!("{byte:02x}")).collect(),
            mask: texts(&self.mask),
            reserved: texts(&self.reserved),
            denied: texts(&self.denied),
        }
    }

    /// Replaces the state with a saved one. A mask list that is too long for an answer at the present MTU still
    /// applies, but hosts cannot read it.
    ///
    /// # Errors
    /// The saved state is invalid. The target is unchanged then.
    pub fn restore(&mut self, kept: &Kept) -> Result<(), InvalidState> {
        let config = config(&kept.config)?;
        let mask = list("mask", &kept.mask, MAX_LIST)?;
        let reserved = list("reserved", &kept.reserved, MAX_LIST)?;
        let mut denied = list("denied", &kept.denied, usize::MAX)?;
        denied.sort_unstable();
        denied.dedup();
        // The lists are changed in place, so that they keep their capacity.
        self.mask.clear();
        for mac in mask {
            if !self.mask.contains(&mac) {
                self.mask.push(mac);
            }
        }
        self.reserved.clear();
        self.reserved.extend(reserved);
        self.config.clear();
        self.config.extend_from_slice(&config);
        self.denied = denied;
        Ok(())
    }
}

fn config(text: &str) -> Result<Vec<u8>, InvalidState> {
    let bad = || InvalidState::Config(text.to_owned());
    if !text.len().is_multiple_of(2) || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Err(bad());
    }
    if text.len() / 2 > MAX_CONFIG {
        return Err(InvalidState::TooLong { list: "config", given: text.len() / 2, most: MAX_CONFIG });
    }
    let byte = |pair| std::str::from_utf8(pair).ok().and_then(|pair| u8::from_str_radix(pair, 16).ok());
    text.as_bytes().chunks_exact(2).map(byte).collect::<Option<_>>().ok_or_else(bad)
}

fn list(list: &'static str, texts: &[String], most: usize) -> Result<Vec<Mac>, InvalidState> {
    if texts.len() > most {
        return Err(InvalidState::TooLong { list, given: texts.len(), most });
    }
    texts.iter().map(|text| text.parse().map_err(|bad| InvalidState::Mac { list, bad })).collect()
}
