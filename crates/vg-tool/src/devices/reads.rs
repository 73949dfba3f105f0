//! Keeps the reads of a clustered `raid1` volume off the network. If this host has a leg on a disk of its own, the
//! remote legs are marked write-mostly, so md avoids reading from them. The marks are only in the kernel's table and
//! not in the metadata, so each host sets its own.

use lvm2_edit::disks;
use lvm2_format::Vg;
use lvm2_format::mirrored::{Kind, Mirrored};
use md_format::Meta;
use replica::host_raid::{Plan, safe_marks};

use super::Activation;
use super::wipe::read_start_on_disk;

impl Activation<'_> {
    /// Those of `legs` that are on other hosts. Empty if all are, because then md may as well read from all.
    pub(super) fn remote_legs(&self, vg: &Vg, mirrored: &Mirrored<'_>, legs: &[usize]) -> Vec<usize> {
        let devices = self.world.devices_of(vg);
        let is_remote_or_missing =
            |pv: &usize| devices[*pv].is_none_or(|at| self.world.pvs[at].device.remote_address().is_some());
        let is_remote = |index: &usize| disks(vg, mirrored.legs[*index].image).iter().any(is_remote_or_missing);
        if !vg.is_clustered() || mirrored.kind != Kind::Raid1 || legs.iter().all(is_remote) {
            return Vec::new();
        }
        legs.iter().copied().filter(is_remote).collect()
    }

    /// The write-mostly legs for the table of `plan`.
    pub(super) fn write_mostly(&self, vg: &Vg, mirrored: &Mirrored<'_>, plan: &Plan) -> Vec<usize> {
        let remote = self.remote_legs(vg, mirrored, &plan.legs);
        if remote.is_empty() {
            return remote;
        }
        let sources = plan.legs.iter().filter(|index| !plan.running.is_old(**index));
        let parts = sources.filter_map(|index| mirrored.legs[*index].meta);
        let headers = parts.map(|part| read_start_on_disk(self.world, vg, part, Meta::HEADERS).ok());
        let Some(headers) = headers.collect::<Option<Vec<_>>>() else { return Vec::new() };
        safe_marks(remote, plan, &headers, vg.sectors(mirrored.legs[0].image))
    }
}
