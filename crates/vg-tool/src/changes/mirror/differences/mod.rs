//! `lvchange --repair-from`: overwrites the sectors of a raid1 that differ from a chosen leg.
//!
//! The legs are compared without a lock. Where they differ, the group is locked and the volume is suspended for a moment,
//! and only what differs then is overwritten. The chosen leg is never written, and all legs stay in sync.
//!
//! ```text
//! runs   which bytes of a piece to overwrite next
//! kept   the files with the former bytes
//! ```

mod kept;
mod runs;

use std::ops::Range;
use std::time::{Duration, Instant};

use lvm2_format::mirrored::Mirrored;
use lvm2_format::{Lv, Vg};
use nines_sys::dm::Control;
use replica::legs::{Legs, PIECE, SECTOR, unequal_sectors};

use super::clustered;
use super::resync::check_idle;
use crate::args::options::{Opt, bad_value, opt};
use crate::args::progress::Progress;
use crate::args::say::ask;
use crate::args::size::{self, in_words};
use crate::args::stop::{Context, Result, Stop};
use crate::changes::opened::{Opened, Purpose};
use crate::changes::session::Session;
use crate::cluster::legs::Record;
use kept::Kept;
use runs::Runs;

pub const KEEP: Opt = opt(
    "keep",
    None,
    Some("SIZE"),
    "with --repair-from: save the overwritten bytes, and stop at this size (256m); 0: save none",
);
const DEFAULT_KEEP: &str = "256m";
/// No further piece is begun when the guest has waited this long.
const SUSPENSION_TIME_LIMIT: Duration = Duration::from_millis(150);
/// With this many unreadable pieces, a whole disk is failing.
const MAX_UNREADABLE_PIECES: u32 = 16;

/// What must stay the same during a repair.
#[derive(Debug, PartialEq, Eq)]
struct Volume {
    /// VG/LV.
    name: String,
    id: String,
    size: u64,
    leg_ids: Vec<String>,
    leg_names: Vec<String>,
}

/// A repair in progress.
struct Repair<'a> {
    session: &'a Session,
    group: &'a str,
    lv: &'a str,
    volume: Volume,
    /// The index of the chosen leg.
    source: usize,
    control: Control,
    /// The most bytes to overwrite and keep. `None`: all are overwritten, and none is kept.
    limit: Option<u64>,
    kept: Kept,
    /// The number of bytes that were overwritten so far.
    overwritten: u64,
    /// Where the range ends that is being repaired.
    end: u64,
}

/// # Errors
/// The volume is no raid1 in sync on this host, the answer was no, or differences may be left.
pub fn repair_from(session: &Session, group: &str, lv: &str, leg: &str) -> Result<()> {
    session.refuse_test()?;
    let keep = session.options.value("keep").unwrap_or(DEFAULT_KEEP);
    let keep_bytes = size::parse_default(keep, 'm').ok_or_else(|| bad_value("keep", keep))?;
    let limit = if keep_bytes > 0 { Some(keep_bytes) } else { None };
    let (leg, mut ranges) = leg_and_ranges(leg).ok_or_else(|| {
        bad_value("repair-from", leg).then("A range is :OFFSET+LENGTH, in bytes that are multiples of 512.")
    })?;
    // Do not hold the group's lock while a person thinks.
    let (opened, volume) = open(session, group, lv)?;
    drop(opened);
    let name = volume.name.clone();
    let leg = leg.strip_prefix(&format!("{group}/")).unwrap_or(leg);
    let source = volume.leg_names.iter().position(|known| known == leg).ok_or_else(|| {
        Stop::failed(format_args!("{name} has no leg {leg}. Its legs are {}.", volume.leg_names.join(", ")))
    })?;
    if ranges.iter().any(|range| range.end > volume.size) {
        return Err(Stop::failed(format_args!(
            "A range goes past the end of {name}, which has {} bytes.",
            volume.size
        )));
    }
    let within = if ranges.is_empty() { "" } else { " in these ranges" };
    if ranges.is_empty() {
        ranges.push(0..volume.size);
    }
    let kept = limit.map_or("none".into(), |bytes| format!("up to {}", in_words(bytes / 512)));
    let question =
        format!("Overwrite {name} where it differs from {leg}{within}, and keep {kept} of the former bytes?");
    if !session.options.has("yes") && !ask(question) {
        return Err(Stop::failed(format_args!("Logical volume {name} not changed.")));
    }
    let control = Control::open().at(&name)?;
    let kept = Kept::new(kept::folder(group, lv));
    let mut repair = Repair { session, group, lv, volume, source, control, limit, kept, overwritten: 0, end: 0 };
    let result = ranges.into_iter().try_for_each(|range| repair.run(range));
    session.say.result(format_args!("{name}: {} bytes are overwritten from {leg}.", repair.overwritten));
    for folder in repair.kept.folders() {
        session.say.result(format_args!("The former bytes are in {}", folder.display()));
    }
    result
}

