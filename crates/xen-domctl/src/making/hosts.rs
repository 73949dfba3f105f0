//! Lists the volume groups, hosts and disks that can take new volumes, from the report of `vg-tool pvs`. domu-new,
//! domu-restore and `set --new-disk` choose the places of their volumes from it.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use serde::Deserialize;

use crate::context::Context;

/// A row of `vg-tool pvs`.
#[derive(Debug, Clone, Default, Deserialize)]
pub struct Pv {
    pub pv_name: String,
    /// Empty for this host.
    pub pv_host: String,
    pub pv_attr: String,
    pub pv_free: String,
    pub vg_name: String,
    pub vg_attr: String,
}

impl Pv {
    pub fn all(context: &Context) -> anyhow::Result<Vec<Self>> {
        context.vg_tool.report("pvs", "pv_name,pv_host,pv_attr,pv_free,vg_name,vg_attr")
    }

    pub fn is_clustered(&self) -> bool {
        self.vg_attr.ends_with('c')
    }

    /// The bytes that new volumes can get. `a--` marks a disk that is allocatable, and neither exported nor missing.
    pub fn free(&self) -> u64 {
        if self.pv_attr == "a--" { self.pv_free.parse().unwrap_or(0) } else { 0 }
    }
}

/// A host's disks in one group.
pub struct Host {
    pub name: String,
    /// In bytes.
    pub free: u64,
    pub disks: Vec<String>,
}

/// The names of the groups that have such a disk.
pub fn groups(all: &[Pv], is_wanted: impl Fn(&Pv) -> bool) -> Vec<String> {
    let names: BTreeSet<_> = all.iter().filter(|disk| is_wanted(disk)).map(|disk| disk.vg_name.clone()).collect();
    names.into_iter().collect()
}

/// The hosts that have disks in `group`. The hosts, and the disks of each, are sorted with the most free space first.
/// If the user has `named` disks, each of them counts as a host instead, in the user's order.
pub fn hosts(all: &[Pv], group: &str, named: &[String]) -> Vec<Host> {
    let mut disks: Vec<_> = all.iter().filter(|disk| disk.vg_name == group && disk.pv_attr == "a--").collect();
    let mut hosts = Vec::<Host>::new();
    for name in named {
        // lvcreate also knows a disk by its other names.
        let known = all.iter().find(|disk| disk.pv_name == *name);
        if hosts.iter().all(|host| host.name != *name) && known.is_none_or(|disk| disk.vg_name == group) {
            hosts.push(Host { name: name.clone(), free: known.map_or(u64::MAX, Pv::free), disks: vec![name.clone()] });
        }
    }
    if named.is_empty() {
        disks.sort_by_key(|disk| (&disk.pv_host, Reverse(disk.free())));
        hosts.extend(disks.chunk_by(|a, b| a.pv_host == b.pv_host).map(|own| Host {
            name: own[0].pv_host.clone(),
            free: own.iter().map(|disk| disk.free()).sum(),
            disks: own.iter().map(|disk| disk.pv_name.clone()).collect(),
        }));
        hosts.sort_by_key(|host| Reverse(host.free));
    }
    hosts
}
