//! The kinds of finding. cluster-stat(8) says what each one means, and fivenines-trouble(7) what to do about it.

use std::fmt;

use nines_proto::ctl::NoteKind;
use nines_proto::records::DefectCause;
use serde::{Serialize, Serializer};

/// What a finding is about. Unlike the finding's text, it stays the same for as long as the problem lasts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cause {
    // Of the cluster and its nodes.
    /// Any other note about the cluster, in most cases one of cluster-join.
    Note {
        kind: NoteKind,
        node: Option<String>,
    },
    NoDaemon,
    NoQuorum,
    Danger,
    Away {
        node: String,
    },
    Detour {
        node: String,
    },
    Unproven {
        node: String,
    },
    Clocks,
    KeysFull,

    // Of one host.
    /// What the host has found wrong with itself.
    Defect {
        cause: DefectCause,
        node: String,
    },
    DaemonDown {
        node: String,
        daemon: String,
    },
    DaemonHung {
        node: String,
        daemon: String,
    },
    NoXl {
        node: String,
    },
    Maintenance {
        node: String,
    },
    NoStarts {
        node: String,
    },

    // Of guests.
    Down {
        domain: String,
    },
    Crashed {
        domain: String,
    },
    CannotStart {
        domain: String,
    },
    Misplaced {
        domain: String,
    },
    NoTwin {
        domain: String,
    },

    // Why guests would not survive the loss of a node.
    NoRoom {
        node: String,
    },
    NoFencing {
        node: String,
    },
    NoMajority {
        node: String,
    },
    NoFailover {
        node: String,
    },
    NoDevices {
        node: String,
    },
    NoMirror {
        node: String,
    },
    HomeUnknown,

    // Of volumes and mirrors.
    Degraded,
    NoRebuild,
    Slow {
        node: String,
    },
    SlowWrites {
        volume: String,
    },
    Waits {
        volume: String,
    },
    /// For a move or a rebuild, `volume` is the name of the group.
    Stalled {
        volume: String,
    },
    Unreadable {
        volume: String,
    },
    Snapshot {
        volume: String,
    },
    GivenUpWrites {
        volume: String,
    },
    ScrubOverdue,
    ScrubDiffers,
    ScrubUnreadable,

    // Of disks and groups.
    DiskFailing {
        node: String,
    },
    DiskSilent {
        node: String,
    },
    DiskLocked {
        node: String,
    },
    Unflushed {
        node: String,
    },
    NoStorage {
        node: String,
    },
    WrongDisk,
    DiskAway {
        group: String,
    },
    DiskUnknown {
        group: String,
    },
    GroupFull {
        group: String,
    },
    MetadataFull {
        group: String,
    },

    // Of backups and alerts.
    BackupOverdue,
    BackupSuspect,
    BackupDamaged,
    BackupUnverified,
    Undelivered {
        program: String,
    },
    OldWebhook,

    // Notices.
    Failover {
        domain: String,
    },
    Unenrolled {
        domain: String,
    },
    OneHost,
    SoleVoter {
        node: String,
    },
    SlowFailover {
        node: String,
    },
    NoAlerts,
    NoBackups,
}

