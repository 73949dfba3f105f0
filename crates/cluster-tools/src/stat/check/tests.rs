use nines_proto::ctl::MemberState::{Fenced, Lost, Member};
use nines_proto::ctl::{Fences, KeyEntry, MemberState, Role, Status};
use nines_proto::records::groups::Group;
use nines_proto::records::keys;
use serde_json::json;
use xen_plan::{Holder, Situation};

use super::*;
use crate::stat::tests::{NOW, pending, status};

mod alerts;

fn survey(status: Status) -> Survey {
    Survey { now: NOW, status, fences: Fences { pending: Vec::new(), ..pending() }, ..Survey::default() }
}

fn causes(survey: &Survey) -> Vec<String> {
    all(survey)
        .into_iter()
        .map(|it| format!("{} {}{}", it.level.word(), it.cause, ["", " here"][usize::from(it.is_local)]))
        .collect()
}

#[test]
fn a_host_that_is_away_is_a_warning_and_a_lost_majority_is_critical() {
    assert_eq!(
        Verdict::of(&survey(status([Member; 2], true))).line(),
        "CLUSTER OK - 3 of 3 votes, 0 of 0 domains up | votes=3;;;0;3 domains=0;;;0;0 stale_copies=0;;;0"
    );
    for state in [Lost, Fenced] {
        assert_eq!(causes(&survey(status([Member, state], true))), ["warning away xen3.san"]);
    }
    let alone = survey(status([Lost; 2], false));
    assert_eq!(causes(&alone), ["critical no-quorum here", "warning away xen2.san", "warning away xen3.san"]);
    assert!(Verdict::of(&alone).told.is_none(), "it cannot speak for the cluster");
}

/// A survey of three hosts with a keeper each, plus the keys in `more`. The domain `web` runs on the last host.
fn with_web(status: Status, more: &[(String, serde_json::Value)]) -> Survey {
    let mut survey = survey(status);
    let reports = survey.status.members.iter().map(|member| (keys::host(&member.name), json!({"room": 1024})));
    let web = (keys::domain("web"), json!({"file": "", "memory": 64, "volumes": ["vg/web"]}));
    let entry = |(key, value): (String, serde_json::Value)| KeyEntry {
        key,
        value: value.to_string(),
        revision: 1,
        owner: None,
    };
    let entries: Vec<_> = reports.chain([web]).chain(more.iter().cloned()).map(entry).collect();
    survey.situation = Situation::read(&survey.status, &entries, &[]);
    survey.backups = nines_proto::records::Backup::all(&entries);
    let node = survey.status.members.last().unwrap().name.clone();
    survey.situation.held.insert("web".into(), Holder { node, since: 0, moving: false });
    survey
}

#[test]
fn a_failover_that_would_need_a_person_is_a_warning() {
    let after = |change: fn(&mut Status), has_watchdog: bool| {
        let mut status = status([Member; 2], true);
        change(&mut status);
        let mut survey = with_web(status, &[]);
        for node in &mut survey.fences.nodes {
            node.methods = Vec::new();
            node.bound = has_watchdog.then_some(20);
        }
        survey.situation.learn_fencing(&survey.fences, |_| false);
        causes(&survey)
    };
    assert_eq!(after(|_| (), true), [""; 0]);
    assert_eq!(after(|_| (), false), ["warning no-fencing xen3.san"]);
    let none = ["warning no-majority xen2.san", "warning no-majority xen3.san"];
    let pair = ["xen2.san", "xen3.san"];
    assert_eq!(after(two_votes, true), none, "the watchdog ends web when the idle host fails too");
    assert_eq!(after(two_votes, false), ["warning no-fencing xen3.san", none[1]]);
    assert_eq!(after(a_pair, true), pair.map(|host| format!("warning no-fencing {host}")));
}

/// xen1 has left and lost its vote.
fn two_votes(status: &mut Status) {
    status.votes = 2;
    status.members[0].state = MemberState::Left;
    status.members[0].role = Role::Learner;
}

fn a_pair(status: &mut Status) {
    two_votes(status);
    status.pair = true;
}

fn changed(change: fn(&mut Status), more: &[(String, serde_json::Value)]) -> Survey {
    let mut status = status([Member; 2], true);
    change(&mut status);
    let mut survey = with_web(status, more);
    survey.situation.learn_fencing(&survey.fences, |_| false);
    survey
}