/// Splits `LEG[:OFFSET+LENGTH]...`.
fn leg_and_ranges(text: &str) -> Option<(&str, Vec<Range<u64>>)> {
    let bytes = |text: &str| text.parse::<u64>().ok().filter(|bytes| bytes % SECTOR as u64 == 0);
    let range = |text: &str| {
        let (offset, length) = text.split_once('+')?;
        let start = bytes(offset)?;
        let length = bytes(length).filter(|length| *length > 0)?;
        let end = start.checked_add(length)?;
        Some(start..end)
    };
    let mut parts = text.split(':');
    Some((parts.next()?, parts.map(range).collect::<Option<_>>()?))
}

/// Locks the group, and checks that all legs are in sync and in use on this host.
fn open(session: &Session, group: &str, lv: &str) -> Result<(Opened, Volume)> {
    let mut opened = Opened::lock_and_read(session, group, Purpose::Activate)?;
    let vg = opened.vg();
    let name = format!("{group}/{lv}");
    let lv = clustered(&vg, lv)?;
    let mirrored = match Mirrored::of(&vg, lv) {
        Some(mirrored) if lv.kind() == "raid1" => mirrored,
        _ => return Err("is no raid1").at(&name),
    };
    // The command is not forwarded: another host's vg-keeper has minutes for it, and a repair can take hours.
    let others = opened.other_holders(lv)?;
    if let Some(host) = others.first() {
        return Err(Stop::failed(format_args!("{name} is active on {host}. Run this command there.")));
    }
    Record::read(&vg, lv, &mirrored)?.check_whole("repair")?;
    check_idle(session, &vg, lv, "repair")?;
    let (leg_ids, leg_names) = mirrored.legs.iter().map(|leg| (vg.id_of(leg.image), leg.image.name.clone())).unzip();
    Ok((opened, Volume { name, id: vg.id_of(lv), size: vg.sectors(lv) * 512, leg_ids, leg_names }))
}

