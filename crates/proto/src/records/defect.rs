//! Faults of a host, such as a worn disk or a blocked port. The host's xen-keeper publishes them in its
//! [`Report`](super::Report), so that `cluster-stat` can show them on any host.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Something on a host that a person should mend.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Defect {
    pub cause: DefectCause,
    /// A clause for people. If it is about a disk, it may have `(MODEL, serial NUMBER)`.
    pub what: String,
    /// What to type on that host.
    pub command: String,
}

impl Defect {
    /// The serial number of the disk that this is about.
    #[must_use]
    pub fn serial(&self) -> Option<&str> {
        serial_in(&self.what)
    }
}

/// The kind of a defect. A record has it as a word, such as `disk-worn`, and so does the output of node-setup(8).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum DefectCause {
    /// SMART says that a disk is wearing out.
    DiskWorn,
    /// Domain 0's memory, or one of its system disks, is running out.
    HostTight,
    /// The same, and so far that no guest is enrolled.
    HostFull,
    /// The limit of a guest's disks cannot be applied.
    Unlimited,
    /// The start of a guest has taken over a minute.
    SlowStart,
    /// Large packets do not reach another host.
    Mtu,
    /// A port of another host cannot be reached.
    Port,
    /// The kernel is too old.
    Kernel,
    /// The guard of aoe-boot(8) has stopped.
    Unguarded,
    /// The firewall drops the packets of the guests on this bridge.
    NoForwarding { bridge: String },
    /// The word of a later version. It is shown and written back as it is.
    Unknown(String),
}

impl DefectCause {
    /// Whether the host checks of `node-setup --trials` find this defect, and not xen-keeper itself.
    #[must_use]
    pub fn is_of_trials(&self) -> bool {
        match self {
            Self::DiskWorn | Self::HostTight | Self::HostFull | Self::Unlimited | Self::SlowStart => false,
            Self::Mtu | Self::Port | Self::Kernel | Self::Unguarded | Self::NoForwarding { .. } | Self::Unknown(_) => {
                true
            }
        }
    }
}

impl From<&str> for DefectCause {
    fn from(word: &str) -> Self {
        match word {
            "disk-worn" => Self::DiskWorn,
            "host-tight" => Self::HostTight,
            "host-full" => Self::HostFull,
            "unlimited" => Self::Unlimited,
            "slow-start" => Self::SlowStart,
            "mtu" => Self::Mtu,
            "port" => Self::Port,
            "kernel" => Self::Kernel,
            "unguarded" => Self::Unguarded,
            _ => match word.strip_prefix("no-forwarding ") {
                Some(bridge) => Self::NoForwarding { bridge: bridge.to_owned() },
                None => Self::Unknown(word.to_owned()),
            },
        }
    }
}

impl fmt::Display for DefectCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DiskWorn => f.write_str("disk-worn"),
            Self::HostTight => f.write_str("host-tight"),
            Self::HostFull => f.write_str("host-full"),
            Self::Unlimited => f.write_str("unlimited"),
            Self::SlowStart => f.write_str("slow-start"),
            Self::Mtu => f.write_str("mtu"),
            Self::Port => f.write_str("port"),
            Self::Kernel => f.write_str("kernel"),
            Self::Unguarded => f.write_str("unguarded"),
            Self::NoForwarding { bridge } => write!(f, "no-forwarding {bridge}"),
            Self::Unknown(word) => f.write_str(word),
        }
    }
}

impl From<String> for DefectCause {
    fn from(word: String) -> Self {
        word.as_str().into()
    }
}

impl From<DefectCause> for String {
    fn from(cause: DefectCause) -> Self {
        cause.to_string()
    }
}

/// An item of [`Report::failing_disks`](super::Report::failing_disks).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FailingDisk<'a> {
    /// What names the disk to smartctl.
    pub arguments: &'a str,
    /// `(MODEL, serial NUMBER)`, if the disk tells them.
    pub model: Option<&'a str>,
}

impl<'a> FailingDisk<'a> {
    #[must_use]
    pub fn parse(stored: &'a str) -> Self {
        match stored.split_once(" # ") {
            Some((arguments, model)) => Self { arguments, model: Some(model) },
            None => Self { arguments: stored, model: None },
        }
    }

    #[must_use]
    pub fn serial(&self) -> Option<&'a str> {
        serial_in(self.model?)
    }
}

impl fmt::Display for FailingDisk<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.model {
            Some(model) => write!(f, "{} {model}", self.arguments),
            None => f.write_str(self.arguments),
        }
    }
}

fn serial_in(text: &str) -> Option<&str> {
    let (_, rest) = text.split_once("serial ")?;
    rest.split(')').next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cause_is_written_as_it_was_read_even_if_it_is_unknown() {
        let known = "disk-worn,host-tight,host-full,unlimited,slow-start,mtu,port,kernel,unguarded,no-forwarding br0";
        for word in known.split(',').chain(["fan stopped", "no-forwarding", ""]) {
            let json = format!("\"{word}\"");
            let cause: DefectCause = serde_json::from_str(&json).unwrap();
            assert_eq!(serde_json::to_string(&cause).unwrap(), json);
            assert_eq!(matches!(cause, DefectCause::Unknown(_)), !known.split(',').any(|it| it == word), "{word}");
        }
    }
}
