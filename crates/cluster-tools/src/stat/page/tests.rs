use nines_proto::ctl::{AuditRecord, KeyEntry};
use nines_proto::records::copies::Entry;
use nines_proto::records::copies::Resync;
use nines_proto::records::history::{Event, Happening, KEEPER};
use nines_proto::records::outages::{Ledger, Why};
use nines_testkit::locks::{held, holder};
use serde_json::json;
use xen_plan::Situation;

use super::*;
use crate::stat::screen;
use crate::stat::tests::{NOW, pending, status};

/// Three hosts, one of which is lost, and a domain in each possible state.
fn survey() -> Survey {
    let mut status = status([MemberState::Member, MemberState::Lost], true);
    status.members[1].links =
        vec![nines_proto::ctl::LinkState { address: "10.0.0.2:5405".into(), up: true, since: None }];
    let fences = pending();
    let ledger = Ledger::begin(NOW - 17 * DAY).down(NOW - 9 * DAY, Why::Host).up(NOW - 9 * DAY + 42);
    let ledger = ledger.down(NOW - 4 * DAY, Why::Crash).up(NOW - 4 * DAY + 900);
    let ledger = ledger.down(NOW - 2 * DAY, Why::Planned).up(NOW - 2 * DAY + 7200);
    let domain = |state: &str, why: &str| json!({"file": "", "memory": 512, "state": state, "why": why}).to_string();
    let copy = |volume: &str, current: bool| json!({"volume": volume, "id": volume, "array": "1", "current": current, "since": NOW - 600, "why": "its disk failed"});
    let copies = json!({"generation": 1, "copies": [copy("vg/web0", true), copy("vg/web1", false)]}).to_string();
    let entries = [
        ("xen/domain/web", domain("up", "")),
        ("xen/domain/db", domain("up", "")),
        ("xen/domain/shop", domain("up", "")),
        ("xen/domain/old", domain("stopped", "a person has stopped it")),
        ("xen/domain/<b>", domain("given-up", "it has ended by itself 4 times in ten minutes")),
        ("xen/copies/web", copies),
        ("xen/outages/web", serde_json::to_string(&ledger).unwrap()),
        ("xen/outages/shop", serde_json::to_string(&Ledger::begin(NOW - 3 * DAY)).unwrap()),
        ("xen/host/xen1.san", json!({"room": 4096}).to_string()),
        ("xen/host/xen2.san", json!({"room": 4096}).to_string()),
    ]
    .map(|(key, value)| KeyEntry { key: key.into(), value, revision: 1, owner: None });
    let locks = [("web", "xen1.san"), ("db", "xen3.san"), ("shop", "xen2.san"), ("scratch", "xen2.san")]
        .map(|(domain, node)| held(&format!("D_{domain}"), holder(node)));
    let record = |number: u64, kind: &str, why: &str| AuditRecord {
        number,
        time: NOW - 75,
        kind: kind.into(),
        subject: "xen3.san".into(),
        who: "leader xen2.san".into(),
        why: why.into(),
    };
    let read = |entry: &KeyEntry| Entry::read(entry).unwrap();
    let mut survey = Survey {
        now: NOW,
        notes: screen::notes(&status, &fences, NOW),
        situation: Situation::read(&status, &entries, &locks),
        copies: entries[5..6].iter().map(read).map(|entry| (entry.domain, entry.record.copies)).collect(),
        log: vec![
            record(10, "recovered", "2 locks and keys are free after operation 9"),
            record(9, "fence-asked", "silent for 1 s"),
            record(8, "lost", "silent for 1 s"),
            record(7, "joined", ""),
        ],
        history: [
            ("web", "ada", Happening::Typed { command: "xen-domctl set web extra=secret".into(), has_failed: false }),
            ("shop", KEEPER, Happening::FailedOver),
        ]
        .map(|(domain, user, what)| Event {
            time: NOW - 9,
            domain: domain.into(),
            host: "xen2.san".into(),
            user: user.into(),
            what,
        })
        .into(),
        status,
        fences,
        ..Survey::default()
    };
    survey.notes.extend(survey.notes_on_domains());
    survey
}

