//! A gate is a device in front of a volume that queues failed requests. They wait until the disk is back, or until
//! vg-keeper fails the copy: from then on the guest sees the errors.
//!
//! The volume's device has a table with the one target `multipath`, whose only path is a second device with the
//! volume's real table. A failed request makes the path fail and stays in the gate (Linux, `drivers/md/dm-mpath.c`,
//! `multipath_end_io_bio`). Never suspend a gate: that makes the waiting requests fail (`multipath_presuspend`).
//!
//! A thin pool or a snapshot does not recover from an error of its own disks, so it has gates below it as well. While a
//! lower gate has failed, the gates above it count as failed too, although their requests wait further down.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use nines_sys::dm::{By, Control, Event, Listed, Target};

use crate::host_raid::{LEGS, maps_legs};

/// The device behind a gate has the volume's name and uuid, with this suffix added.
pub const BEHIND: &str = "-path";
/// While a volume has a device with this suffix, xen-standby controls the volume's gate, and may hold writes that the
/// volume does not have yet.
pub const HELD: &str = "-held";
/// With this variable, `vg-tool lvchange --gate` also gives a mirrored volume a gate of its own.
pub const FOR_STANDBY: &str = "VG_TOOL_FOR_STANDBY";
/// The uuid of a gate below a thin pool or a snapshot ends with one of these.
const BELOW: [&str; 4] = ["-tdata", "-tmeta", "-real", "-cow"];
/// The dm-multipath message that fails a copy: from then on, the gate passes I/O errors on to the guest.
pub const FAIL: &str = "fail_if_no_path";
/// The dm-multipath feature that makes a gate queue failed requests. The message of the same name turns it on.
pub const HOLDS: &str = "queue_if_no_path";

/// The table of a gate. `length` is in sectors. `major` and `minor` are the numbers of the device behind the gate.
#[must_use]
pub fn table(length: u64, (major, minor): (u32, u32)) -> Target {
    let params = format!("3 {HOLDS} queue_mode bio 0 1 1 round-robin 0 1 1 {major}:{minor} 1");
    Target { start: 0, length, kind: "multipath".into(), params }
}

/// Whether this is the table of a gate that passes errors on to the guest.
#[must_use]
pub fn passes_errors(table: &[Target]) -> bool {
    table.iter().any(|target| target.kind == "multipath" && !target.params.split(' ').any(|word| word == HOLDS))
}

/// A gate on this host.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Gate {
    /// The UUIDs of the group and of the volume.
    pub id: String,
    /// The major and minor numbers of the device behind the gate.
    pub path: (u32, u32),
    /// The gate's path has failed after an I/O error, so no request reaches the disk.
    pub failed: bool,
    /// Whether failed requests wait in the gate. If not, the copy has been failed: the guest sees the errors.
    pub holds: bool,
    /// The size of the volume in bytes.
    pub size: u64,
}

impl Gate {
    /// All gates of this host.
    ///
    /// # Errors
    /// Device-mapper does not answer.
    pub fn all(control: &Control) -> io::Result<Vec<Self>> {
        let mut gates = Self::list(control, false)?;
        let stalled: Vec<_> =
            gates.iter().filter(|gate| gate.failed && gate.is_below()).flat_map(Self::above).collect();
        for gate in &mut gates {
            gate.failed |= stalled.contains(&gate.id);
        }
        Ok(gates)
    }

    /// The old gates of volumes that were converted to mirrors, except those that xen-standby uses. They wait for no
    /// disk, because each leg has its own gate. But one error fails their path like any gate's.
    ///
    /// # Errors
    /// Device-mapper does not answer.
    pub fn idle(control: &Control) -> io::Result<Vec<Self>> {
        let is_free = |gate: &Self| matches!(control.status(By::Uuid(&format!("LVM-{}{HELD}", gate.id))), Ok(None));
        Ok(Self::list(control, true)?.into_iter().filter(is_free).collect())
    }

    /// Either the [idle](Self::idle) gates, or all others.
    fn list(control: &Control, idle: bool) -> io::Result<Vec<Self>> {
        let devices = control.list()?;
        let behind = devices.iter().filter_map(|device| volume(device, BEHIND).map(|id| (id, device)));
        let legs = devices.iter().filter_map(|device| Some((volume(device, LEGS)?, device)));
        let legs: BTreeMap<_, _> = legs.collect();
        let is_idle = |id: &str| legs.get(id).is_some_and(|legs| leads_to_legs(control, id, legs));
        let behind = behind.filter(|(id, _)| is_idle(id) == idle);
        Ok(behind.filter_map(|(id, device)| Self::ask(control, id, (device.major, device.minor))).collect())
    }

