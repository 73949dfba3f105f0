//! Parses the kernel's table and status of a mirrored volume and its legs. The formats are described in Linux,
//! `Documentation/admin-guide/device-mapper/dm-raid.rst` and `drivers/md/dm-raid1.c`.

use std::collections::BTreeMap;

use nines_sys::dm::{By, Control, Target};

/// A parameter of dm-raid that has no real effect, used as a marker: this table makes a `raid1` larger. Such a table
/// must be replaced before it gets a write: md counts new regions as dirty without setting their bits, and so sets none
/// for a write there either (Linux, `drivers/md/md-bitmap.c`, `__bitmap_resize` and `bitmap_startwrite`).
pub const GROWS: &str = "min_recovery_rate 1";
/// Another such marker: all legs were in sync when this table was loaded. A table without it is replaced once all legs
/// are in sync. The reason is that md never clears the bitmap's bit of a region that was written behind a resync's
/// position, not even at an orderly stop (Linux, `md-bitmap.c`, `bitmap_endwrite`). The next activation would take
/// these bits for a crash. With a new table, md clears them.
pub const WHOLE: &str = "min_recovery_rate 0";

/// The state of one part (a leg or the log) of an active mirrored volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Health {
    /// The part is in sync.
    Whole,
    /// The kernel is resyncing the part, and has reached this percentage.
    Resyncing(u8),
    /// The kernel has marked the part as failed.
    Dead,
}

/// What md does with the legs of a `raid1`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SyncAction {
    Idle,
    Frozen,
    /// It compares the legs.
    Check,
    /// It compares the legs, and makes them equal.
    Repair,
    /// It makes the legs of a new volume equal.
    Resync,
    /// It resyncs a stale leg.
    Recover,
    Reshape,
    /// The volume is no `raid1`, or the kernel names another action.
    #[default]
    Undefined,
}

impl SyncAction {
    fn parse(word: &str) -> Self {
        let known = [Self::Idle, Self::Frozen, Self::Check, Self::Repair, Self::Resync, Self::Recover, Self::Reshape];
        known.into_iter().find(|action| action.word() == word).unwrap_or_default()
    }

    /// The kernel's word, which LVM2 prints too.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::Frozen => "frozen",
            Self::Check => "check",
            Self::Repair => "repair",
            Self::Resync => "resync",
            Self::Recover => "recover",
            Self::Reshape => "reshape",
            Self::Undefined => "undef",
        }
    }
}

/// The state of a mirrored volume's top device, which combines the legs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Top {
    /// The state of each leg's data device and of the log, by device number, such as `253:4`.
    pub parts: BTreeMap<String, Health>,
    /// How many sectors or regions are in sync on all legs, and their total number.
    pub synced: (u64, u64),
    /// The device is only a placeholder in which requests wait. Another host may have the volume active.
    pub is_parked: bool,
    /// The volume has the type `raid1`, which goes on writing when it has dropped a leg.
    pub is_raid: bool,
    /// For `raid1`, the number of leg slots in the table, including empty slots.
    pub places: usize,
    pub action: SyncAction,
    /// How many sectors differed in the last `check` or `repair`.
    pub mismatches: u64,
    /// The speed limit of a resync, in KiB a second. 0: md's default.
    pub max_rate: u64,
    /// The table has the setting [`GROWS`].
    pub has_grown: bool,
    /// The table has the setting [`WHOLE`].
    pub began_whole: bool,
    /// The indexes of the legs from which md reads only if it must, in rising order.
    pub write_mostly: Vec<usize>,
}

impl Top {
    /// Asks the kernel about the volume with this id, in a clustered group.
    #[must_use]
    pub fn of(control: &Control, id: &str) -> Option<Self> {
        let uuid = format!("LVM-{id}{}", super::LEGS);
        let table = control.table(By::Uuid(&uuid), false).ok()?;
        let status = control.table(By::Uuid(&uuid), true).ok()?;
        Self::read(&table, &status)
    }

    /// Parses the table and the status of a device. `None`: the device is not a mirrored volume.
    #[must_use]
    pub fn read(table: &[Target], status: &[Target]) -> Option<Self> {
        let first = table.first()?;
        let status = status.first()?;
        let [params, state] = [first, status].map(|target| target.params.split_whitespace().collect::<Vec<_>>());
        match first.kind.as_str() {
            "raid" => raid(&params, &state),
            "mirror" => mirror(&state),
            // A `mirror` with one leg left.
            "linear" => Some(Self { parts: [((*params.first()?).into(), Health::Whole)].into(), ..Self::default() }),
            "flakey" => Some(Self { is_parked: true, ..Self::default() }),
            _ => None,
        }
    }

