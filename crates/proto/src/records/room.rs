//! Keeps the cluster's key-value store from filling up. The store has a fixed size, and a failover must always be able
//! to write its plan and the records of stale copies.
//!
//! Two kinds of data can be dropped: the history (events and single outages), and the **maps of changes**, which are
//! the bitmaps that let a backup read only changed blocks. They are dropped when the store gets full, history first.
//! All other data is **needed**. It grows only with the number of guests, and new guests are refused in time.

use super::keys::{CHANGES, HISTORY, OUTAGES};
use super::outages::Ledger;
use crate::ctl::{Client, ClientError, Fill, KeyEntry, MAX_TOTAL};

/// There is a warning when the needed data fills this percentage of the store.
pub const WARNING: usize = 63;
/// No new guest is enrolled when the needed data fills this percentage.
pub const NO_NEW_GUESTS: usize = 68;
/// History is dropped when all data together fills this percentage.
pub const HISTORY_YIELDS: usize = 70;
/// Maps of changes are dropped at this percentage.
pub const MAPS_YIELD: usize = 75;
/// At this percentage a failover is in danger.
pub const DANGER: usize = 90;
/// Data is dropped until the store is this many percent below the level at which the dropping began.
const SLACK: usize = 2;

/// What the cluster can do without.
#[derive(Debug, Clone, Copy)]
enum Expendable {
    /// The pages of events, except this many.
    Events(usize),
    /// The single outages of each guest, except this many. Their sums stay.
    Outages(usize),
    /// The maps of changes. Without its map, the next backup of a volume reads all of it.
    Maps,
}

/// All that can be dropped.
const DEEPEST_CUTS: [Expendable; 3] = [Expendable::Outages(2), Expendable::Events(1), Expendable::Maps];
const CUTS_IN_ORDER: [Expendable; 5] =
    [Expendable::Events(8), Expendable::Outages(10), DEEPEST_CUTS[0], DEEPEST_CUTS[1], DEEPEST_CUTS[2]];

/// A change that makes one key smaller.
struct Cut {
    entry: KeyEntry,
    /// The shorter value. `None`: the key is deleted.
    value: Option<String>,
}

impl Cut {
    fn saved_bytes(&self) -> usize {
        let KeyEntry { key, value, .. } = &self.entry;
        match &self.value {
            Some(shorter) => value.len().saturating_sub(shorter.len()),
            None => key.len() + value.len(),
        }
    }
}

impl Expendable {
    /// The cuts, in the order in which they are made.
    fn cuts(self, client: &mut Client) -> Result<Vec<Cut>, ClientError> {
        let removal = |entry| Cut { entry, value: None };
        let mut cuts: Vec<_> = match self {
            Self::Events(kept) => {
                let (_, mut pages) = client.last_seen_keys(HISTORY)?;
                pages.truncate(pages.len().saturating_sub(kept));
                return Ok(pages.into_iter().map(removal).collect());
            }
            Self::Outages(kept) => {
                let shorten = |entry: KeyEntry| {
                    let ledger = serde_json::from_str::<Ledger>(&entry.value).ok()?.listing(kept);
                    let shorter = serde_json::to_string(&ledger).ok()?;
                    let cut = Cut { entry, value: Some(shorter) };
                    if cut.saved_bytes() > 0 { Some(cut) } else { None }
                };
                let (_, ledgers) = client.last_seen_keys(OUTAGES)?;
                ledgers.into_iter().filter_map(shorten).collect()
            }
            Self::Maps => {
                let (_, maps) = client.last_seen_keys(CHANGES)?;
                maps.into_iter().map(removal).collect()
            }
        };
        cuts.sort_by_key(|cut| std::cmp::Reverse(cut.saved_bytes()));
        Ok(cuts)
    }
}

fn percent(bytes: usize) -> usize {
    bytes.saturating_mul(100) / MAX_TOTAL
}

/// The percentage of the keys' room that is needed. `None`: less than [`WARNING`]. `fill` is that of the status.
///
/// # Errors
/// cluster-join does not answer.
pub fn needed(client: &mut Client, fill: Option<Fill>) -> Result<Option<usize>, ClientError> {
    let Some(mut fill) = fill.filter(|fill| fill.percent() >= WARNING) else { return Ok(None) };
    for expendable in DEEPEST_CUTS {
        let cuts = expendable.cuts(client)?;
        fill.bytes = fill.bytes.saturating_sub(cuts.iter().map(Cut::saved_bytes).sum());
    }
    let needed = fill.percent();
    Ok(if needed >= WARNING { Some(needed) } else { None })
}

/// Whether a new map of changes with this many bytes may be stored.
#[must_use]
pub fn takes_map(fill: Option<Fill>, bytes: usize) -> bool {
    fill.is_none_or(|fill| percent(fill.bytes + bytes) < MAPS_YIELD)
}

/// Makes room, if the keys have `bytes` and that is too much. Returns how many bytes of history, and how many maps, are gone.
///
/// # Errors
/// The cluster has no majority, or another host has changed a key meanwhile: most likely it makes room too.
pub fn make(client: &mut Client, mut bytes: usize) -> Result<(usize, usize), ClientError> {
    let percent_before = percent(bytes);
    let mut history = 0;
    let mut maps = 0;
    for expendable in CUTS_IN_ORDER {
        let is_map = matches!(expendable, Expendable::Maps);
        let level = if is_map { MAPS_YIELD } else { HISTORY_YIELDS };
        // Maps go only if the keys are still too full without the history.
        let is_too_full = if is_map { percent(bytes) >= level } else { percent_before >= level };
        if !is_too_full || percent(bytes) < level - SLACK {
            continue;
        }
        for cut in expendable.cuts(client)? {
            let saved = cut.saved_bytes();
            client.replace(&cut.entry.key, cut.value, cut.entry.revision)?;
            bytes = bytes.saturating_sub(saved);
            if is_map {
                maps += 1;
            } else {
                history += saved;
            }
            if percent(bytes) < level - SLACK {
                break;
            }
        }
    }
    Ok((history, maps))
}
