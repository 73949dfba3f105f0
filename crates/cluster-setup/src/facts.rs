//! The state of a host and of its disks, as the functions of `host.sh` report it in JSON. Each command decides from these
//! facts which steps are still missing.

use serde::Deserialize;

use crate::args::Transport;
use crate::network::Nic;

#[derive(Debug, Clone, Default, Deserialize)]
pub struct Facts {
    pub hostname: String,
    /// The host's name in the cluster. Empty unless cluster-join runs.
    pub node: String,
    pub etc_hosts: String,
    pub nics: Vec<Nic>,
    /// A hash of the cluster's key. Empty if the host has no key.
    pub key: String,
    /// A line with shelf, slot and interfaces for each export.
    exports: String,
    /// The *labels*: a line `ADDRESS.pv:ID` for each address at which the host has exported a physical volume.
    labels: String,
    /// Empty if the host does not run Xen.
    xl_info: String,
    /// How many guests run on the host.
    pub guests: u32,
    pub groups: Vec<Group>,
    pub has_conf: bool,
    /// Every user can read cluster.conf.
    pub is_conf_public: bool,
    /// The cluster's log exists, so cluster-join has run here.
    pub has_log: bool,
    /// The host is a member of a quorate cluster, and has its vote.
    pub has_joined: bool,
    /// Its cluster-join is of a version that can test a fence method before its trial.
    pub knows_proofs: bool,
    /// Another cluster-setup is adding machines or disks from this host, see [`crate::turn`].
    pub is_busy: bool,
    /// The unit xen-keeper is enabled.
    pub has_keeper: bool,
    /// The unit xendomains is enabled.
    pub has_xendomains: bool,
    /// The device of Xen's watchdog exists.
    pub has_watchdog: bool,
    /// It has a program in `notify.d`.
    pub has_alerts: bool,
    /// It has mail(1).
    pub has_mailer: bool,
    /// It has /etc/default/domu-backup.
    pub has_backups: bool,
    /// It has a cluster.conf from cluster-setup, but not yet what [`crate::settings`] gives it.
    pub awaits_settings: bool,
    pub cloud_init_may_rewrite_hosts: bool,
    /// Why the kernel is not fit for AoE. Empty if it is.
    pub kernel_fault: String,
    /// The AoE addresses that the driver knows, and those of replaced disks, with blanks between them.
    pub seen: String,
    /// It has the *guard*, the packet filter of `aoe-boot --guard` against its guests, also after a boot.
    pub has_guard: bool,
    /// Its guard leaves out the rules for the storage.
    pub is_storage_apart: bool,
    /// The word in /etc/cluster/transport. Empty if there is no such file.
    transport: String,
    /// `cluster-setup transport` has begun with this host.
    pub is_converting: bool,
    /// It has what the guard needs.
    pub can_guard: bool,
    pub has_grub: bool,
    pub grub_has_dom0_mem: bool,
}

impl Facts {
    /// How the host exports its disks.
    pub fn transport(&self) -> Transport {
        if self.transport == "nvme" { Transport::Nvme } else { Transport::Aoe }
    }

    pub fn connects_nvme(&self) -> bool {
        !self.transport.is_empty()
    }

    pub fn short_name(&self) -> &str {
        self.hostname.split('.').next().unwrap_or_default()
    }

    /// A field of `xl info`.
    pub fn xen(&self, field: &str) -> Option<&str> {
        let mut fields = self.xl_info.lines().filter_map(|line| line.split_once(':'));
        fields.find(|(name, _)| name.trim() == field).map(|(_, value)| value.trim())
    }

    /// Each address at which the host has exported a physical volume, with that volume's id.
    pub fn labels(&self) -> impl Iterator<Item = (&str, &str)> {
        self.labels.lines().filter_map(|line| line.rsplit('/').next()?.split_once(".pv:"))
    }

    /// The address, such as `e0.1`, and the interfaces of each export.
    pub fn exports(&self) -> impl Iterator<Item = (String, &str)> {
        self.exports.lines().filter_map(|line| {
            let mut words = line.split(' ');
            let shelf: u16 = words.next()?.parse().ok()?;
            let slot: u8 = words.next()?.parse().ok()?;
            Some((format!("e{shelf}.{slot}"), words.next()?))
        })
    }
}

#[derive(Debug, Clone, Deserialize)]
pub struct Group {
    pub vg_name: String,
    vg_attr: String,
}

impl Group {
    pub fn is_clustered(&self) -> bool {
        self.vg_attr.ends_with('c')
    }
}

/// A disk of a clustered group, as one host sees it.
#[derive(Debug, Clone, Deserialize)]
pub struct Pv {
    pub id: String,
    pub path: String,
    pub group: String,
    /// The volumes and the parts of mirrors on it, as VG/LV.
    pub volumes: Vec<String>,
    /// The bytes that these take.
    pub used: u64,
    /// The bytes of one extent.
    pub extent: u64,
}

impl Pv {
    pub fn is_missing(&self) -> bool {
        !self.path.starts_with('/')
    }
}

/// A disk that is blank, that an earlier run has exported, that is in one of the cluster's groups, or that is taken over.
#[derive(Debug, Clone, Deserialize)]
pub struct Disk {
    pub path: String,
    /// Its names below /dev/disk.
    pub links: Vec<String>,
    /// Its AoE address. Empty unless it is exported.
    pub address: String,
    /// Empty unless it is in a volume group.
    pub group: String,
    /// Its group is to be taken over, and is not clustered yet.
    pub is_local: bool,
    /// Empty unless it is a logical volume: the local group that it is a volume of.
    pub outer_group: String,
    /// The size of its sectors in bytes.
    pub sector: u32,
    /// Advice on how to give it sectors of 512 bytes.
    pub how_to_format: String,
    pub bytes: u64,
    /// Empty unless it is a physical volume.
    pub id: String,
    /// Where its host has exported it before a reinstallation.
    #[serde(skip)]
    pub former_address: Option<String>,
}

impl Disk {
    /// Whether it has the cluster's data, and its host does not export it, as when the disk was kept in a reinstallation.
    pub fn is_kept(&self) -> bool {
        self.address.is_empty() && !self.group.is_empty()
    }
}

/// A segment of a volume that users see.
#[derive(Debug, Deserialize)]
pub struct Volume {
    pub lv_full_name: String,
    lv_attr: String,
    pub segtype: String,
}

impl Volume {
    /// Why xen-keeper cannot give it a copy on another host. `None`: it can.
    pub fn why_no_mirror(&self) -> Option<String> {
        match (self.lv_attr.chars().next(), self.segtype.as_str()) {
            (Some('o' | 'O'), _) => Some("has snapshots".into()),
            (Some('s' | 'S'), _) => Some("is a snapshot".into()),
            (_, "linear") => None,
            (_, "raid1") => Some("has all its legs on one host: move one with vg-tool pvmove".into()),
            (_, kind) => Some(format!("is of the type {kind}")),
        }
    }
}