    /// The sector up to which a running resync has filled the stale legs, if the table has all legs.
    #[must_use]
    pub fn recovered(&self) -> Option<u64> {
        let working = self.parts.values().filter(|health| **health != Health::Dead).count();
        let (done, all) = self.synced;
        (self.action == SyncAction::Recover && working == self.places && done < all).then_some(done)
    }

    /// How many legs are in sync.
    #[must_use]
    pub fn whole_legs(&self) -> usize {
        self.parts.values().filter(|health| **health == Health::Whole).count()
    }

    /// Whether all legs are in sync, and the table may keep bits of its resync for good, see [`WHOLE`].
    #[must_use]
    pub fn keeps_bits(&self) -> bool {
        self.is_raid && !self.began_whole && !self.has_grown && self.whole_legs() == self.places
    }

    /// The successor of this device's `table`, with the same legs and the setting [`WHOLE`].
    #[must_use]
    pub fn successor(&self, table: &Target) -> Option<Target> {
        // `sync` and `nosync` have no value, and count only for a volume's first table.
        let words: Vec<_> = table.params.split_whitespace().filter(|word| !word.ends_with("sync")).collect();
        let [level, _count, chunk, rest @ ..] = &words[..] else { return None };
        let (settings, devices) = rest.split_at(rest.len().checked_sub(1 + 2 * self.places)?);
        let kept = settings.chunks(2).filter(|pair| pair[0] != "rebuild").flatten().copied();
        let settings: Vec<_> = WHOLE.split(' ').chain(kept).collect();
        let params = format!("{level} {} {chunk} {} {}", settings.len() + 1, settings.join(" "), devices.join(" "));
        Some(Target { params, ..table.clone() })
    }

    /// The table of a parked volume with `length` sectors. It fails all requests. `(major, minor)` must be a device
    /// with a write cache, because Xen's block back end checks for flush support only once, when it opens the disk.
    #[must_use]
    pub fn parked(length: u64, (major, minor): (u32, u32)) -> Target {
        Target { start: 0, length, kind: "flakey".into(), params: format!("{major}:{minor} 0 0 1") }
    }
}

/// Whether this table of the device [`LEGS`](super::LEGS) is that of a mirrored volume, and not of a snapshot's plain origin.
#[must_use]
pub fn maps_legs(table: &[Target]) -> bool {
    // A leg that runs alone is mapped from its first sector. The extents of an origin never begin there.
    let is_alone = |target: &Target| target.kind == "linear" && target.params.ends_with(" 0");
    table.iter().any(|target| ["raid", "mirror", "flakey"].contains(&&*target.kind) || is_alone(target))
}

fn ratio(text: &str) -> Option<(u64, u64)> {
    let (done, all) = text.split_once('/')?;
    Some((done.parse().ok()?, all.parse().ok()?))
}

fn resyncing((done, all): (u64, u64)) -> Health {
    let percent = (u128::from(done) * 100).checked_div(all.into()).unwrap_or(0).min(99);
    Health::Resyncing(u8::try_from(percent).unwrap_or(0))
}

/// Parses the words of the table and of the status of a `raid` target.
fn raid(params: &[&str], state: &[&str]) -> Option<Top> {
    let [_, _, letters, synced, action, rest @ ..] = state else { return None };
    let synced = ratio(synced)?;
    let action = SyncAction::parse(action);
    // The table ends with two devices for each leg: its metadata and its data.
    let devices = params.get(params.len().checked_sub(2 * letters.len())?..)?;
    // The action `check` only compares the legs. Otherwise a leg is in sync only when the resync has finished.
    let (done, all) = synced;
    let is_done = action == SyncAction::Check || (action == SyncAction::Idle && done == all);
    let health = |letter| match letter {
        'A' if is_done || letters.contains('a') => Health::Whole,
        'A' | 'a' => resyncing(synced),
        _ => Health::Dead,
    };
    let legs = devices.chunks_exact(2).zip(letters.chars()).filter(|(leg, _)| leg[1] != "-");
    let parts = legs.map(|(leg, letter)| (leg[1].into(), health(letter))).collect();

    let number = |word: Option<&&str>| word.and_then(|word| word.parse().ok()).unwrap_or(0);
    let max_rate = number(params.iter().skip_while(|word| **word != "max_recovery_rate").nth(1));
    let places = letters.len();
    let mismatches = number(rest.first());
    let marks = params.windows(2).filter(|pair| pair[0] == "write_mostly");
    let write_mostly = marks.filter_map(|pair| pair[1].parse().ok()).collect();
    let [has_grown, began_whole] = [GROWS, WHOLE].map(|mark| params.windows(2).any(|pair| pair.join(" ") == mark));
    Some(Top {
        parts,
        synced,
        is_parked: false,
        is_raid: true,
        has_grown,
        began_whole,
        places,
        action,
        mismatches,
        max_rate,
        write_mostly,
    })
}

