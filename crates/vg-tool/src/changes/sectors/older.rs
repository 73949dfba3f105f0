//! The legs that may have the last good bytes of a bad sector, although they cannot simply be used: they are stale, or out
//! of reach.

use std::cmp::Reverse;

use lvm2_edit::Lost;
use lvm2_format::Lv;
use md_format::Medium;
use md_format::extents::Extents;
use nines_proto::ctl::utc;
use replica::sectors::Page;

use crate::args::stop::Result;
use crate::changes::mirror::lost::copies;
use crate::changes::opened::Opened;
use crate::disks::missing;

#[derive(Default)]
pub struct Older {
    /// Each with its name and the date of its data, the newest first.
    legs: Vec<(String, Extents)>,
    /// A leg that has had all data, and is out of reach.
    pub away: Option<String>,
}

impl Older {
    /// The other legs beside the data `part` of a leg. The former extents of one that is being rebuilt count too.
    ///
    /// # Errors
    /// The cluster has no majority.
    pub fn of(opened: &mut Opened, part: &Lv) -> Result<Self> {
        let vg = opened.vg();
        let (own, others): (Vec<_>, Vec<_>) =
            copies(opened, &vg, part)?.into_iter().partition(|it| it.volumes[0].id == part.id);
        if own.is_empty() || vg.whole(part).is_none() {
            return Ok(Self::default());
        }
        let away = others.iter().find(|leg| leg.copy.has_had_all() && !leg.is_in_reach(opened));
        let stale = others.iter().filter(|leg| !leg.copy.is_in_sync()).filter_map(|leg| {
            if leg.copy.has_had_all() {
                return Some((leg.copy.since, leg.volumes[0]));
            }
            let holder = Lost::of(&vg, leg.volumes[0]).filter(|lost| !lost.has_returned)?.holder;
            Some((holder.creation.as_ref()?.0, holder))
        });
        let mut stale = Vec::from_iter(stale.filter(|(_, lv)| missing::check_volume(opened.group(), &vg, lv).is_ok()));
        stale.sort_by_key(|(since, _)| Reverse(*since));
        let leg = |(since, lv): (u64, &Lv)| {
            Some((format!("{}/{} as of {}", vg.name, lv.name, utc(since)), opened.world.extents(&vg, lv)?))
        };
        Ok(Self { legs: stale.into_iter().filter_map(leg).collect(), away: away.map(|leg| leg.copy.volume.clone()) })
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.legs.iter().map(|(name, _)| name.as_str())
    }

    /// Fills the lost sectors of the page at the byte `start`. Returns the offset and the source of each that it has filled.
    pub fn fill(&self, start: u64, page: &mut Page) -> Vec<(u64, &str)> {
        let mut filled = Vec::new();
        for (at, sector) in (start..).step_by(512).zip(page.bytes.chunks_exact_mut(512)) {
            let read = |leg: &Extents| leg.read(at, 512).ok().filter(|bytes| bytes.len() == 512);
            if page.lost.contains(&at)
                && let Some((name, bytes)) = self.legs.iter().find_map(|(name, leg)| Some((name, read(leg)?)))
            {
                sector.copy_from_slice(&bytes);
                page.lost.retain(|lost| *lost != at);
                filled.push((at, name.as_str()));
            }
        }
        filled
    }
}