    /// The gates that the device with this uuid is built on.
    #[must_use]
    pub fn below(control: &Control, uuid: &str) -> Vec<Self> {
        let deps = |uuid: &str| control.deps(By::Uuid(uuid)).unwrap_or_default();
        let named = |number: (u32, u32)| Some((uuid_in(&in_sysfs(number))?, number));
        let mut gates = Vec::<Self>::new();
        let mut next = deps(uuid);
        while let Some(number) = next.pop() {
            let Some((id, _)) = named(number) else { continue };
            let below = deps(&format!("LVM-{id}"));
            let behind = below.iter().copied().filter_map(named).find(|(own, _)| own.strip_suffix(BEHIND) == Some(&id));
            if let Some(gate) = behind.and_then(|(_, path)| Self::ask(control, &id, path))
                && !gates.contains(&gate)
            {
                gates.push(gate);
            }
            next.extend(below);
        }
        gates
    }

    /// The uuid of the gate's own device.
    #[must_use]
    pub fn uuid(&self) -> String {
        format!("LVM-{}", self.id)
    }

    /// The uuid of the device behind the gate.
    #[must_use]
    pub fn behind_uuid(&self) -> String {
        format!("LVM-{}{BEHIND}", self.id)
    }

    /// Whether requests wait behind the gate because the volume's thin pool is full.
    #[must_use]
    pub fn waits_for_room(&self, control: &Control) -> bool {
        let behind = self.behind_uuid();
        let is_thin =
            control.table(By::Uuid(&behind), false).is_ok_and(|table| table.iter().any(|it| it.kind == "thin"));
        // The status of a pool does not return while the pool waits for its disk.
        if !is_thin || Self::below(control, &behind).iter().any(Self::is_waiting) {
            return false;
        }
        let pools =
            control.deps(By::Uuid(&behind)).unwrap_or_default().into_iter().filter_map(|it| uuid_in(&in_sysfs(it)));
        let mut states =
            pools.flat_map(|pool| control.table(By::Uuid(&format!("LVM-{pool}")), true).unwrap_or_default());
        states.any(|state| state.params.contains("out_of_data_space"))
    }

    /// Fails the requests that wait in a full pool, and all later ones. The pool hands them back when the volume's table is
    /// replaced without a flush (Linux, `drivers/md/dm-thin.c`, `thin_presuspend`).
    ///
    /// # Errors
    /// The gate is gone.
    pub fn fail_in_pool(&self, control: &Control) -> io::Result<()> {
        let behind = self.behind_uuid();
        self.fail(control)?;
        let table = [Target { start: 0, length: self.size / 512, kind: "error".into(), params: String::new() }];
        control.load(By::Uuid(&behind), &table, false)?;
        control.swap(By::Uuid(&behind), Event::HIDDEN).map(drop)
    }

    /// Asks the kernel about one gate. `None`: it has just been removed.
    fn ask(control: &Control, id: &str, path: (u32, u32)) -> Option<Self> {
        let uuid = format!("LVM-{id}");
        let table = control.table(By::Uuid(&uuid), false).unwrap_or_default();
        let status = control.table(By::Uuid(&uuid), true).unwrap_or_default();
        Self::read(id, path, &table, &status)
    }

    /// Whether the gate's own path has failed now, and not only a gate below it.
    #[must_use]
    pub fn has_failed(&self, control: &Control) -> bool {
        Self::ask(control, &self.id, self.path).is_some_and(|gate| gate.failed)
    }

    /// Whether the gate has failed and queues the requests.
    #[must_use]
    pub fn is_waiting(&self) -> bool {
        self.failed && self.holds
    }

    /// Whether the gate is below a thin pool or a snapshot.
    #[must_use]
    pub fn is_below(&self) -> bool {
        BELOW.iter().any(|layer| self.id.ends_with(layer))
    }

    /// The ids of failed gates below a pool or snapshot, where no gate above still queues requests. The requests in
    /// these gates end only if the gates pass the errors on, which breaks the pool or snapshot.
    #[must_use]
    pub fn needless(gates: &[Self]) -> Vec<String> {
        let holds = |id: &String| gates.iter().any(|gate| gate.id == *id && gate.holds && !gate.is_below());
        let failed = gates.iter().filter(|gate| gate.failed && gate.is_below());
        failed.filter(|gate| !gate.above().iter().any(holds)).map(|gate| gate.id.clone()).collect()
    }

    /// The uuids of all devices that are built on the device behind the gate, without `LVM-`.
    #[must_use]
    pub fn above(&self) -> Vec<String> {
        built_on(&self.behind_in_sysfs())
    }

    /// The folder in sysfs of the device behind the gate.
    #[must_use]
    pub fn behind_in_sysfs(&self) -> PathBuf {
        in_sysfs(self.path)
    }

