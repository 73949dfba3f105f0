//! Decides when a domain of this host counts as hung, and ends it if a restart helps. From then on it is treated as a
//! domain that has crashed, with the same limit on restarts.

use std::collections::BTreeMap;
use std::time::Duration;

use nines_proto::records::outages::{Hang, Why};
use nines_proto::records::{Defect, DefectCause};

use super::ended::Ended;
use super::{Decision, View};

/// How long a symptom must last before it counts as a hang.
const HANG_THRESHOLD: Duration = Duration::from_secs(10);
/// Replaces [`HANG_THRESHOLD`] for the symptoms that every reboot has.
const REBOOT_THRESHOLD: Duration = Duration::from_secs(60);
/// A start that takes longer than this counts as a hang.
const START_THRESHOLD: Duration = Duration::from_secs(60);
/// Such a start is still reported for this long after its end. If a disk is slow, vg-keeper needs a minute of the guest's
/// writes to find it, and the check must not say OK in between.
const SLOW_START_RETENTION: Duration = Duration::from_secs(90);
/// At most this many hangs are published, because the size of a key is limited.
const MAX_PUBLISHED: usize = 24;

/// A sign that a domain may hang.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Symptom {
    pub hang: Hang,
    /// xl's id of the domain, if a restart could help.
    pub restartable: Option<u32>,
}

/// A symptom that is being watched. Times are the host's uptime.
#[derive(Debug, Clone, Copy)]
struct Case {
    symptom: Symptom,
    since: Duration,
    /// When the wait for a restart began. It begins again after each try.
    waits_since: Duration,
}

impl Case {
    /// A hang that this host has reported goes on, although the keeper was restarted or has had no quorum.
    fn begin(view: View<'_>, domain: &str, symptom: Symptom) -> Self {
        let since = if is_reported(view, domain, symptom.hang) {
            view.now.saturating_sub(counts_after(symptom.hang))
        } else {
            view.now
        };
        Self { symptom, since, waits_since: view.now }
    }
}

#[derive(Debug, Clone)]
struct SlowStart {
    defect: Defect,
    ended: Duration,
}

impl SlowStart {
    fn new(domain: &str, taken: Duration, ended: Duration) -> Self {
        let seconds = taken.as_secs();
        let what = format!("the start of {domain} has just taken {seconds} s; a slow disk may hold the guest up too");
        Self { defect: Defect { cause: DefectCause::SlowStart, what, command: "dmesg".into() }, ended }
    }
}

#[derive(Debug, Clone, Default)]
pub struct Hangs {
    cases: BTreeMap<String, Case>,
    xl_fails_since: Option<Duration>,
    /// Since when the keeper has been starting or releasing each domain that is to run.
    starting: BTreeMap<String, Duration>,
    /// The last start that stood still, while it is reported.
    slow_start: Option<SlowStart>,
    last_look: Duration,
    has_adopted: bool,
}

impl Hangs {
    pub fn has_running_timer(&self) -> bool {
        !self.cases.is_empty()
            || self.xl_fails_since.is_some()
            || !self.starting.is_empty()
            || self.slow_start.is_some()
    }

    /// Follows the symptoms of this host's domains, and returns the commands that end hung ones.
    pub fn decide(&mut self, view: View<'_>, ended: &Ended) -> Vec<Decision> {
        let now = view.now;
        if !self.has_adopted {
            self.adopt(view);
            self.has_adopted = true;
        }
        self.note_starts(view);
        if view.here.xl_fails {
            self.xl_fails_since.get_or_insert(now);
        } else {
            self.xl_fails_since = None;
        }

        let symptom =
            |domain: &str| view.here.symptoms.get(domain).filter(|it| is_unexplained(view, ended, domain, it.hang));
        self.cases.retain(|domain, case| view.work.is_ending(domain) || symptom(domain) == Some(&case.symptom));
        let mut decisions = Vec::new();
        for domain in view.here.symptoms.keys() {
            let Some(&symptom) = symptom(domain) else { continue };
            let case = self.cases.entry(domain.clone()).or_insert_with(|| Case::begin(view, domain, symptom));
            if let Some(id) = symptom.restartable
                && restart_after(view, domain, symptom.hang).is_some_and(|wait| now >= case.waits_since + wait)
                && view.work.is_free(domain, now)
            {
                case.waits_since = now;
                decisions.push(Decision::End { domain: domain.clone(), hang: symptom.hang, id });
            }
        }
        decisions
    }

    /// Takes over the warnings about this host that its report has, so that they do not lapse when the keeper restarts.
    fn adopt(&mut self, view: View<'_>) {
        let Some(report) = view.situation.own_report() else { return };
        if report.xl_fails {
            self.xl_fails_since = Some(view.now.saturating_sub(HANG_THRESHOLD));
        }
        if let Some(defect) = report.defects.iter().find(|defect| defect.cause == DefectCause::SlowStart) {
            self.slow_start = Some(SlowStart { defect: defect.clone(), ended: view.now });
        }
    }