fn mirror(copies: [(&str, bool); 2]) -> (String, serde_json::Value) {
    let copy = |at: usize| {
        let (home, current) = copies[at];
        json!({"volume": format!("vg/{at}"), "id": format!("{:032}{at}", 0), "array": "a", "current": current, "home": home})
    };
    (keys::copies("web"), json!({"generation": 1, "copies": [copy(0), copy(1)]}))
}

#[test]
fn an_alert_has_a_dead_host_once_with_all_that_follows() {
    let copies = [mirror([("xen3.san", true), ("xen2.san", false)])];
    let mut survey = changed(|status| (status.votes, status.members[1].state) = (2, Fenced), &copies);
    survey.copies = survey.situation.copies.clone();
    survey.backups.insert("web".into(), nines_proto::records::Backup { expected: Some(0), ..Default::default() });
    let verdict = Verdict::of(&survey);
    let wanted = "\
xen2.san has died or is cut off; it was fenced and has not come back: switch it on, or reboot it; if it is dead for good, give its place to a new machine
      # cluster-setup replace --write xen2.san NEW:/dev/NEW
    - web has a stale copy, vg/1, for 20779d17h; no rebuild: no other host has a disk
    - if xen1.san fails, the other hosts have no majority, which stops web
    - if xen3.san fails, no majority is left to restart web
  web was not backed up for 20779d17h, and has no backup at all
      # domu-backup --all
(seen from xen1.san)";
    assert_eq!(verdict.report, wanted);
    assert!(verdict.line().contains("web has an old copy"), "Nagios keeps its words");
}

#[test]
fn beside_a_member_of_another_release_each_host_sends_its_own_alerts() {
    let mut mixed = survey(status([Member, Lost], true));
    mixed.status.members[1].version = Some(env!("CARGO_PKG_VERSION").into());
    assert_eq!(causes(&mixed), ["warning away xen3.san"]);
    for release in ["0.6.0", "99.0.0"] {
        mixed.status.members[1].version = Some(release.into());
        assert_eq!(causes(&mixed), ["warning away xen3.san here"]);
        assert!(Verdict::of(&mixed).told.is_none());
    }
    mixed.status.members[2].version = mixed.status.members[1].version.take();
    assert_eq!(causes(&mixed), ["warning away xen3.san"], "a host that is away sends none");
}

#[test]
fn a_copy_at_an_address_is_on_the_host_that_reports_that_address() {
    let copies = mirror([("xen3.san", true), ("020000000002", true)]);
    let report = (keys::host("xen2.san"), json!({"room": 1024, "macs": ["020000000002"]}));
    let status = status([Member; 2], true);
    let entry = |(key, value): (String, serde_json::Value)| KeyEntry {
        key,
        value: value.to_string(),
        revision: 1,
        owner: None,
    };
    let situation = Situation::read(&status, &[copies, report].map(entry), &[]);
    assert_eq!(situation.copies["web"][1].home, "xen2.san");
}

#[test]
fn a_pair_needs_a_fence_device_that_has_power_of_its_own() {
    assert_eq!(causes(&changed(|_| (), &[])), [""; 0], "with three votes the watchdog is enough");
    let mut survey = changed(a_pair, &[]);
    let line = Verdict::of(&survey).line();
    assert!(line.contains("if xen3.san loses its power, its fence device is dead too"), "{line}");
    survey.fences.nodes.iter_mut().for_each(|node| node.methods.push("second: strip (fence_apc)".into()));
    survey.situation.learn_fencing(&survey.fences, |_| false);
    assert_eq!(causes(&survey), [""; 0]);
}

#[test]
fn the_next_death_is_looked_at_once_the_failover_is_over() {
    let survey = changed(|status| (status.votes, status.members[1].state) = (2, Fenced), &[]);
    assert_eq!(
        causes(&survey),
        ["away xen2.san", "no-majority xen1.san", "no-majority xen3.san"].map(|it| format!("warning {it}"))
    );
    let survey = changed(|status| (status.votes, status.members[2].state) = (2, Lost), &[]);
    assert_eq!(causes(&survey), ["critical down web", "warning away xen3.san"]);
}

