//! Finds out when a guest has finished booting, because its downtime ends then. A guest has booted at its first disk write
//! or network frame. If it has a TCP probe, it has booted at its first answer.
//!
//! A guest that neither writes nor sends is idle, or stuck. It counts as stuck only if an earlier boot of it has written.

use std::time::Duration;

use nines_proto::records::outages::{LISTED, Stall, Why};

use crate::activity::Activity;

/// After this time without a write or a frame, a guest is stuck, or counts as booted.
pub const BOOT_TIMEOUT: Duration = Duration::from_secs(120);
/// A guest without a xen-blkback disk counts as booted after this time, once a listing has shown its domain as built.
const UNSEEN_BOOT_TIME: Duration = Duration::from_secs(10);

/// What one pass of the main loop has observed of a guest's domain.
#[derive(Debug, Clone, Copy, Default)]
pub struct Evidence {
    /// The host's uptime at the observation.
    pub uptime: Duration,
    /// xl's id of the domain.
    pub id: u32,
    /// xl has finished building the domain. xl lists a new domain before it adds the disks, and on a
    /// busy host long before.
    pub is_built: bool,
    /// The result of its probe, if it has one.
    pub answers: Option<bool>,
    pub activity: Option<Activity>,
    /// The domain was made by a migration, a restore or a hot standby, so its guest does not boot.
    pub is_resumed: bool,
    /// An earlier boot of the guest has written.
    pub is_writer: bool,
    /// The guest was stuck before it came here, or before this keeper started.
    pub was_stuck: bool,
    /// An earlier keeper has found the guest silent, which it does only after the boot.
    pub was_silent: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    Boots,
    Stuck,
    Booted,
}

/// The boots of one guest, while this host has its lock.
#[derive(Debug, Default)]
pub struct Booting {
    /// The present domain, or the last one.
    run: Option<Run>,
    /// The reboot that is under way.
    reboot: Option<Stall>,
    /// `xen-domctl reboot` has asked for that reboot.
    is_ordered: bool,
    /// The last finished reboots.
    reboots: Vec<Stall>,
}

/// One domain of the guest. Each reboot makes a new one.
#[derive(Debug, Clone, Copy)]
struct Run {
    id: u32,
    /// The host's uptime when the guest could begin to boot.
    since: Duration,
    phase: Phase,
    has_ended: bool,
}

impl Booting {
    /// xl's id of the present domain, or of the last one.
    pub fn id(&self) -> Option<u32> {
        self.run.map(|run| run.id)
    }

    /// `None`: the guest has no domain.
    pub fn phase(&self) -> Option<Phase> {
        self.run.filter(|run| !run.has_ended).map(|run| run.phase)
    }

    /// When the reboot began that is under way, in seconds since 1970.
    pub fn reboots_since(&self) -> Option<u64> {
        self.reboot.map(|reboot| reboot.from)
    }

    /// The last reboots, each from the end of one domain to the first write or frame of the next.
    pub fn stalls(&self) -> &[Stall] {
        &self.reboots
    }

    /// The domain has ended, so the next one is a start and no reboot.
    pub fn note_end(&mut self) {
        self.run = self.run.map(|run| Run { has_ended: true, ..run });
        self.reboot = None;
    }

    /// Notes that `xen-domctl reboot` is rebooting the guest, so the downtime is planned.
    pub fn note_order(&mut self) {
        self.is_ordered = true;
    }

    /// `former` is the activity of the domain [`Self::id`]. Returns when the boot has ended, in seconds since 1970, if this
    /// look is the first to show that and the time is known.
    pub fn update(&mut self, evidence: Evidence, former: Option<Activity>) -> Option<u64> {
        let has_new_id = self.id() != Some(evidence.id);
        let has_rebooted = has_new_id && self.phase().is_some() && !evidence.is_resumed;
        if has_rebooted && self.reboot.is_none() {
            self.reboot = former.map(|former| Stall { from: former.last_seen, until: None, why: Why::Unknown });
        }

        let phase = if evidence.was_stuck {
            Phase::Stuck
        } else if evidence.was_silent {
            Phase::Booted
        } else {
            Phase::Boots
        };
        let new = Run { id: evidence.id, since: evidence.uptime, phase, has_ended: false };
        let mut run = self.run.filter(|run| run.id == evidence.id).unwrap_or(new);
        // A guest cannot boot while xl builds its domain, or while it is paused.
        if !evidence.is_built && evidence.activity.is_some_and(|activity| activity.has_disks) {
            run.since = evidence.uptime;
        }

        let (phase, booted) = next_phase(run, evidence);
        self.run = Some(Run { phase, has_ended: false, ..run });
        if phase == Phase::Booted {
            self.end_reboot(booted);
            if evidence.is_built {
                self.is_ordered = false;
            }
        }
        booted
    }

    /// Records the reboot that is under way, if the time of its end is known.
    fn end_reboot(&mut self, booted: Option<u64>) {
        let Some(reboot) = self.reboot.take() else { return };
        let Some(until) = booted else { return };
        let why = if self.is_ordered { Why::Planned } else { reboot.why };
        self.reboots.push(Stall { until: Some(until.max(reboot.from)), why, ..reboot });
        self.reboots.drain(..self.reboots.len().saturating_sub(LISTED));
    }
}

