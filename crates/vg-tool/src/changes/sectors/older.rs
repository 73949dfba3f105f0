//! The last resort for a bad sector that no copy in sync has: the bytes of a stale leg, or else zeros.
//!
//! A stale leg may lack later writes, so it is used only when an admin has run `lvchange --zero-unreadable`.

use std::cmp::Reverse;
use std::fs::File;
use std::io::Write;

use lvm2_edit::Lost;
use lvm2_format::{Lv, Vg};
use md_format::Medium;
use md_format::extents::Extents;
use nines_cli::now;
use nines_proto::ctl::utc;
use nines_proto::records::mirrors::whole_name;
use replica::sectors::Page;

use crate::args::stop::{Result, Stop};
use crate::changes::mirror::lost::copies;
use crate::changes::opened::Opened;
use crate::disks::missing;

/// Each sector that is given up gets a line in this file. `$VG_TOOL_ZEROED` names another one.
const LOG: &str = "/var/log/vg-tool-zeroed.log";

/// The stale and the unreachable legs beside a leg that has a bad sector.
#[derive(Debug, PartialEq, Eq)]
pub struct Older {
    /// The volume or the leg with the bad sector, as VG/LV.
    name: String,
    /// The stale legs in reach, the newest first. Each has a description for messages, and its place on the disks.
    legs: Vec<(String, Extents)>,
    /// A leg that has had all data, and is out of reach.
    away: Option<String>,
}

impl Older {
    /// No legs at all, so that lost sectors become zeros.
    pub fn none(vg: &Vg, part: &Lv) -> Self {
        Self { name: format!("{}/{}", vg.name, part.name), legs: Vec::new(), away: None }
    }

    /// The other legs of the volume that has `part`. A leg that is being rebuilt also counts with its former extents.
    ///
    /// # Errors
    /// The cluster has no majority.
    pub fn of(opened: &mut Opened, part: &Lv) -> Result<Self> {
        let vg = opened.vg();
        let (own, others): (Vec<_>, Vec<_>) =
            copies(opened, &vg, part)?.into_iter().partition(|it| it.data().id == part.id);
        if own.is_empty() || vg.whole(part).is_none() {
            return Ok(Self::none(&vg, part));
        }
        // For each leg with complete data: the time of that data, the volume that has it, and whether the leg is in sync.
        let complete = others.iter().filter_map(|leg| {
            if leg.copy.has_had_all() {
                return Some((leg.copy.since, leg.data(), leg.copy.is_in_sync()));
            }
            let holder = Lost::of(&vg, leg.data()).filter(|lost| !lost.has_returned)?.holder;
            Some((holder.creation.as_ref()?.0, holder, false))
        });
        let (there, away): (Vec<_>, Vec<_>) =
            complete.partition(|(_, lv, _)| missing::check_volume(opened.group(), &vg, lv).is_ok());
        let mut stale: Vec<_> =
            there.into_iter().filter(|(_, _, is_in_sync)| !is_in_sync).map(|(since, lv, _)| (since, lv)).collect();
        stale.sort_by_key(|(since, _)| Reverse(*since));
        let leg = |(since, lv): (u64, &Lv)| {
            Some((format!("{}/{} as of {}", vg.name, lv.name, utc(since)), opened.world.extents(&vg, lv)?))
        };
        Ok(Self {
            legs: stale.into_iter().filter_map(leg).collect(),
            away: away.first().map(|(_, lv, _)| format!("{}/{}", vg.name, lv.name)),
            ..Self::none(&vg, part)
        })
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.legs.iter().map(|(name, _)| name.as_str())
    }

    /// Checks that no unreachable leg may have the lost bytes.
    ///
    /// # Errors
    /// A leg that may have the bytes cannot be read now.
    pub fn check_in_reach(&self) -> Result<()> {
        let Some(away) = &self.away else { return Ok(()) };
        let name = &self.name;
        let force = format!("vg-tool lvchange --zero-unreadable --force {}", whole_name(name));
        Err(Stop::failed(format_args!("{away} may have the data that {name} has lost, and cannot be reached."))
            .then(format_args!("Bring its disk back. If the disk is gone for good: {force}")))
    }

    /// Fills the lost sectors of the page at the byte `start` as far as it can. Returns a line about each, for [`log`].
    pub fn fill(&self, start: u64, page: &mut Page) -> Vec<String> {
        let mut lines = Vec::new();
        for (at, sector) in (start..).step_by(512).zip(page.bytes.chunks_exact_mut(512)) {
            if !page.lost.contains(&at) {
                continue;
            }
            let read = |leg: &Extents| leg.read(at, 512).ok().filter(|bytes| bytes.len() == 512);
            let found = self.legs.iter().find_map(|(name, leg)| Some((format!("those of {name}"), read(leg)?)));
            let (what, bytes) = found.unwrap_or_else(|| ("zeros".into(), vec![0; 512]));
            sector.copy_from_slice(&bytes);
            lines.push(format!("{}: the 512 bytes at byte {at} are {what} now.", self.name));
        }
        lines
    }
}

pub fn log(lines: &[String]) {
    let path = std::env::var("VG_TOOL_ZEROED").unwrap_or_else(|_| LOG.into());
    let append = |line| writeln!(File::options().append(true).create(true).open(&path)?, "{} {line}", utc(now()));
    if let Err(error) = lines.iter().try_for_each(append) {
        crate::args::say::error(format_args!("WARNING: {path}: {error}"));
    }
}