#[test]
fn copies_need_different_hosts_that_are_known() {
    let after = |more: &[_]| causes(&changed(|_| (), more));
    let one_home = mirror([("xen2.san", true); 2]);
    let address = "02:00:00:00:00:02";
    assert_eq!(after(std::slice::from_ref(&one_home)), ["warning no-mirror xen2.san"]);
    assert!(!after(&[mirror([("xen2.san", true), ("xen1.san", false)])]).concat().contains("no-mirror"));
    let id = format!("{:032}", 0);
    let reads = |host: usize, own: &[&str], remote: &[&str]| {
        (format!("{}xen{host}.san", keys::REACH), json!({"groups": {&id: {"own": own, "remote": remote}}}))
    };
    assert_eq!(after(&[one_home, reads(2, &["p"], &[]), reads(3, &["p"], &[])]), [""; 0], "both hosts have the disk");

    let space = json!({"size": 0, "free": 0});
    let group = json!({"name": "vg", "committed": 1, "begun": 1, "hosts": {"xen1.san": space, address: space}});
    let unknown = [mirror([("xen1.san", true), (address, true)]), (keys::group(&id), group)];
    let unnamed = [reads(1, &["p"], &["q"]), reads(2, &["q"], &["p"])];
    assert_eq!(after(&[&unknown[..], &unnamed].concat()), ["warning home-unknown", "warning disk-unknown vg"]);
    assert_eq!(after(&unknown), [""; 0], "hosts of an older version do not say which disks they have");
    let stops = |change: fn(&mut Status)| changed(change, &unknown).situation.stops_without("xen2.san").len();
    assert_eq!(stops(|_| ()), 1, "such a host is not switched off");
    assert_eq!(stops(|status| status.members[1].witness = true), 0);
    let shelf = [reads(1, &["p"], &["q"]), reads(2, &[], &["p", "q"]), reads(3, &[], &["p", "q"])];
    assert_eq!(after(&[&unknown[..], &shelf].concat()), [""; 0], "the address is that of a shelf");
}

#[test]
fn the_move_of_a_copy_is_no_alarm_but_the_host_of_the_other_copy_stays_on() {
    let id = format!("{:032}", 0);
    let has_disk = |host: &str| (format!("{}{host}", keys::REACH), json!({"groups": {&id: {"own": [host]}}}));
    let moving = mirror([("xen1.san", true), ("", true)]);
    let survey = changed(|_| (), &[moving, has_disk("xen1.san")]);
    assert_eq!(causes(&survey), [""; 0]);
    let gaps = |host: &str| survey.situation.stops_without(host).into_iter().map(|stop| stop.gap).collect::<Vec<_>>();
    assert_eq!(gaps("xen1.san"), [xen_plan::Gap::UnknownHome("vg/1".into())], "only Gap::Data refuses a maintenance");
    assert!(gaps("xen2.san").is_empty());
}

#[test]
fn a_guest_that_keeps_failing_is_critical_during_its_next_try_too() {
    let is_critical = |more: &[(String, serde_json::Value)]| {
        causes(&with_web(status([Member; 2], true), more)).contains(&"critical down web".to_owned())
    };
    let planned = || (keys::PLAN.to_owned(), json!({"starts": {"web": "xen3.san"}}));
    let failed = || (keys::host("xen1.san"), json!({"room": 1024, "retries": {"web": NOW}}));
    let crashed = |host| (keys::host(host), json!({"room": 1024, "retries": {"web": NOW}, "crash_loops": ["web"]}));
    assert!(is_critical(&[planned(), failed()]) && is_critical(&[crashed("xen3.san")]));
    assert!(!is_critical(&[planned()]) && !is_critical(&[failed()]) && !is_critical(&[crashed("xen1.san")]));
}

#[test]
fn a_guest_that_has_waited_a_minute_for_a_disk_is_down_whatever_the_disk_is() {
    let is_down = |seconds: u64| {
        let ledger = json!({"from": NOW - 900, "open": {"from": NOW - seconds, "why": "storage"}});
        let survey = with_web(status([Member; 2], true), &[(keys::outages("web"), ledger)]);
        causes(&survey).contains(&"critical down web".to_owned())
    };
    assert_eq!([59, 60].map(is_down), [false, true]);
}

#[test]
fn a_report_of_a_former_boot_promises_nothing() {
    let old = |host: &str| (keys::host(host), json!({"room": 1024, "boot": {"id": "former"}}));
    let booted = |status: &mut Status| status.members.iter_mut().for_each(|member| member.boot = "now".into());
    assert_eq!(causes(&changed(booted, &[old("xen1.san")])), ["warning no-starts xen1.san"]);
    assert_eq!(causes(&changed(booted, &[old("xen1.san"), old("xen2.san")]))[2], "warning no-failover xen3.san");
}

