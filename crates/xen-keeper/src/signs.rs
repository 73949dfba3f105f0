//! Derives from a guest's disk and network activity when its downtime began and when it ended. The guest's ledger, the
//! record of its outages, needs these times after a boot, a stuck boot, or a hang that the watchdog has ended.

use nines_proto::records::outages::{Boot, Ledger};
use xen_host::notes::RunDir;
use xen_plan::Signs;

use crate::activity::Activities;
use crate::booting::{self, Booting, Evidence, Phase};
use crate::lives::Observation;

/// The seconds after which the watchdog of guest-setup ends a guest. The host cannot read a guest's own setting.
const WATCHDOG_TIMEOUT: u64 = 120;
/// The end of a domain is seen when its devices go. On a busy host that can be this many seconds later.
const TEARDOWN_TIME: u64 = 15;

/// What is known of the guest beside its [`Observation`].
#[derive(Debug, Clone, Copy)]
pub struct Facts<'a> {
    pub name: &'a str,
    pub ledger: Option<&'a Ledger>,
    pub is_built: bool,
    /// The result of its probe, if it has one.
    pub answers: Option<bool>,
    /// This keeper has not seen the host's domains before.
    pub is_first_look: bool,
    /// See [`Evidence::was_silent`].
    pub was_silent: bool,
}

/// Updates `booting`, and returns what the guest's ledger needs.
pub fn update(booting: &mut Booting, activities: &Activities, seen: Observation, facts: Facts<'_>) -> Signs {
    let former = booting.id().and_then(|id| activities.of(id));
    if seen.has_ended() {
        booting.note_end();
        let ended = former.map_or(seen.time, |former| former.last_seen.min(seen.time));
        let down_since = if seen.by_watchdog { hang_began(former.and_then(|it| it.last_sign), ended) } else { ended };
        return Signs { down_since: Some(down_since), ..Signs::default() };
    }
    if seen.is_ordered_to_reboot {
        booting.note_order();
    }

    let Some(id) = seen.id else { return Signs::default() };
    let has_booted = booting.id() == Some(id) && booting.phase() == Some(Phase::Booted);
    let is_resumed = !has_booted && RunDir::from_env().resumed_id(facts.name) == Some(id);
    let activity = activities.of(id);
    let evidence = Evidence {
        uptime: seen.uptime,
        id,
        is_built: facts.is_built,
        answers: facts.answers,
        activity,
        is_resumed,
        is_writer: facts.ledger.is_some_and(|ledger| matches!(ledger.boot, Some(Boot::Writes | Boot::Stuck))),
        was_stuck: (is_resumed || facts.is_first_look) && facts.ledger.is_some_and(Ledger::is_stuck_in_boot),
        was_silent: facts.was_silent,
    };
    let booted = booting.update(evidence, former);

    let began = booting.reboots_since().or(activity.map(|activity| activity.first_seen));
    // A write soon after a migration says nothing about the guest's boots.
    let has_written_early =
        activity.is_some_and(booting::has_written_early) && RunDir::from_env().resumed_id(facts.name) != Some(id);
    let down_since = if booting.phase() == Some(Phase::Stuck) { began } else { None };
    Signs { down_since, booted, has_written_early }
}

/// When the hang began that the watchdog has `ended`. An idle guest's last sign may be much older than its
/// hang, but the guest has fed the watchdog since.
fn hang_began(last_sign: Option<u64>, ended: u64) -> u64 {
    let last_fed = ended.saturating_sub(WATCHDOG_TIMEOUT);
    match last_sign {
        Some(sign) if last_fed.saturating_sub(sign) <= TEARDOWN_TIME => sign.min(ended),
        _ => last_fed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hang_begins_at_the_last_sign_of_life_but_not_before_the_watchdog_was_last_fed() {
        let last_signs = [Some(980), Some(875), Some(100), None];
        assert_eq!(last_signs.map(|last_sign| hang_began(last_sign, 1000)), [980, 875, 880, 880]);
    }
}
