//! Decides the name, the volume group and the disks of each volume that domu-restore creates for a new domain. The
//! copies of a mirror go to different hosts where that is possible.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{bail, ensure};
use backup_store::contents::Saved;
use nines_cli::log;
use nines_proto::records::Volume;

use crate::making::hosts::{Host, Pv, groups, hosts};
use crate::making::{New, is_valid_name};

/// The choices of one restore. It remembers the volumes that it has placed, because none of them exists yet.
#[derive(Default)]
pub struct Places<'a> {
    /// The domain's name in the backup.
    pub old_name: &'a str,
    /// The name of the new domain.
    pub name: &'a str,
    /// The option `--vg`.
    pub group: Option<&'a str>,
    /// The option `--disks`.
    pub named: &'a [String],
    /// All disks that this host sees.
    pub disks: Vec<Pv>,
    /// The volumes that are placed already.
    pub volumes: BTreeSet<Volume>,
    /// The bytes that those volumes take, by group and host.
    pub taken: BTreeMap<(String, String), u64>,
}

impl Places<'_> {
    /// Plans a new volume for each copy of `saved`. The copies get different hosts, as far as there are enough.
    pub fn place(&mut self, saved: &Saved) -> anyhow::Result<Vec<New>> {
        let mut all = Vec::new();
        let mut used = Vec::new();
        for (number, copy) in saved.copies.iter().enumerate() {
            let group = self.group_for(copy)?;
            let volume = self.rename(copy, &group);
            let mut hosts = hosts(&self.disks, &group, self.named);
            hosts.retain(|host| host.free > 0);
            ensure!(!hosts.is_empty(), "{group}: has no room for {volume}: see vg-tool pvs");
            if !saved.raid1 {
                let turn = (saved.host as usize + number) % hosts.len();
                hosts.rotate_left(turn);
            }

            let taken = |host: &Host| self.taken.get(&(group.clone(), host.name.clone())).copied().unwrap_or(0);
            let free: u64 = hosts.iter().map(|host| host.free.saturating_sub(taken(host))).fold(0, u64::saturating_add);
            ensure!(
                free >= saved.bytes,
                "{group}: has {} MiB left, and {volume} needs {} MiB",
                free >> 20,
                saved.bytes >> 20
            );
            hosts.retain(|host| host.free.saturating_sub(taken(host)) >= saved.bytes);
            hosts.sort_by_key(|host| used.contains(&host.name));
            hosts.truncate(if saved.raid1 { 2 } else { 1 });

            let is_raid1 = hosts.len() == 2;
            if saved.raid1 && !is_raid1 {
                log(format_args!(
                    "{volume}: gets one copy, because no second host has room; to mirror it later: vg-tool lvconvert -m 1 {volume}"
                ));
            } else if number > 0 && hosts.iter().all(|host| used.contains(&host.name)) {
                log(format_args!(
                    "{volume}: shares a host with another copy; to move it later: vg-tool pvmove -n {}",
                    volume.lv
                ));
            }

            for host in &hosts {
                *self.taken.entry((group.clone(), host.name.clone())).or_default() += saved.bytes;
                used.push(host.name.clone());
            }
            let mut disks: Vec<_> = hosts.into_iter().flat_map(|host| host.disks).collect();
            if disks.is_empty() {
                disks.extend(BTreeSet::from_iter(self.named).into_iter().cloned());
            }
            all.push(New { volume, bytes: saved.bytes, is_raid1, disks });
        }
        Ok(all)
    }

    /// The group for the new volume: that of `--vg`, the only one of `--disks`, the only clustered one, or else the
    /// group that `copy` had.
    fn group_for(&self, copy: &Volume) -> anyhow::Result<String> {
        let clustered = groups(&self.disks, Pv::is_clustered);
        let named = groups(&self.disks, |it| self.named.contains(&it.pv_name));
        let exists = |group: &str| self.disks.iter().any(|disk| disk.vg_name == group);
        Ok(match (self.group, &named[..], &clustered[..]) {
            (Some(group), ..) if exists(group) => group.into(),
            (Some(group), ..) => bail!("there is no volume group {group}: see vg-tool vgs"),
            (None, [group], _) | (None, _, [group]) => group.clone(),
            _ if exists(&copy.vg) => copy.vg.clone(),
            (None, _, []) => bail!("there is no clustered volume group: see vg-tool vgs"),
            _ => bail!("there are several volume groups; name one with --vg: {}", clustered.join(" ")),
        })
    }

    /// The name for the new copy of `old` in `group`. The usual new name may be invalid for a volume, or taken, because
    /// two groups had volumes of the same name.
    fn rename(&mut self, old: &Volume, group: &str) -> Volume {
        let name = self.name;
        let usual = match old.lv.strip_prefix(self.old_name) {
            Some(end) => format!("{name}{end}"),
            None => format!("{name}_{}", old.lv),
        };
        let is_fit = |it: &Volume| is_valid_name(it) && !self.volumes.contains(it);
        let mut choices =
            [usual.clone(), format!("{usual}_{}", old.vg)].map(|lv| Volume { vg: group.into(), lv }).into_iter();
        let numbered = format!("domu{:08x}_{}", crc32fast::hash(name.as_bytes()), self.volumes.len());
        let new = choices.find(is_fit).unwrap_or(Volume { vg: group.into(), lv: numbered });
        self.volumes.insert(new.clone());
        new
    }
}