#[test]
fn of_two_voters_in_maintenance_only_the_first_may_go() {
    let on = |host: &str| (keys::maintenance(host), json!({"on": true}));
    let mut situation = changed(|_| (), &[on("xen1.san"), on("xen2.san")]).situation;
    let stops = |situation: &Situation| ["xen1.san", "xen2.san"].map(|host| situation.stops_without(host).len());
    situation.nodes.get_mut("xen1.san").unwrap().maintenance.as_mut().unwrap().revision = 2;
    assert_eq!(stops(&situation), [1, 0]);
    situation.nodes.get_mut("xen2.san").unwrap().maintenance = None;
    assert_eq!(stops(&situation), [0, 1]);
}

#[test]
fn a_keeper_of_an_older_version_is_not_taken_for_one_that_has_ended() {
    let at = |time: u64| {
        let report = json!({"room": 1024, "missing": ["xen-keeper"], "found": NOW, "time": time});
        causes(&changed(|_| (), &[(keys::host("xen1.san"), report)]))
    };
    assert_eq!(at(NOW), ["warning no-starts xen1.san"]);
    assert_eq!(at(NOW + 1), [""; 0]);
}

#[test]
fn a_host_may_go_unless_it_has_the_last_spare_vote() {
    let stops = |change| changed(change, &[]).situation.forecast_without("xen2.san").stops.len();
    assert_eq!([stops(|_| ()), stops(a_pair), stops(two_votes)], [0, 0, 1]);
    let small = (keys::host("xen1.san"), json!({"room": 1}));
    let lines = changed(|_| (), &[small]).situation.forecast_without("xen2.san").lines();
    assert_eq!(lines.last().unwrap(), "if xen3.san fails, no other host can take web");
}

#[test]
fn a_vote_is_handed_only_to_a_host_of_this_release_that_has_a_guest_and_a_vote() {
    let hands_over = |change: fn(&mut Status)| changed(change, &[]).situation.hands_vote_over("xen2.san");
    assert!(hands_over(|_| ()));
    assert!(!hands_over(|status| status.members[2].version = Some("0.6.0".into())));
    assert!(!hands_over(|status| status.members[2].votes = 0));
    assert!(!hands_over(a_pair));
    assert!(!changed(|_| (), &[]).situation.hands_vote_over("xen3.san"), "the other hosts are idle");
}

#[test]
fn the_last_vote_stays_until_an_idle_host_has_taken_a_stopped_guest() {
    let awaited = |change: fn(&mut Status), is_stopped: bool| {
        let mut situation = changed(change, &[]).situation;
        situation.held.retain(|_, _| !is_stopped);
        situation.starts_that_need_vote_of("xen3.san").join(" ")
    };
    assert_eq!(awaited(two_votes, true), "web");
    assert_eq!(awaited(two_votes, false), "");
    assert_eq!(awaited(|_| (), true), "", "a vote is spare");
}

#[test]
fn what_would_go_wrong_next_is_told_with_its_cause() {
    let copy = |id: &str, home: &str| json!({"volume": id, "id": id, "array": "a", "current": true, "home": home});
    let copies = json!({"generation": 1, "copies": [copy("a", "xen1.san"), copy("b", "xen2.san")]});
    let mirror = (keys::copies("web"), copies);
    let host = keys::host("xen1.san");
    let single =
        json!({"generation": 1, "copies": [], "singles": [{"volume": "vg/web", "id": "a", "home": "xen1.san"}]});
    let group = json!({"name": "vg", "committed": 1, "begun": 1, "lacks": ["vg/web", "vg/other"]});
    let scrub = |value| (keys::scrub("web"), value);
    for (more, cause, text) in [
        ((keys::copies("web"), single), "no-mirror xen1.san", "if xen1.san fails, no copy of vg/web is left for web"),
        ((keys::group("g"), group), "cannot-start web", "vg/web is gone"),
        (
            (keys::domain("web"), json!({"file": "", "memory": 64, "devices": true, "prefer": ["xen3.san"]})),
            "no-devices xen3.san",
            "no host of --prefer has the devices for web",
        ),
        ((keys::domain("web"), json!({"file": "", "memory": 2048})), "no-room xen3.san", "no other host can take web"),
        (scrub(json!({"time": NOW - 46 * 86_400})), "scrub-overdue", "web was not scrubbed for 46d"),
        (scrub(json!({"time": NOW, "unexplained": 8192})), "scrub-differs", "8 KiB"),
        (scrub(json!({"time": NOW, "unreadable": ["vg/a"]})), "scrub-unreadable", "could not read all of vg/a"),
        (
            (host.clone(), json!({"room": 1024, "failing_disks": ["/dev/sdb"]})),
            "disk-failing xen1.san",
            "/dev/sdb of xen1.san",
        ),
        (
            (host, json!({"room": 1024, "clocks": {"xen2.san": -7200}})),
            "clocks",
            "xen1.san is 2h00m ahead of that of xen2.san",
        ),
    ] {
        let survey = with_web(status([Member; 2], true), &[mirror.clone(), more]);
        assert_eq!(causes(&survey), [format!("warning {cause}")]);
        assert!(Verdict::of(&survey).line().contains(text), "{}", Verdict::of(&survey).line());
    }
    let recent = scrub(json!({"time": NOW - 44 * 86_400, "different": 8192}));
    assert_eq!(causes(&with_web(status([Member; 2], true), &[mirror, recent])), [""; 0]);
}

