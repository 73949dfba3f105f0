//! Keeps room among the keys for a failover, which writes a plan and the records of stale copies.
//!
//! History and the maps of changes use what room there is. They give way when the keys fill up, history first. What is left
//! then is *needed*: it grows only with the number of guests, and new guests are refused in time.

use super::keys::{CHANGES, HISTORY, OUTAGES};
use super::outages::Ledger;
use crate::ctl::{Client, ClientError, Fill, KeyEntry, MAX_TOTAL};

/// Percentages of what is needed.
pub const WARNING: usize = 63;
pub const NO_NEW_GUESTS: usize = 68;
/// Percentages of all that is stored. Something that gives way does so until [`SLACK`] less is stored.
pub const HISTORY_YIELDS: usize = 70;
pub const MAPS_YIELD: usize = 75;
pub const DANGER: usize = 90;
const SLACK: usize = 2;

/// What the cluster can do without.
#[derive(Debug, Clone, Copy)]
enum Spare {
    /// The pages of events, except this many.
    Events(usize),
    /// The single outages of each guest, except this many. Their sums stay.
    Outages(usize),
    /// The next backup of the volume reads all of it.
    Maps,
}

const DEEPEST_CUTS: [Spare; 3] = [Spare::Outages(2), Spare::Events(1), Spare::Maps];
const CUTS_IN_ORDER: [Spare; 5] =
    [Spare::Events(8), Spare::Outages(10), DEEPEST_CUTS[0], DEEPEST_CUTS[1], DEEPEST_CUTS[2]];

/// A shorter value for a key, or none.
struct Cut {
    entry: KeyEntry,
    value: Option<String>,
}

impl Cut {
    fn saved_bytes(&self) -> usize {
        let KeyEntry { key, value, .. } = &self.entry;
        self.value.as_ref().map_or(key.len() + value.len(), |shorter| value.len().saturating_sub(shorter.len()))
    }
}

impl Spare {
    /// The cuts, in the order in which they are made.
    fn cuts(self, client: &mut Client) -> Result<Vec<Cut>, ClientError> {
        let removal = |entry| Cut { entry, value: None };
        let mut cuts: Vec<_> = match self {
            Self::Events(kept) => {
                let (_, mut pages) = client.keys(HISTORY, true)?;
                pages.truncate(pages.len().saturating_sub(kept));
                return Ok(pages.into_iter().map(removal).collect());
            }
            Self::Outages(kept) => {
                let shorten = |entry: KeyEntry| {
                    let ledger = serde_json::from_str::<Ledger>(&entry.value).ok()?.listing(kept);
                    Some(Cut { value: Some(serde_json::to_string(&ledger).ok()?), entry })
                        .filter(|cut| cut.saved_bytes() > 0)
                };
                let (_, ledgers) = client.keys(OUTAGES, true)?;
                ledgers.into_iter().filter_map(shorten).collect()
            }
            Self::Maps => {
                let (_, maps) = client.keys(CHANGES, true)?;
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
    for spare in DEEPEST_CUTS {
        let cuts = spare.cuts(client)?;
        fill.bytes = fill.bytes.saturating_sub(cuts.iter().map(Cut::saved_bytes).sum());
    }
    Ok(Some(fill.percent()).filter(|needed| *needed >= WARNING))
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
    for spare in CUTS_IN_ORDER {
        let is_map = matches!(spare, Spare::Maps);
        let level = if is_map { MAPS_YIELD } else { HISTORY_YIELDS };
        // Maps go only if the keys are still too full without the history.
        let is_too_full = if is_map { percent(bytes) >= level } else { percent_before >= level };
        if !is_too_full || percent(bytes) < level - SLACK {
            continue;
        }
        for cut in spare.cuts(client)? {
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
