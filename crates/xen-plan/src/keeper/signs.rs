//! Uses a guest's signs of life, its disk requests and network frames, to date its outages in its ledger. They show when the
//! guest really stopped or began to work, which can differ from when its domain ended or started.

use nines_proto::records::outages::{Boot, Ledger, Why};

/// What the signs of life of a guest have shown at one look. All times are in seconds since 1970.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Signs {
    /// Since when the guest has not worked, if it has ended or is stuck in its boot.
    pub down_since: Option<u64>,
    /// When it has booted. Only the first look afterwards has this.
    pub booted: Option<u64>,
    /// It has written soon after the start of its domain.
    pub has_written_early: bool,
}

impl Signs {
    /// When the outage of an ended guest began. Time that is recorded with a known cause keeps that cause.
    pub(super) fn end_began(self, ledger: Option<&Ledger>, now: u64) -> u64 {
        let has_cause = ledger.and_then(|ledger| ledger.open).is_some_and(|open| open.why != Why::Unknown);
        if has_cause { now } else { self.down_since.unwrap_or(now) }
    }

    /// The ledger's new note on whether this guest writes when it boots. The guest is up.
    pub(super) fn boot(self, former: Option<Boot>) -> Option<Boot> {
        if self.has_written_early || former == Some(Boot::Stuck) { Some(Boot::Writes) } else { former }
    }
}

/// The ledger of a guest that has been stuck in its boot since `from`. That is not planned, even if its start was.
pub(super) fn stuck(ledger: &Ledger, from: u64) -> Ledger {
    let ledger = match ledger.open {
        Some(open) if open.why != Why::Planned => ledger.clone(),
        _ => ledger.up(from).down(from, Why::Unknown),
    };
    Ledger { boot: Some(Boot::Stuck), ..ledger }
}