/// Parses the words of the status of a `mirror` target.
fn mirror(state: &[&str]) -> Option<Top> {
    let (count, rest) = state.split_first()?;
    let (legs, rest) = rest.split_at_checked(count.parse().ok()?)?;
    let [synced, _, letters, _, log @ ..] = rest else { return None };
    let synced = ratio(synced)?;
    let (done, all) = synced;
    let health = |index, letter| match letter {
        // The kernel copies from the first leg to the others, so that leg has all data.
        'A' if index == 0 || done == all => Health::Whole,
        'A' => resyncing(synced),
        _ => Health::Dead,
    };
    let legs = legs.iter().zip(letters.chars()).enumerate();
    let mut parts: BTreeMap<_, _> = legs.map(|(index, (leg, letter))| ((*leg).into(), health(index, letter))).collect();
    if let ["disk", device, letter] = log {
        parts.insert((*device).into(), if *letter == "A" { Health::Whole } else { Health::Dead });
    }
    Some(Top { parts, synced, ..Top::default() })
}

#[cfg(test)]
mod tests {
    use super::Health::{Dead, Resyncing, Whole};
    use super::*;

    const RAID: &str = "raid1 3 0 region_size 4096 2 253:10 253:11 253:12 253:13";

    fn read(kind: &str, table: &str, status: &str) -> Option<Vec<Health>> {
        let target = |params: &str| [Target { start: 0, length: 8, kind: kind.into(), params: params.into() }];
        Top::read(&target(table), &target(status)).map(|top| top.parts.into_values().collect())
    }

    #[test]
    fn the_status_lines_of_linux_6_1_and_6_12_are_read() {
        for (status, wanted) in [
            ("raid1 2 AA 16384/16384 idle 0 0 -", [Whole, Whole]),
            ("raid1 2 Aa 4096/16384 recover 0 0 -", [Whole, Resyncing(25)]),
            ("raid1 2 aa 4096/16384 resync 0 0 -", [Resyncing(25), Resyncing(25)]),
            ("raid1 2 AA 16384/16384 frozen 0 0 -", [Resyncing(99), Resyncing(99)]),
            // After lvextend, Linux 6.12 resyncs the new part first, and shows a stale leg as `A` meanwhile.
            ("raid1 2 AA 16384/16384 repair 0 0 -", [Resyncing(99), Resyncing(99)]),
            ("raid1 2 DA 16384/16384 idle 0 0 -", [Dead, Whole]),
        ] {
            assert_eq!(read("raid", RAID, status).unwrap(), wanted, "{status}");
        }
        let alone = "raid1 3 0 region_size 4096 2 - - 253:12 253:13";
        assert_eq!(read("raid", alone, "raid1 2 -A 16384/16384 idle 0 0 -").unwrap(), [Whole]);
        assert_eq!(read("mirror", "", "2 253:4 253:5 16/16 1 AA 3 disk 253:3 D").unwrap(), [Dead, Whole, Whole]);
        assert_eq!(read("mirror", "", "2 253:7 253:8 1/4 1 AA 1 core").unwrap(), [Whole, Resyncing(25)]);
        assert_eq!(read("mirror", "", "2 253:7 253:8 3/4 1 AD 1 core").unwrap(), [Whole, Dead]);
    }

    #[test]
    fn a_table_that_has_resynced_gets_a_successor_with_its_other_settings() {
        let target = |params: &str| Target { start: 0, length: 8, kind: "raid".into(), params: params.into() };
        let top = |table: &Target, status| Top::read(std::slice::from_ref(table), &[target(status)]).unwrap();
        let rebuilt = target("raid1 8 0 nosync rebuild 1 write_mostly 0 region_size 4096 2 9:0 9:1 9:2 9:3");
        let in_sync = "raid1 2 AA 8/8 idle 0 0 -";
        let next = top(&rebuilt, in_sync).successor(&rebuilt).unwrap();
        assert_eq!(next.params, "raid1 7 0 min_recovery_rate 0 write_mostly 0 region_size 4096 2 9:0 9:1 9:2 9:3");
        assert_eq!([&rebuilt, &next].map(|table| top(table, in_sync).keeps_bits()), [true, false]);
        for status in ["raid1 2 Aa 4/8 recover 0 0 -", "raid1 2 Aa 8/8 idle 0 0 -", "raid1 2 AD 8/8 idle 0 0 -"] {
            assert!(!top(&rebuilt, status).keeps_bits(), "{status}");
        }
    }

    #[test]
    fn a_line_that_is_cut_off_calls_no_leg_whole_that_is_not() {
        for (kind, status) in
            [("raid", "raid1 2 Aa 16/160 recover 0 0 -"), ("mirror", "2 253:4 253:5 16/160 1 AA 1 core")]
        {
            for end in 0..status.len() {
                assert_ne!(read(kind, RAID, &status[..end]), Some(vec![Whole, Whole]), "{}", &status[..end]);
            }
        }
    }
}
