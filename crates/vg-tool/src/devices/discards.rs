//! Lets a raid1 pass discards only if they leave its legs equal. A disk may answer a discarded sector with zeros, with ones,
//! or with its old bytes. With unlike disks, a scrub could not tell a discard from data that one leg has lost.
//!
//! No disk says reliably what it does. So each is tried once after a boot, in the unused part of a leg's metadata volume.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::{fs, io};

use lvm2_edit::disks;
use lvm2_format::mirrored::{Leg, Mirrored};
use lvm2_format::{Lv, Vg};
use md_format::Meta;
use nines_sys::blk::{self, Disk};
use replica::gate::BEHIND;

use super::{Activation, dm_uuid, legs_uuid};
use crate::args::say;

/// Has a file for each disk that was tried, with its [`Effect`].
const FOLDER: &str = "/run/lvm/discards";
const DISCARD_LIMIT_FILE: &str = "discard_max_bytes";
const PAGE: u64 = 4096;
/// The trial takes the second half of this many bytes, or of a shorter metadata volume.
const TRIAL_SPAN: u64 = 2 << 20;

/// What a disk reads after a discard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Effect {
    Zeros,
    /// Zeros after a long discard, and the old bytes after a short one.
    ZerosIfLong,
    Other,
}

impl Effect {
    const ALL: [Self; 3] = [Self::Zeros, Self::ZerosIfLong, Self::Other];

    fn word(self) -> &'static str {
        match self {
            Self::Zeros => "zeros",
            Self::ZerosIfLong => "zeros-if-long",
            Self::Other => "other",
        }
    }

    /// Classifies a trial. The disk was filled with the byte `written`. `short` was read back after a short discard,
    /// and `long` after a long one.
    fn of(written: u8, short: &[u8], long: &[u8]) -> Self {
        let is_all = |bytes: &[u8], wanted: u8| bytes.iter().all(|byte| *byte == wanted);
        if !is_all(long, 0) {
            Self::Other
        } else if is_all(short, 0) {
            Self::Zeros
        } else if is_all(short, written) {
            Self::ZerosIfLong
        } else {
            Self::Other
        }
    }
}

/// Whether legs on disks with these effects stay equal. `None`: that disk could not be tried.
fn stay_equal(effects: &[Option<Effect>]) -> bool {
    [Effect::Zeros, Effect::ZerosIfLong].iter().any(|wanted| effects.iter().all(|effect| *effect == Some(*wanted)))
}

/// The bytes for the trial in a metadata volume of this size. `None`: md's bitmap may need them.
fn scratch(size: u64) -> Option<Range<u64>> {
    let end = size.min(TRIAL_SPAN);
    let start = end / 2;
    (start >= Meta::LENGTH).then_some(start..end)
}

/// Writes a pattern into the unused part of a leg's metadata volume, discards it, and sees what is read back.
fn try_out(metadata: &Path) -> io::Result<Effect> {
    const PATTERN: u8 = 0x5a;
    let disk = Disk::open_to_write(metadata)?;
    let long = scratch(disk.size()).ok_or(io::ErrorKind::StorageFull)?;
    let length = usize::try_from(long.end - long.start).map_err(io::Error::other)?;
    disk.write(long.start, &vec![PATTERN; length])?;
    disk.sync()?;
    let discard_and_read = |range: &Range<u64>| {
        disk.discard(range)?;
        disk.read(range.start, range.end - range.start)
    };
    let short = discard_and_read(&(long.start + PAGE..long.start + 2 * PAGE))?;
    let long = discard_and_read(&long)?;
    Ok(Effect::of(PATTERN, &short, &long))
}

impl Activation<'_> {
    /// Makes the table of a raid1 drop discards, unless they leave its legs equal. Each new table takes them again.
    pub(super) fn limit_discards(&self, vg: &Vg, lv: &Lv) {
        if !vg.is_clustered() || lv.kind() != "raid1" {
            return;
        }
        let Some(mirrored) = Mirrored::of(vg, lv) else { return };
        let Some((folder, _)) = self.in_kernel(&legs_uuid(vg, lv)) else { return };
        if blk::queue(&folder, DISCARD_LIMIT_FILE).is_none_or(|bytes| bytes == "0") {
            return;
        }
        let effects: Vec<_> = mirrored.legs.iter().flat_map(|leg| self.effects(vg, leg)).collect();
        if stay_equal(&effects) {
            return;
        }
        if let Err(error) = fs::write(folder.join("queue").join(DISCARD_LIMIT_FILE), "0") {
            say::error(format_args!("WARNING: Discards may make the legs of {}/{} differ: {error}.", vg.name, lv.name));
        }
    }

    /// The effect on each disk of the leg's data. Only the disk with its metadata has a place for a trial.
    fn effects(&self, vg: &Vg, leg: &Leg<'_>) -> Vec<Option<Effect>> {
        disks(vg, leg.image).into_iter().map(|pv| self.effect_on(vg, leg, pv)).collect()
    }

    fn effect_on(&self, vg: &Vg, leg: &Leg<'_>, pv: usize) -> Option<Effect> {
        let note = Path::new(FOLDER).join(self.world.pvs[self.group.devices[pv]?].identity.to_string());
        let noted = fs::read_to_string(&note).unwrap_or_default();
        if let Some(effect) = Effect::ALL.into_iter().find(|effect| effect.word() == noted) {
            return Some(effect);
        }
        let meta = leg.meta.filter(|meta| disks(vg, meta).into_iter().eq([pv]))?;
        let (_, device) = self.in_kernel(&(dm_uuid(vg, meta) + BEHIND))?;
        let effect = try_out(&device).ok()?;
        // Without the note the disk is tried again.
        let _ = fs::create_dir_all(FOLDER).and_then(|()| fs::write(note, effect.word()));
        Some(effect)
    }

    /// The folder in sysfs and the node of the device `uuid`, if it runs.
    fn in_kernel(&self, uuid: &str) -> Option<(PathBuf, PathBuf)> {
        let info = self.mapper.status(uuid).ok()??;
        let folder = PathBuf::from(format!("/sys/dev/block/{}:{}", info.major, info.minor));
        if !info.live_table || info.suspended || transport::folder::uuid(&folder)? != uuid {
            return None;
        }
        Some((folder, format!("/dev/dm-{}", info.minor).into()))
    }
}

#[cfg(test)]
mod tests {
    use super::Effect::{Other, Zeros, ZerosIfLong};
    use super::*;

    #[test]
    fn only_disks_that_zero_alike_get_discards() {
        let effects = [([0, 0], [0, 0]), ([7, 7], [0, 0]), ([7, 7], [7, 7]), ([0xff; 2], [0xff; 2]), ([0, 7], [0, 0])];
        assert_eq!(
            effects.map(|(short, long)| Effect::of(7, &short, &long)),
            [Zeros, ZerosIfLong, Other, Other, Other]
        );
        assert!(stay_equal(&[Some(Zeros); 3]) && stay_equal(&[Some(ZerosIfLong); 2]));
        for other in [Some(ZerosIfLong), Some(Other), None] {
            assert!(!stay_equal(&[Some(Zeros), other]));
        }
        assert!(!stay_equal(&[Some(Other); 2]), "such disks need not read the same twice");
    }

    #[test]
    fn the_trial_stays_behind_the_bitmap() {
        assert_eq!(
            [4 << 20, 1 << 20, 512 << 10].map(scratch),
            [Some(1 << 20..2 << 20), Some(512 << 10..1 << 20), None]
        );
    }
}
