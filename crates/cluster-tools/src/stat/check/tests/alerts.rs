//! What an alert says, and when one is sent.

use std::collections::BTreeSet;

use nines_proto::ctl::{FenceOperation, LinkState};
use nines_proto::records::outages::{Ledger, Place, Why};

use super::super::notify::{Scope, next};
use super::*;

const DAY: u64 = 86_400;

/// web has run on xen2.san and has this ledger. xen3.san has had its lock for a minute.
fn after(change: fn(&mut Status), ledger: Ledger) -> Survey {
    let place = Some(Place { host: "xen2.san".into(), boot: "first".into() });
    let mut status = status([Member; 2], true);
    status.members[1].boot = "first".into();
    status.members[1].since = Some(NOW - 61);
    change(&mut status);
    let mut survey = with_web(status, &[(keys::outages("web"), json!(Ledger { place, ..ledger }))]);
    survey.situation.held.get_mut("web").unwrap().since = NOW - 60;
    survey
}

fn fenced(status: &mut Status) {
    status.votes = 2;
    status.members[1].state = Fenced;
}

fn rebooted(status: &mut Status) {
    status.members[1].boot = "second".into();
}

fn down(why: Why) -> Ledger {
    Ledger::begin(NOW - DAY).down(NOW - 100, why)
}

/// The record of the alert that is due, after all programs have succeeded.
fn sent(survey: &Survey, former: &Told, now: u64) -> Option<Told> {
    let told = next(&Verdict::of(survey), Scope::Cluster, former, &["mail".into()].into(), now)?;
    Some(Told { pending: BTreeSet::new(), ..told })
}

#[test]
fn a_dead_host_is_called_dead_beside_other_notes_and_its_guests_are_found() {
    let mut survey = after(fenced, down(Why::Host));
    survey.status.notes = vec![Note::new(NoteKind::Disk, "xen2.san has waited for its disk").about("xen2.san")];
    let verdict = Verdict::of(&survey);
    let wanted = "\
xen2.san has died or is cut off; it was fenced and has not come back: switch it on, or reboot it
      # cluster-stat log --node xen2.san --since 1d
    - web has booted on xen3.san after the loss of xen2.san, 1m00s ago
    - xen2.san has waited for its disk
";
    assert!(verdict.report.starts_with(wanted), "{}", verdict.report);
    for text in [verdict.line(), crate::stat::page::html(&survey)] {
        assert!(text.contains("xen2.san has died") && text.contains("web has booted on xen3.san"), "{text}");
    }
    survey.status.members[1].links = vec![LinkState { address: "10.0.0.2:5405".into(), up: true, since: None }];
    assert!(!Verdict::of(&survey).report.contains("died"), "it is heard");
}

#[test]
fn only_a_start_after_the_loss_of_a_host_is_a_failover() {
    let is_failover = |change, ledger| Verdict::of(&after(change, ledger)).failovers.is_some();
    let without_room = |why| down(why).up(NOW - 90).down(NOW - 90, Why::NoRoom);
    assert!(is_failover(fenced, without_room(Why::Host)));
    assert!(is_failover(rebooted, down(Why::Unknown)), "no keeper has seen the loss");
    assert!(!is_failover(rebooted, down(Why::Planned)));
    assert!(!is_failover(rebooted, without_room(Why::Planned)));
    assert!(!is_failover(|_| (), down(Why::Crash)));
    assert!(!is_failover(|_| (), Ledger::begin(0)), "a migration");
    let fenced_later = |status: &mut Status| (status.members[1].state, status.members[1].since) = (Fenced, Some(NOW));
    assert!(!is_failover(fenced_later, Ledger::begin(0)), "a migration, and then the death of its source");
    let mut starting = after(fenced, down(Why::Host));
    starting.situation.plan.value.starts.insert("web".into(), "xen3.san".into());
    assert_eq!(Verdict::of(&starting).failovers, None);
}

#[test]
fn a_failover_is_told_once_although_its_host_is_back() {
    let mut survey = after(rebooted, down(Why::Host));
    let verdict = Verdict::of(&survey);
    assert!(verdict.line().starts_with("CLUSTER OK") && verdict.summary.contains("web has booted on xen3.san"));
    let told = sent(&survey, &Told::default(), NOW).unwrap();
    assert_eq!(sent(&survey, &told, NOW + 1), None);
    survey.now += 2 * DAY;
    assert_eq!(sent(&survey, &told, survey.now), None, "the end of the notice is no news");
    survey.situation.held.get_mut("web").unwrap().since = survey.now;
    assert!(sent(&survey, &told, survey.now).is_some());
}

fn with_failing_disks(disks: [&[&str]; 3]) -> Survey {
    let report =
        |at: usize| (keys::host(&format!("xen{}.san", at + 1)), json!({"room": 1024, "failing_disks": disks[at]}));
    changed(|_| (), &[0, 1, 2].map(report))
}

