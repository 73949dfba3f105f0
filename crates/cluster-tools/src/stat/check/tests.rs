use nines_proto::ctl::MemberState::{Fenced, Lost, Member};
use nines_proto::ctl::{Fences, KeyEntry, Status};
use nines_proto::records::groups::Group;
use nines_proto::records::{Enrolment, keys};

use super::*;
use crate::stat::tests::{NOW, pending, status};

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

#[test]
fn a_failover_that_would_need_a_person_is_a_warning() {
    let mut survey = survey(status([Member; 2], true));
    survey.fences.nodes.iter_mut().for_each(|node| node.methods.clear());
    survey.fences.nodes[2].bound = None;
    assert_eq!(causes(&survey), [""; 0], "nothing is enrolled");
    let web: Enrolment = serde_json::from_str(r#"{"file":"","memory":64,"state":"stopped"}"#).unwrap();
    survey.situation.domains.insert("web".into(), Keyed { revision: 1, value: web });
    assert_eq!(causes(&survey), [""; 0], "no host runs domains");
    let report = |name: &str| KeyEntry { key: keys::host(name), value: "{}".into(), revision: 1, owner: None };
    let reports: Vec<_> = survey.status.members.iter().map(|member| report(&member.name)).collect();
    survey.situation.nodes = xen_plan::Situation::read(&survey.status, &reports, &[]).nodes;
    assert_eq!(causes(&survey), ["warning no-fencing xen3.san"]);
    survey.status.members.pop();
    survey.status.votes = 2;
    assert_eq!(causes(&survey), ["warning no-majority xen1.san", "warning no-majority xen2.san"]);
    survey.is_pair = true;
    assert_eq!(
        causes(&survey),
        ["warning no-fencing xen1.san", "warning no-fencing xen2.san"],
        "despite the watchdogs"
    );
}

#[test]
fn groups_are_told_of_from_their_limits_on_and_names_stay_in_the_line() {
    let mut survey = survey(status([Member; 2], true));
    let group =
        |name: &str, free, metadata| Group { name: name.into(), size: 1000, free, metadata, ..Group::default() };
    survey.groups = vec![group("fine", 100, 79), Group::default(), group("a|b\n", 99, 80), group("c", 0, 99)];
    let line = Verdict::of(&survey).line();
    assert!(
        line.starts_with("CLUSTER WARNING - a/b") && line.contains("; c has 0 % free; and 1 more | votes"),
        "{line}"
    );
    assert_eq!((line.lines().count(), line.matches('|').count()), (1, 1));
}
