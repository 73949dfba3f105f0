//! The results of the check "what if a host fails?": which domain would stay down, and what it would lack. `protection.rs`
//! and `forecast.rs` find them, and `cluster-stat` shows them as warnings.

use std::fmt;

/// A domain that would stop, or would not be restarted after a failure, and the reason.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Exposure {
    pub domain: String,
    /// The host whose loss is the cause. None: no further failure is needed.
    pub lost: Option<String>,
    pub gap: Gap,
}

/// What the domain would lack.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Gap {
    /// The cluster has no other node yet.
    Alone,
    /// The hosts that are left have no majority, so they cannot restart the domain.
    Majority,
    /// The domain's own host works, but has no majority. Its watchdog ends the guest, or a mirror cannot drop its copy.
    Stall,
    /// Only a person can confirm that the lost host is off.
    Fencing,
    /// As `Fencing`, but only if the lost host has no power.
    Power,
    /// This volume is on the lost host's disks, and has no other copy in sync.
    Data(String),
    /// This volume may be on the lost host's disks.
    UnknownHome(String),
    /// The enrolled file names this volume, which was removed or renamed.
    Volume(String),
    /// No other host is known to have the devices that the domain uses.
    Devices,
    /// No host has the memory, the boot files and the bridges.
    Host,
    /// A host has all that, but is not ready, for this reason.
    Unready(String),
}

/// The text ends with the domain, so that the names of others can follow.
impl fmt::Display for Exposure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let domain = &self.domain;
        if let Some(lost) = &self.lost {
            write!(f, "if {lost} {}, ", if self.gap == Gap::Power { "loses its power" } else { "fails" })?;
        }
        match &self.gap {
            Gap::Alone => write!(f, "there is no second host yet for {domain}"),
            Gap::Majority => write!(f, "no majority is left to restart {domain}"),
            Gap::Stall => write!(f, "the other hosts have no majority, which stops {domain}"),
            Gap::Fencing => write!(f, "a person must confirm that it is off, to restart {domain}"),
            Gap::Power => {
                write!(f, "its fence device is dead too, and a person must confirm that it is off, for {domain}")
            }
            Gap::Data(volume) => write!(f, "no copy of {volume} is left for {domain}"),
            Gap::UnknownHome(volume) => write!(f, "{volume}, whose host is unknown, may be gone for {domain}"),
            Gap::Volume(volume) => write!(f, "{volume} is gone, which the next start needs for {domain}"),
            Gap::Devices => write!(f, "no host of --prefer has the devices for {domain}"),
            Gap::Host if self.lost.is_some() => write!(f, "no other host can take {domain}"),
            Gap::Host => write!(f, "no host can take {domain}"),
            Gap::Unready(why) => write!(f, "{why}, so there is no failover for {domain}"),
        }
    }
}