/// The run's next phase. If the guest has just booted and the time of that is known, also that time in seconds since 1970.
fn next_phase(run: Run, evidence: Evidence) -> (Phase, Option<u64>) {
    let age = evidence.uptime.saturating_sub(run.since);
    let booted_if = |has_booted| (if has_booted { Phase::Booted } else { Phase::Boots }, None);
    if run.phase == Phase::Booted {
        return (Phase::Booted, None);
    }
    if let Some(answers) = evidence.answers {
        return booted_if(answers || age >= BOOT_TIMEOUT);
    }
    let activity = evidence.activity.unwrap_or_default();
    if let Some(first) = activity.first_write.into_iter().chain(activity.first_frame).min() {
        return (Phase::Booted, Some(first));
    }
    if run.phase == Phase::Stuck {
        (Phase::Stuck, None)
    } else if evidence.is_resumed {
        booted_if(evidence.is_built)
    } else if !activity.has_disks {
        let boot_time = if evidence.is_built { UNSEEN_BOOT_TIME } else { BOOT_TIMEOUT };
        booted_if(age >= boot_time)
    } else if age < BOOT_TIMEOUT {
        (Phase::Boots, None)
    } else if evidence.is_writer {
        (Phase::Stuck, None)
    } else {
        // Nothing shows that this idle guest was down since its domain was built.
        let built_at = activity.last_seen.saturating_sub(age.as_secs());
        (Phase::Booted, Some(built_at.max(activity.first_seen)))
    }
}

/// Whether the guest has written within [`BOOT_TIMEOUT`] of its start. If so, it can be expected to write in each boot.
pub fn has_written_early(activity: Activity) -> bool {
    let is_early = |first: u64| first.saturating_sub(activity.first_seen) < BOOT_TIMEOUT.as_secs();
    !activity.was_running && activity.first_write.is_some_and(is_early)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SILENT: Activity = Activity {
        first_seen: 3,
        last_seen: 3,
        was_running: false,
        has_disks: true,
        first_write: None,
        first_frame: None,
        last_sign: None,
    };

    fn writer(second: u64, activity: Activity) -> Evidence {
        let uptime = Duration::from_secs(second);
        Evidence { uptime, id: 1, is_built: true, activity: Some(activity), is_writer: true, ..Evidence::default() }
    }

    /// The phase after each look, and the time of the boot that the look has returned.
    fn follow<const N: usize>(looks: [Evidence; N]) -> [(Phase, Option<u64>); N] {
        let mut booting = Booting::default();
        looks.map(|evidence| {
            let booted = booting.update(evidence, None);
            (booting.phase().unwrap(), booted)
        })
    }

    #[test]
    fn a_guest_that_has_always_written_is_stuck_until_it_writes_or_sends() {
        for active in [Activity { first_write: Some(898), ..SILENT }, Activity { first_frame: Some(898), ..SILENT }] {
            let reads = Activity { last_sign: Some(100), ..SILENT };
            let looks = [writer(5, SILENT), writer(124, reads), writer(125, reads), writer(900, active)];
            let wanted = [(Phase::Boots, None), (Phase::Boots, None), (Phase::Stuck, None), (Phase::Booted, Some(898))];
            assert_eq!(follow(looks), wanted);
        }
    }

    #[test]
    fn a_calm_guest_is_never_stuck() {
        let reader = |second| Evidence { is_writer: false, ..writer(second, SILENT) };
        assert_eq!(follow([5, 125, 900].map(reader))[1..], [(Phase::Booted, Some(3)), (Phase::Booted, None)]);
        let arrived = |second| Evidence { is_resumed: true, ..writer(second, SILENT) };
        assert_eq!(follow([5, 900].map(arrived)), [(Phase::Booted, None); 2]);
        let unseen = |second| writer(second, Activity { has_disks: false, ..SILENT });
        assert_eq!(follow([5, 15].map(unseen)), [(Phase::Boots, None), (Phase::Booted, None)]);
        assert!(has_written_early(Activity { first_write: Some(60), ..SILENT }));
        assert!(!has_written_early(Activity { first_write: Some(86_400), ..SILENT }), "it only writes at night");
        assert!(
            !has_written_early(Activity { first_write: Some(3), was_running: true, ..SILENT }),
            "it did last night"
        );
    }

    #[test]
    fn a_stuck_guest_stays_so_after_a_migration() {
        let arrived = Evidence { is_resumed: true, was_stuck: true, ..writer(5, SILENT) };
        assert_eq!(follow([arrived, Evidence { was_stuck: false, ..arrived }]), [(Phase::Stuck, None); 2]);
    }

    #[test]
    fn a_guest_has_not_booted_while_xl_builds_its_domain() {
        let looks = [(0, false), (60, false), (61, true)];
        let looks = looks.map(|(second, is_built)| Evidence { is_built, activity: None, ..writer(second, SILENT) });
        assert_eq!(follow(looks).map(|(phase, _)| phase), [Phase::Boots, Phase::Boots, Phase::Booted]);
        let looks = [(0, false), (900, false), (901, true)];
        let paused = looks.map(|(second, is_built)| Evidence { is_built, ..writer(second, SILENT) });
        assert_eq!(follow(paused), [(Phase::Boots, None); 3]);
    }

    #[test]
    fn a_reboot_lasts_from_the_end_of_one_domain_to_the_first_write_of_another() {
        let active = |time| Activity { first_write: Some(time), last_seen: 50, ..SILENT };
        let mut booting = Booting::default();
        booting.update(writer(5, active(4)), None);
        booting.update(Evidence { id: 2, ..writer(53, SILENT) }, Some(active(4)));
        booting.update(Evidence { id: 3, ..writer(70, active(69)) }, Some(SILENT));
        booting.note_order();
        booting.update(Evidence { id: 4, ..writer(90, active(88)) }, Some(Activity { last_seen: 80, ..SILENT }));
        booting.note_end();
        booting.update(Evidence { id: 5, ..writer(99, active(98)) }, Some(SILENT));
        let reboots = [(50, 69, Why::Unknown), (80, 88, Why::Planned)];
        assert_eq!(booting.stalls(), reboots.map(|(from, until, why)| Stall { from, until: Some(until), why }));
    }
}
