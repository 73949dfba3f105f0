//! The names of all keys in the cluster's key-value store, in one place, so that writers and readers agree on them.
//! fivenines-keys(5) says what each key has.
//!
//! [`PLAN`], [`REPOSITORY`] and [`TOLD`] are whole keys, and every other constant is a prefix of keys. The functions
//! build the key for one domain, node or group.

/// All keys about domains and their disks, except those of the [`REGISTRY`].
pub const XEN: &str = "xen/";
pub const BACKUPS: &str = "xen/backups/";
pub const COPIES: &str = "xen/copies/";
pub const DENIALS: &str = "xen/denials/";
pub const DOMAIN: &str = "xen/domain/";
pub const GROWN: &str = "xen/grown/";
pub const HOST: &str = "xen/host/";
pub const MAINTENANCE: &str = "xen/maintenance/";
pub const MIRRORS: &str = "xen/mirrors/";
pub const NO_TWIN: &str = "xen/no-twin/";
pub const OUTAGES: &str = "xen/outages/";
pub const PLAN: &str = "xen/plan";
pub const REACH: &str = "xen/reach/";
pub const REPOSITORY: &str = "xen/repository";
pub const SAVED: &str = "xen/saved/";
pub const SCRUBS: &str = "xen/scrubs/";
pub const STALLS: &str = "xen/stalls/";
pub const TOLD: &str = "xen/told";
pub const TWINS: &str = "xen/twins/";
pub const UNFLUSHED: &str = "xen/unflushed/";
pub const UNREADABLE: &str = "xen/unreadable/";
pub const WRONG_DISKS: &str = "xen/wrong-disks/";
pub const HISTORY: &str = "history/";
pub const REGISTRY: &str = "xen-domctl/";
/// Hosts that were shut down in an orderly way. cluster-join writes these keys itself.
pub const HOSTS_DOWN: &str = "cluster/hosts-down/";
/// The run of each node that has last said that its host shuts down. cluster-join writes these keys too.
pub const DEPARTURES: &str = "cluster/departures/";
pub const MACHINES: &str = "fence/machines/";
/// Daemons that do not work. cluster-join writes these keys too.
pub const DAEMONS: &str = "cluster/daemons/";
pub const CHANGES: &str = "lvm/changes/";
pub const GROUPS: &str = "lvm/groups/";
pub const ORDERS: &str = "lvm/orders/";
pub const PAUSED: &str = "lvm/paused/";
pub const VOUCH: &str = "lvm/vouch/";
/// All keys of cluster-dlm.
pub const DLM: &str = "dlm/";
pub const DLM_FILES: &str = "dlm/files/";
pub const DLM_SPACES: &str = "dlm/spaces/";

#[must_use]
pub fn backup(domain: &str) -> String {
    format!("{BACKUPS}{domain}")
}

#[must_use]
pub fn copies(domain: &str) -> String {
    format!("{COPIES}{domain}")
}

#[must_use]
pub fn daemons(node: &str) -> String {
    format!("{DAEMONS}{node}")
}

#[must_use]
pub fn denials(node: &str) -> String {
    format!("{DENIALS}{node}")
}

#[must_use]
pub fn domain(name: &str) -> String {
    format!("{DOMAIN}{name}")
}

#[must_use]
pub fn group(id: &str) -> String {
    format!("{GROUPS}{id}")
}

#[must_use]
pub fn host(node: &str) -> String {
    format!("{HOST}{node}")
}

#[must_use]
pub fn machine(node: &str) -> String {
    format!("{MACHINES}{node}")
}

#[must_use]
pub fn maintenance(node: &str) -> String {
    format!("{MAINTENANCE}{node}")
}

#[must_use]
pub fn outages(domain: &str) -> String {
    format!("{OUTAGES}{domain}")
}

#[must_use]
pub fn reach(node: &str) -> String {
    format!("{REACH}{node}")
}

#[must_use]
pub fn registry(domain: &str) -> String {
    format!("{REGISTRY}{domain}")
}

#[must_use]
pub fn saved(domain: &str) -> String {
    format!("{SAVED}{domain}")
}

#[must_use]
pub fn scrub(domain: &str) -> String {
    format!("{SCRUBS}{domain}")
}

#[must_use]
pub fn twin(domain: &str) -> String {
    format!("{TWINS}{domain}")
}

#[must_use]
pub fn no_twin(domain: &str) -> String {
    format!("{NO_TWIN}{domain}")
}

/// The prefix of the keys with an [`Order`](super::Order) for `node`. The rest of the key is the id of the volume.
#[must_use]
pub fn orders(node: &str) -> String {
    format!("{ORDERS}{node}/")
}

/// The prefix of the keys with a [`Question`](super::vouch::Question) for `node`.
#[must_use]
pub fn vouch(node: &str) -> String {
    format!("{VOUCH}{node}/")
}

/// The prefix of the keys that ask the vg-keeper of `node` to load a volume's new table. The rest of the key is the
/// name of the volume's lock, and the value is `VG/LV`. vg-keeper deletes the key when it is done.
#[must_use]
pub fn grown(node: &str) -> String {
    format!("{GROWN}{node}/")
}

/// The key that marks a host as a member of a lockspace. The host also holds a lock with the same name.
#[must_use]
pub fn dlm_space(space: &str, node: u32) -> String {
    format!("{DLM_SPACES}{space}/{node}")
}