impl Repair<'_> {
    fn run(&mut self, range: Range<u64>) -> Result<()> {
        let name = self.volume.name.clone();
        let progress = Progress::new(self.session.say, &name, range.end - range.start);
        let mut at = range.start;
        let mut unreadable = 0;
        self.end = range.end;
        while at < self.end && unreadable < MAX_UNREADABLE_PIECES {
            let piece = self.piece(at);
            let began = Instant::now();
            at = match self.legs()?.read(&piece) {
                Ok(pieces) if unequal_sectors(&pieces).next().is_some() => self.suspend_and_overwrite(at)?,
                Ok(_) => piece.end,
                Err(error) => {
                    let length = piece.end - at;
                    self.session.say.warning(format_args!("{name}: offset {at}, length {length} is left out: {error}"));
                    unreadable += 1;
                    piece.end
                }
            };
            progress.show(at - range.start);
            nines_cli::rest_after(began);
        }
        if unreadable > 0 {
            return Err(Stop::failed(format_args!(
                "The copies of {name} may still differ, because one has unreadable sectors."
            ))
            .then("A scrub repairs bad sectors. Repeat this command after: xen-domctl scrub DOMAIN"));
        }
        self.reopen().map(drop)
    }

    fn piece(&self, start: u64) -> Range<u64> {
        start..(start + 1).next_multiple_of(PIECE).min(self.end)
    }

    fn legs(&self) -> Result<Legs> {
        let legs = Legs::find(&self.control, &self.volume.id, &self.volume.leg_ids);
        legs.ok_or("a leg has failed, or the volume is no longer active here").at(&self.volume.name)
    }

    fn reopen(&self) -> Result<Opened> {
        let (opened, now) = open(self.session, self.group, self.lv)?;
        if now != self.volume {
            return Err("its size or its legs have changed; try again").at(now.name);
        }
        Ok(opened)
    }

    /// Repairs from byte `start` on for a moment. Returns the byte at which to go on.
    fn suspend_and_overwrite(&mut self, start: u64) -> Result<u64> {
        let session = self.session;
        let mut opened = self.reopen()?;
        let vg = opened.vg();
        let lv = clustered(&vg, self.lv)?;
        let reached = opened.activation(session)?.without_requests(lv, || self.overwrite_from(&vg, lv, start));
        opened.finish_devices(session).and(reached)
    }

    fn overwrite_from(&mut self, vg: &Vg, lv: &Lv, start: u64) -> Result<u64> {
        // One of the guest's last writes may have failed on the chosen leg.
        check_idle(self.session, vg, lv, "repair")?;
        let legs = self.legs()?;
        let began = Instant::now();
        let mut at = start;
        loop {
            let pieces = match legs.read(&self.piece(at)) {
                // The search reads this piece again, and reports it.
                Err(_) if at > start => return Ok(at),
                read => read.at(format_args!("{}: cannot read all legs after byte {at}", self.volume.name))?,
            };
            let runs = Runs::find(&pieces, self.source, self.limit.map_or(u64::MAX, |limit| limit - self.overwritten));
            if runs.end == 0 {
                return Err(self.at_limit(at));
            }
            if runs.bytes > 0 {
                crate::devices::forget_writes(self.session.need_mapper()?, vg, lv).at(&self.volume.name)?;
                self.overwrite(&legs, at, &pieces, &runs)?;
            }
            at += runs.end as u64;
            if runs.bytes == 0 || at == self.end || began.elapsed() >= SUSPENSION_TIME_LIMIT {
                return Ok(at);
            }
        }
    }

    fn overwrite(&mut self, legs: &Legs, start: u64, pieces: &[Vec<u8>], runs: &Runs) -> Result<()> {
        let new = &pieces[self.source];
        for (leg, runs) in runs.of_legs.iter().enumerate().filter(|(_, runs)| !runs.is_empty()) {
            let name = &self.volume.leg_names[leg];
            if self.limit.is_some() {
                self.kept.add(name, start, &pieces[leg], new, runs)?;
            }
            let mut write = || {
                let disk = legs.open_for_writing(leg)?;
                for run in runs {
                    disk.write(start + run.start as u64, &new[run.clone()])?;
                    self.overwritten += run.len() as u64;
                }
                disk.sync()
            };
            write().at(format_args!("{}/{name}: cannot write after byte {start}", self.group))?;
        }
        Ok(())
    }

    fn at_limit(&self, at: u64) -> Stop {
        let name = &self.volume.name;
        let leg = self.session.options.value("repair-from").unwrap_or_default();
        Stop::failed(format_args!(
            "{name} still differs from byte {at} on: the saved bytes have reached the limit of --keep."
        ))
        .then("To keep more, repeat the command, perhaps with a larger size.")
        .then(format_args!("To overwrite the rest for good: vg-tool lvchange --repair-from {leg} --keep 0 {name}"))
    }
}

#[test]
fn a_range_with_a_mistake_never_becomes_the_whole_volume() {
    assert_eq!(leg_and_ranges("a+b:0+512:4096+1024"), Some(("a+b", vec![0..512, 4096..5120])));
    for odd in ["a:", "a:512", "a:512+", "a:512+0", "a:1+512", "a:0-512", "a:512+18446744073709551104"] {
        assert_eq!(leg_and_ranges(odd), None, "{odd}");
    }
}