#[test]
fn a_lasting_finding_is_repeated_daily_also_while_a_program_keeps_failing() {
    let survey = with_failing_disks([&["/dev/sda"], &[], &[]]);
    let told = sent(&survey, &Told::default(), NOW).unwrap();
    assert_eq!(sent(&survey, &told, NOW + DAY - 1), None);
    let again = sent(&survey, &told, NOW + DAY).unwrap();
    assert_eq!(sent(&survey, &again, NOW + DAY + 1), None);
    let retried = sent(&survey, &Told { pending: ["mail".into()].into(), ..told }, NOW + DAY - 1).unwrap();
    assert!(sent(&survey, &retried, NOW + DAY).is_some());
    let healthy = with_failing_disks([&[]; 3]);
    assert_eq!(sent(&healthy, &sent(&healthy, &again, NOW + DAY).unwrap(), NOW + 9 * DAY), None);
}

#[test]
fn each_failing_disk_is_a_cause_and_news() {
    let survey = with_failing_disks([&["/dev/sda"], &["/dev/sdb"], &["/dev/sdc"]]);
    let page = crate::stat::page::html(&survey);
    assert!(page.contains("3 things to look at"));
    for text in [Verdict::of(&survey).report, page] {
        assert!(["sda of xen1", "sdb of xen2", "sdc of xen3"].iter().all(|disk| text.contains(disk)), "{text}");
        assert!(text.contains("# on xen2.san: smartctl -a /dev/sdb"), "{text}");
    }
    let told = sent(&survey, &Told::default(), NOW).unwrap();
    assert!(sent(&with_failing_disks([&["/dev/sda", "/dev/sdd"], &["/dev/sdb"], &["/dev/sdc"]]), &told, NOW).is_some());
}

#[test]
fn the_guests_of_a_lost_host_share_a_line_that_names_them_all() {
    let names: Vec<_> = (10..30).map(|number| format!("g{number}")).collect();
    let enrolled: Vec<_> = names.iter().map(|name| (keys::domain(name), json!({"file": "", "memory": 1}))).collect();
    let mut survey = changed(|status| (status.votes, status.members[1].state) = (2, Lost), &enrolled);
    let holder = Holder { node: "xen2.san".into(), since: 0, moving: false };
    survey.situation.held.extend(names.iter().map(|name| (name.clone(), holder.clone())));
    survey.situation.held.insert("trial".into(), holder);
    let report = Verdict::of(&survey).report;
    assert!(report.contains("    - trial was on xen2.san, and is not enrolled"), "{report}");
    let line = report.lines().find(|line| line.starts_with("    - g10 is lost")).expect(&report);
    assert!(names.iter().all(|name| line.contains(name)), "{report}");
}

#[test]
fn a_lack_of_room_follows_from_an_absence_only_if_the_return_would_end_it() {
    let absent_host = |room: u64| {
        let reports = [(keys::host("xen1.san"), json!({"room": 1})), (keys::host("xen2.san"), json!({"room": room}))];
        let findings = all(&changed(fenced, &reports));
        findings.into_iter().find(|it| it.cause.to_string() == "no-room xen3.san").unwrap().absent_host
    };
    assert_eq!([absent_host(1024), absent_host(1)], [Some("xen2.san".into()), None]);
}

#[test]
fn nobody_is_asked_to_acknowledge_while_a_watchdog_counts() {
    let advice = |attempts: u32, armed: bool| {
        let mut fences = pending();
        fences.pending[0] = FenceOperation { attempts, ..fences.pending[0].clone() };
        fences.nodes[2].armed = armed;
        crate::stat::screen::notes(&status([Member, Lost], true), &fences, NOW)[0].command.is_some()
    };
    assert_eq!([advice(0, false), advice(1, true), advice(1, false)], [false, false, true]);
}

#[test]
fn one_host_and_no_repository_are_notices_and_a_fault_changes_the_level() {
    let alone = |status: &mut Status| {
        status.members.truncate(1);
        status.votes = 1;
        status.votes_needed = 1;
        status.votes_expected = 1;
    };
    let notices = |survey: &Survey| -> Vec<_> { notices(survey).into_iter().map(|it| it.cause.to_string()).collect() };
    let mut survey = changed(alone, &[]);
    let line = Verdict::of(&survey).line();
    assert!(line.starts_with("CLUSTER OK - 1 of 1 votes, 1 of 1 domains up; nothing is redundant yet"), "{line}");
    assert_eq!(notices(&survey), ["one-host", "no-backups"]);
    survey.status.notes.push(Note::new(NoteKind::Disk, "the disk is nearly full"));
    assert_eq!(Verdict::of(&survey).level, Level::Warning);
    for record in [json!({"skipped": true}), json!({"expected": NOW})] {
        assert_eq!(notices(&changed(alone, &[(keys::backup("web"), record)])), ["one-host"]);
    }
}