/// The words for scripts: a keyword, often with its subject, as in `away xen3`. Hosts of other releases compute the mark
/// of an alert from them, so they never change.
impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Note { kind, node: Some(node) } => write!(f, "{} {node}", kind.word()),
            Self::Note { kind, node: None } => f.write_str(kind.word()),
            Self::Defect { cause, node } => write!(f, "{cause} {node}"),
            Self::DaemonDown { node, daemon } => write!(f, "daemon-down {node}/{daemon}"),
            Self::DaemonHung { node, daemon } => write!(f, "daemon-hung {node}/{daemon}"),
            Self::NoDaemon => f.write_str("no-daemon"),
            Self::NoQuorum => f.write_str("no-quorum"),
            Self::Danger => f.write_str("danger"),
            Self::Away { node } => write!(f, "away {node}"),
            Self::Detour { node } => write!(f, "detour {node}"),
            Self::Unproven { node } => write!(f, "unproven {node}"),
            Self::Clocks => f.write_str("clocks"),
            Self::KeysFull => f.write_str("keys-full"),
            Self::NoXl { node } => write!(f, "no-xl {node}"),
            Self::Maintenance { node } => write!(f, "maintenance {node}"),
            Self::NoStarts { node } => write!(f, "no-starts {node}"),
            Self::Down { domain } => write!(f, "down {domain}"),
            Self::Crashed { domain } => write!(f, "crashed {domain}"),
            Self::CannotStart { domain } => write!(f, "cannot-start {domain}"),
            Self::Misplaced { domain } => write!(f, "misplaced {domain}"),
            Self::NoTwin { domain } => write!(f, "no-twin {domain}"),
            Self::NoRoom { node } => write!(f, "no-room {node}"),
            Self::NoFencing { node } => write!(f, "no-fencing {node}"),
            Self::NoMajority { node } => write!(f, "no-majority {node}"),
            Self::NoFailover { node } => write!(f, "no-failover {node}"),
            Self::NoDevices { node } => write!(f, "no-devices {node}"),
            Self::NoMirror { node } => write!(f, "no-mirror {node}"),
            Self::HomeUnknown => f.write_str("home-unknown"),
            Self::Degraded => f.write_str("degraded"),
            Self::NoRebuild => f.write_str("no-rebuild"),
            Self::Slow { node } => write!(f, "slow {node}"),
            Self::SlowWrites { volume } => write!(f, "slow-writes {volume}"),
            Self::Waits { volume } => write!(f, "waits {volume}"),
            Self::Stalled { volume } => write!(f, "stalled {volume}"),
            Self::Unreadable { volume } => write!(f, "unreadable {volume}"),
            Self::Snapshot { volume } => write!(f, "snapshot {volume}"),
            Self::GivenUpWrites { volume } => write!(f, "given-up-writes {volume}"),
            Self::ScrubOverdue => f.write_str("scrub-overdue"),
            Self::ScrubDiffers => f.write_str("scrub-differs"),
            Self::ScrubUnreadable => f.write_str("scrub-unreadable"),
            Self::DiskFailing { node } => write!(f, "disk-failing {node}"),
            Self::DiskSilent { node } => write!(f, "disk-silent {node}"),
            Self::DiskLocked { node } => write!(f, "disk-locked {node}"),
            Self::Unflushed { node } => write!(f, "unflushed {node}"),
            Self::NoStorage { node } => write!(f, "no-storage {node}"),
            Self::WrongDisk => f.write_str("wrong-disk"),
            Self::DiskAway { group } => write!(f, "disk-away {group}"),
            Self::DiskUnknown { group } => write!(f, "disk-unknown {group}"),
            Self::GroupFull { group } => write!(f, "group-full {group}"),
            Self::MetadataFull { group } => write!(f, "metadata-full {group}"),
            Self::BackupOverdue => f.write_str("backup-overdue"),
            Self::BackupSuspect => f.write_str("backup-suspect"),
            Self::BackupDamaged => f.write_str("backup-damaged"),
            Self::BackupUnverified => f.write_str("backup-unverified"),
            Self::Undelivered { program } => write!(f, "undelivered {program}"),
            Self::OldWebhook => f.write_str("old-webhook"),
            Self::Failover { domain } => write!(f, "failover {domain}"),
            Self::Unenrolled { domain } => write!(f, "unenrolled {domain}"),
            Self::OneHost => f.write_str("one-host"),
            Self::SoleVoter { node } => write!(f, "sole-voter {node}"),
            Self::SlowFailover { node } => write!(f, "slow-failover {node}"),
            Self::NoAlerts => f.write_str("no-alerts"),
            Self::NoBackups => f.write_str("no-backups"),
        }
    }
}