    /// Notes the commands that are under way, also those that this look has begun.
    pub fn note_starts(&mut self, view: View<'_>) {
        let mut former = std::mem::take(&mut self.starting);
        for (domain, command) in &view.work.commands {
            let leads_to_start = matches!(command, Decision::Start { .. } | Decision::Release { .. });
            if leads_to_start && view.situation.wanted(domain).is_some() {
                let since = former.remove(domain).unwrap_or(view.now);
                self.starting.insert(domain.clone(), since);
            }
        }

        // The other commands have ended.
        for (domain, since) in former {
            // The last look is the last proof that a start was under way. The keeper itself may have been held up since.
            let taken = self.last_look.saturating_sub(since);
            if taken >= START_THRESHOLD && view.runs_here(&domain) {
                self.slow_start = Some(SlowStart::new(&domain, taken, view.now));
            }
        }
        self.slow_start.take_if(|start| view.now >= start.ended + SLOW_START_RETENTION);
        self.last_look = view.now;
    }

    pub fn defect(&self) -> Option<Defect> {
        self.slow_start.as_ref().map(|start| start.defect.clone())
    }

    /// How the domain hangs, and for how long.
    pub fn of(&self, domain: &str, now: Duration) -> Option<(Hang, Duration)> {
        let case = self.cases.get(domain)?;
        let hang = case.symptom.hang;
        let age = now.saturating_sub(case.since);
        (age >= counts_after(hang)).then_some((hang, age))
    }

    /// The hangs for this host's report, including the starts that take too long.
    pub fn published(&self, now: Duration) -> BTreeMap<String, Hang> {
        let mut all = Vec::new();
        for domain in self.cases.keys() {
            if let Some((hang, _age)) = self.of(domain, now) {
                all.push((domain.clone(), hang));
            }
        }
        for (domain, since) in &self.starting {
            if now >= *since + START_THRESHOLD && self.of(domain, now).is_none() {
                all.push((domain.clone(), Hang::Starting));
            }
        }
        // One cable cuts many domains off. One of them stands for all, so the rest must not crowd other hangs out.
        let (mut offline, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|(_, hang)| *hang == Hang::Offline);
        let example = offline.pop();
        example.into_iter().chain(others).chain(offline).take(MAX_PUBLISHED).collect()
    }

    pub fn xl_fails(&self, now: Duration) -> bool {
        self.xl_fails_since.is_some_and(|since| now >= since + HANG_THRESHOLD)
    }
}

/// Whether this host's report already has this hang of the domain.
fn is_reported(view: View<'_>, domain: &str, hang: Hang) -> bool {
    view.situation.own_report().is_some_and(|report| report.hung.get(domain) == Some(&hang))
}

/// How long a symptom must last before it counts as a hang.
fn counts_after(hang: Hang) -> Duration {
    if matches!(hang, Hang::Silent | Hang::ShutDown) { REBOOT_THRESHOLD } else { HANG_THRESHOLD }
}

/// Whether a symptom has no other explanation.
fn is_unexplained(view: View<'_>, ended: &Ended, domain: &str, hang: Hang) -> bool {
    let is_explained = match hang {
        Hang::Silent => {
            let mut stalls = view.here.stalls.get(domain).into_iter().flatten();
            let mut bridges = view.situation.wanted(domain).into_iter().flat_map(|enrolment| enrolment.bridges());
            stalls.any(|stall| stall.why == Why::Storage && stall.until.is_none())
                || bridges.any(|bridge| view.here.unplugged.contains(bridge))
                || view.here.booting.contains(domain)
        }
        // A zombie does no harm unless it keeps the domain's disks open.
        Hang::Dying => !ended.is_stuck(domain) && !is_reported(view, domain, hang),
        Hang::Suspended
        | Hang::ShutDown
        | Hang::Unseen
        | Hang::Starting
        | Hang::Offline
        | Hang::Loops
        | Hang::Deaf
        | Hang::Paused
        | Hang::Boot
        | Hang::Other => false,
    };
    !is_explained && view.is_here(domain) && view.situation.stays_saved(domain).is_none()
}

/// How long a symptom must last before the domain is restarted. `None`: a person decides.
fn restart_after(view: View<'_>, domain: &str, hang: Hang) -> Option<Duration> {
    let enrolment = view.situation.wanted(domain)?;
    match hang {
        Hang::Suspended => Some(HANG_THRESHOLD),
        Hang::Silent => enrolment.probe_restart.map(|seconds| Duration::from_secs(seconds.into())),
        Hang::ShutDown
        | Hang::Dying
        | Hang::Unseen
        | Hang::Starting
        | Hang::Offline
        | Hang::Loops
        | Hang::Deaf
        | Hang::Paused
        | Hang::Boot
        | Hang::Other => None,
    }
}