#[test]
fn a_backup_is_overdue_after_two_days_if_one_is_expected_or_there_is_a_repository() {
    let old = NOW - 49 * 3600;
    let recent = NOW - 47 * 3600;
    for (domain, record, is_overdue) in [
        ("web", json!({"time": old, "expected": 1}), true),
        ("web", json!({"expected": old}), true),
        ("web", json!({"time": recent, "expected": 1}), false),
        ("web", json!({"expected": recent}), false),
        ("web", json!({"time": old}), false),
        ("removed", json!({"expected": recent}), false),
        ("other", json!({"time": old, "since": old}), true),
        ("other", json!({"time": recent, "since": recent}), false),
        ("other", json!({"time": recent, "nightly": recent, "since": old}), false),
        ("web", json!({"skipped": true, "since": old}), false),
        ("web", json!({"skipped": true, "expected": old}), true),
    ] {
        let survey = with_web(status([Member; 2], true), &[(keys::backup(domain), record.clone())]);
        assert_eq!(causes(&survey), Vec::from_iter(is_overdue.then_some("warning backup-overdue")), "{record}");
    }
}

#[test]
fn groups_are_told_of_from_their_limits_on_and_names_stay_in_the_line() {
    let mut survey = survey(status([Member; 2], true));
    let group =
        |name: &str, free, metadata| Group { name: name.into(), size: 1000, free, metadata, ..Group::default() };
    let groups = [group("fine", 100, 79), Group::default(), group("a|b\n", 99, 80), group("c", 0, 99)];
    survey.situation.groups = groups.into_iter().map(|group| (group.name.clone(), group)).collect();
    let line = Verdict::of(&survey).line();
    assert!(
        line.starts_with("CLUSTER WARNING - a/b")
            && line.contains("; c has 0 % free; see also metadata-full c | votes"),
        "{line}"
    );
    assert_eq!((line.lines().count(), line.matches('|').count()), (1, 1));
}

#[test]
fn a_snapshot_of_a_guests_volume_and_writes_that_were_given_up_are_told() {
    let web = (keys::domain("web"), json!({"file": "", "memory": 64, "volumes": ["vg/web"]}));
    let told = |remarks: serde_json::Value| {
        let group = (keys::group("g"), json!({"name": "vg", "committed": 2, "begun": 2, "remarks": remarks}));
        let survey = with_web(status([Member; 2], true), &[web.clone(), group]);
        let findings = all(&survey).into_iter().filter(|finding| finding.cause.to_string().contains(" vg/"));
        findings.map(|finding| serde_json::to_string(&finding).unwrap()).collect::<String>()
    };
    let snapshot = |origin: &str, invalid: bool| json!([{"name": "before", "origin": origin, "invalid": invalid}]);

    let working = told(json!({"seqno": 2, "snapshots": snapshot("web", false)}));
    assert!(working.contains("web cannot migrate while") && !working.contains("lvremove"), "{working}");
    assert!(told(json!({"seqno": 2, "snapshots": snapshot("web", true)})).contains("vg-tool lvremove vg/before"));
    assert!(told(json!({"seqno": 2, "given_up": ["web_given_up"]})).contains("given-up-writes vg/web_given_up"));
    assert_eq!(told(json!({"seqno": 2, "snapshots": snapshot("template", false)})), "");
    assert_eq!(told(json!({"seqno": 1, "snapshots": snapshot("web", false)})), "", "0.6.0 has changed the group");
}