impl Serialize for Cause {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl Cause {
    /// A command that helps with any finding of this kind, as fivenines-trouble(7) has it. Most findings have a more
    /// exact one of their own. A terminal shows this one for the others.
    pub fn command(&self) -> String {
        match self {
            Self::Note { kind: NoteKind::Network, .. } => "cluster-stat links".into(),
            Self::Note { .. } => "journalctl -b -u cluster-join".into(),
            Self::Defect { cause, node } if cause.is_of_trials() => format!("on {node}: node-setup --check"),
            Self::Defect { node, .. } => format!("on {node}: journalctl -b -u xen-keeper"),
            Self::DaemonDown { node, daemon } | Self::DaemonHung { node, daemon } => {
                format!("on {node}: journalctl -b -u {daemon}")
            }
            Self::NoDaemon => "systemctl status cluster-join".into(),
            Self::NoQuorum | Self::Detour { .. } => "cluster-stat links".into(),
            Self::Danger => "cluster-stat log --since 1d".into(),
            Self::Away { node } => format!("cluster-stat log --node {node} --since 1d"),
            Self::Unproven { .. } | Self::NoFencing { .. } => "cluster-stat fences".into(),
            Self::Clocks => "timedatectl".into(),
            Self::KeysFull => "cluster-stat keys".into(),
            Self::NoXl { node } => format!("on {node}: pgrep -a xenstored"),
            Self::Maintenance { node } => format!("xen-domctl maintenance {node}"),
            Self::NoStarts { node } => format!("on {node}: journalctl -b -u xen-keeper"),
            Self::Down { domain } | Self::CannotStart { domain } | Self::Misplaced { domain } => {
                format!("xen-domctl explain {domain}")
            }
            Self::NoTwin { .. } => "journalctl -b -u xen-standby".into(),
            Self::Crashed { domain } | Self::Failover { domain } => format!("xen-domctl history {domain}"),
            Self::NoRoom { .. } | Self::NoFailover { .. } | Self::NoDevices { .. } => {
                "xen-domctl explain DOMAIN".into()
            }
            Self::NoMajority { .. } => "cluster-stat nodes".into(),
            Self::NoMirror { .. } | Self::SlowWrites { .. } => "vg-tool lvs -a -o +devices".into(),
            Self::HomeUnknown | Self::NoRebuild | Self::Waits { .. } | Self::DiskUnknown { .. } => {
                "vg-tool pvs -o +pv_host".into()
            }
            Self::Degraded | Self::Stalled { .. } | Self::Unreadable { .. } => "vg-tool lvs -a -o +copy_state".into(),
            Self::Slow { node } | Self::DiskFailing { node } | Self::DiskSilent { node } | Self::Unflushed { node } => {
                format!("on {node}: dmesg")
            }
            Self::Snapshot { volume } => format!("vg-tool lvs -o +lv_time {volume}"),
            Self::GivenUpWrites { volume } => format!("vg-tool lvchange -ay {volume}"),
            Self::ScrubOverdue | Self::ScrubUnreadable => "xen-domctl scrub DOMAIN".into(),
            Self::ScrubDiffers => "xen-domctl scrub DOMAIN --last".into(),
            Self::DiskLocked { node } => format!("on {node}: lsblk -f"),
            Self::NoStorage { node } => format!("on {node}: vg-tool pvs"),
            Self::WrongDisk => "vg-tool pvs -o pv_name,pv_uuid".into(),
            Self::DiskAway { group } => format!("vg-tool vgck {group}"),
            Self::GroupFull { .. } => "vg-tool pvs".into(),
            Self::MetadataFull { .. } => "vg-tool pvs -o +pv_mda_size".into(),
            Self::BackupOverdue => "domu-backup --all".into(),
            Self::BackupSuspect => "domu-restore --list DOMAIN".into(),
            Self::BackupDamaged | Self::BackupUnverified => "journalctl -u domu-backup".into(),
            Self::Undelivered { .. } => "journalctl -u xen-keeper".into(),
            Self::OldWebhook => "cluster-setup alerts --write URL".into(),
            Self::Unenrolled { domain } => format!("xen-domctl enroll {domain}"),
            Self::OneHost => "cluster-setup add --write HOST:DISK --witness HOST".into(),
            Self::SoleVoter { .. } => "cluster-stat nodes".into(),
            Self::SlowFailover { node } => format!("on {node}: node-setup --check"),
            Self::NoAlerts => "cluster-setup alerts --write ADDRESS".into(),
            Self::NoBackups => "man domu-backup".into(),
        }
    }
}

#[cfg(test)]
mod tests;