    /// Parses the table and the status of a gate. `None`: they are not those of a gate in front of the device `path`.
    fn read(id: &str, path: (u32, u32), table: &[Target], status: &[Target]) -> Option<Self> {
        let [table] = table else { return None };
        let [status] = status else { return None };
        let (major, minor) = path;
        let number = format!("{major}:{minor}");
        // In the status, the path's number is followed by A (active) or F (failed).
        let state = status.params.split(' ').skip_while(|word| *word != number).nth(1)?;
        let holds = !passes_errors(std::slice::from_ref(table));
        let size = table.length.saturating_mul(512);
        (table.kind == "multipath").then(|| Self { id: id.into(), path, failed: state == "F", holds, size })
    }

    /// The path of the device behind the gate. A request to the gate itself could wait for ever.
    #[must_use]
    pub fn device(&self) -> PathBuf {
        let (_major, minor) = self.path;
        format!("/dev/dm-{minor}").into()
    }

    /// Fails the copy: the queued requests get errors, and so do all later requests.
    ///
    /// # Errors
    /// The gate is gone.
    pub fn fail(&self, control: &Control) -> io::Result<()> {
        self.send_message(control, FAIL)?;
        self.close(control)
    }

    /// Marks the gate's path as failed, so that no request reaches the disk.
    ///
    /// # Errors
    /// The gate is gone.
    pub fn close(&self, control: &Control) -> io::Result<()> {
        let (major, minor) = self.path;
        self.send_message(control, &format!("fail_path {major}:{minor}"))
    }

    /// Sends the waiting requests to the disk. Call this when the disk is back.
    ///
    /// # Errors
    /// The gate is gone.
    pub fn open(&self, control: &Control) -> io::Result<()> {
        let (major, minor) = self.path;
        self.send_message(control, &format!("reinstate_path {major}:{minor}"))
    }

    fn send_message(&self, control: &Control, message: &str) -> io::Result<()> {
        control.message(By::Uuid(&self.uuid()), message).map(drop)
    }
}

/// Whether the device behind the gate `id` lies on the device `legs`, and that has the legs of a mirror.
fn leads_to_legs(control: &Control, id: &str, legs: &Listed) -> bool {
    let table = |layer| control.table(By::Uuid(&format!("LVM-{id}{layer}")), false).unwrap_or_default();
    // With a snapshot, the target in between is `snapshot-origin` or `snapshot-merge`.
    let numbers = format!("{}:{}", legs.major, legs.minor);
    let is_on_legs = |target: &Target| target.params.split(' ').next() == Some(&numbers);
    table(BEHIND).iter().any(is_on_legs) && maps_legs(&table(LEGS))
}

fn in_sysfs((major, minor): (u32, u32)) -> PathBuf {
    format!("/sys/dev/block/{major}:{minor}").into()
}

/// The uuid without `LVM-` of the device with this folder in sysfs. `None`: it is no volume's.
fn uuid_in(device: &Path) -> Option<String> {
    Some(fs::read_to_string(device.join("dm/uuid")).ok()?.trim_end().strip_prefix("LVM-")?.into())
}

fn built_on(device: &Path) -> Vec<String> {
    let holders = fs::read_dir(device.join("holders")).into_iter().flatten().flatten().map(|holder| holder.path());
    holders.flat_map(|holder| uuid_in(&holder).into_iter().chain(built_on(&holder))).collect()
}

/// Returns the volume's id from the device's uuid, if the uuid has the form `LVM-`, id, `suffix`.
fn volume<'a>(device: &'a Listed, suffix: &str) -> Option<&'a str> {
    device.uuid.as_deref()?.strip_prefix("LVM-")?.strip_suffix(suffix)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernels_tables_say_whether_a_gate_holds() {
        let target = |params: &str| [Target { start: 0, length: 8, kind: "multipath".into(), params: params.into() }];
        let read = |table: &str, status: &str| Gate::read("id", (254, 3), &target(table), &target(status));
        // As `dmsetup table` and `dmsetup status` of Linux 6.1 print them.
        let holding = "4 queue_if_no_path retain_attached_hw_handler queue_mode bio 0 1 1 round-robin 0 1 1 254:3 1 ";
        let letting_go = "3 retain_attached_hw_handler queue_mode bio 0 1 1 round-robin 0 1 1 254:3 1 ";
        let well = "2 0 0 0 1 1 A 0 1 0 254:3 A 0 ";
        let broken = "2 0 0 0 1 1 E 0 1 0 254:3 F 5 ";
        let gate = |failed, holds| Some(Gate { size: 4096, id: "id".into(), path: (254, 3), failed, holds });
        assert_eq!(read(holding, well), gate(false, true));
        assert_eq!(read(holding, broken), gate(true, true));
        assert_eq!(read(letting_go, broken), gate(true, false));
        assert_eq!(read(holding, ""), None);
    }
}