#[test]
fn the_page_shows_domains_with_their_hosts_copies_and_outages() {
    let page = html(&survey());
    assert_eq!(page.matches("<li><time>").count(), 4, "the steps of a fencing are no events");
    for wanted in [
        "<p class=\"verdict warn\">3 things to look at</p>",
        "<code># cluster-fence --ack xen3.san</code>",
        "<li>&lt;b&gt; does not run: it has ended by itself",
        "<li>web has a stale copy, vg/web1, for 10m00s: its disk failed; no rebuild: no other host has a disk</li>",
        "<b>web</b> <span>on xen1.san</span>",
        "<span class=warn>vg/web1 stale for 10m00s: its disk failed</span>",
        ": down for 42s (host)\"",
        "<b>db</b> <span>lost: with xen3.san; it starts elsewhere once that host is fenced</span>",
        "<b>scratch</b> <span>on xen2.san, not enrolled</span>",
        "<b>old</b> <span>stopped: a person has stopped it; xen-domctl start old starts it</span>",
        "<b>&lt;b&gt;</b> <span>given-up: it has ended by itself",
        "<p class=link>link to 10.0.0.2:5405 is up</p>",
        "3579 of 4096 MiB are free for guests",
        "<b class=bad>xen3.san</b> <span>has stopped answering<",
        "<b class=warn>shop</b> <span>on xen2.san: has started after the loss of its host<",
        "<b class=off>web</b> <span>xen-domctl set, by ada on xen2.san<",
        "<p class=nines>99.9355 %<br><small>down 15m42s<",
        "<p class=nines><small>no outage<",
    ] {
        assert!(page.contains(wanted), "{wanted}\n{page}");
    }
}

#[test]
fn a_domain_that_could_not_fail_over_is_a_thing_to_look_at() {
    let told = |survey: &Survey| -> Vec<_> {
        let notes = survey.notes_on_domains().into_iter().filter(|note| note.what.starts_with("if "));
        notes.map(|note| format!("{} # {}", note.what, note.command.unwrap())).collect()
    };
    let mut survey = survey();
    survey.situation.held.get_mut("db").unwrap().node = "xen1.san".into();
    survey.situation.copies.clear();
    // This is about room. With one of three hosts away, the majority would be missed first.
    survey.situation.has_spare_vote = true;
    let mut without_keeper = survey.situation.clone();
    without_keeper.nodes.get_mut("xen2.san").unwrap().report = None;
    survey.situation.nodes.get_mut("xen3.san").unwrap().state = MemberState::Left;
    assert_eq!(told(&survey), [""; 0], "there is room");
    survey.situation = without_keeper;
    let mut failing_over = survey.situation.clone();
    failing_over.held.get_mut("shop").unwrap().node = "xen3.san".into();
    assert_eq!(told(&survey), ["if xen1.san fails, no other host can take db, likewise web # xen-domctl explain db"]);
    survey.situation = failing_over;
    assert_eq!(told(&survey), [""; 0], "a failover is under way");
}

#[test]
fn a_host_without_an_answer_says_so_on_its_page() {
    let page = trouble("cluster-join <does not answer>.", NOW);
    assert!(page.contains("No answer from cluster-join") && page.contains("&lt;does not answer&gt;"), "{page}");
}

#[test]
fn the_page_the_overview_and_the_metrics_show_how_far_a_copy_is_resynced() {
    let mut survey = survey();
    let fill = Resync { percent: Some(40), noted: NOW, began: NOW - 120, from: 0 };
    survey.copies.get_mut("web").unwrap()[1].fill = Some(fill);
    assert!(html(&survey).contains(">vg/web1 stale for 10m00s: 40% resynced, 3m00s left<"));
    assert_eq!(
        crate::stat::domains::old_copies(&survey, false),
        "\n  old copy     for  resync\n  vg/web1   10m00s  40% filled, 3m00s left\n"
    );
    let metrics = crate::stat::metrics::text(Some(&survey));
    for (name, value) in [("current", "0"), ("old_seconds", "600"), ("filled_ratio", "0.4")] {
        let line = format!("fivenines_copy_{name}{{domain=\"web\",volume=\"vg/web1\"}} {value}\n");
        assert!(metrics.contains(&line), "{line}{metrics}");
    }
}
