//! Compares the whole output of each view with the expected text, for made-up states of a cluster.

use std::collections::BTreeMap;

use nines_proto::ctl::{
    FenceEnd, FenceNode, FenceOperation, FenceTested, Fences, KeyEntry, LinkState, LockHolder, LockState, Member,
    MemberState, Note, NoteKind, Role, Status,
};
use nines_testkit::locks;
use proptest::prelude::*;

use super::screen::Problems;
use super::*;

pub const NOW: u64 = 1_795_368_001;

fn member(id: u64, state: MemberState) -> Member {
    Member {
        id,
        address: format!("10.0.0.{id}:5405"),
        since: (state != MemberState::Absent).then_some(NOW - 11_525),
        incarnation: if state == MemberState::Absent { 0 } else { 43 + id },
        ..locks::member(&format!("xen{id}.san"), state)
    }
}

/// The status that xen1 reports while the two other nodes are in these states.
pub fn status(states: [MemberState; 2], quorate: bool) -> Status {
    Status {
        version: 1,
        cluster: "build".into(),
        config_version: 3,
        node: "xen1.san".into(),
        quorate,
        reason: (!quorate).then(|| "1 of 3 votes, 2 needed: xen2.san and xen3.san lost".into()),
        votes: if quorate { 3 } else { 1 },
        votes_needed: 2,
        votes_expected: 3,
        leader: quorate.then(|| "xen2.san".into()),
        term: 7,
        applied: 812,
        members: vec![member(1, MemberState::Member), member(2, states[0]), member(3, states[1])],
        ..Status::default()
    }
}

fn healthy() -> Status {
    status([MemberState::Member; 2], true)
}

pub fn pending() -> Fences {
    let operation = FenceOperation {
        operation: 9,
        node: "xen3.san".into(),
        incarnation: 46,
        who: "leader xen2.san".into(),
        why: "silent for 1 s".into(),
        asked: NOW - 75,
        attempts: 2,
        state: "agent fence_ipmilan exited 1: no route".into(),
        ended: None,
        end: None,
    };
    let node = |id: u64| FenceNode {
        node: format!("xen{id}.san"),
        methods: vec![format!("power: ipmi{id} (fence_ipmilan)")],
        bound: Some(8),
        short_bound: None,
        why_long: None,
        armed: id == 1,
        held: false,
        tested: Some(FenceTested { time: NOW - 60, good: true, really: false, what: "on".into() }),
    };
    Fences { pending: vec![operation], history: Vec::new(), nodes: vec![node(1), node(2), node(3)] }
}

fn shown(status: &Status, fences: &Fences) -> String {
    screen::text(status, fences, Problems::Pipe(&screen::notes(status, fences, NOW)), NOW)
}

#[test]
fn a_healthy_cluster_is_shown_on_one_screen() {
    let wanted = "\
cluster  build (config 3), seen from xen1.san
well     yes
quorate  yes
votes    3 of 3, 2 needed
leader   xen2.san (term 7, entry 812)

  id  node      state   role     votes  run  links  fencing      since
   1  xen1.san  member  voter        1   44      -  -            2026-11-22 14:07:56 UTC  3h12m
   2  xen2.san  member  voter        1   45      -  -            2026-11-22 14:07:56 UTC  3h12m
   3  xen3.san  member  voter        1   46      -  -            2026-11-22 14:07:56 UTC  3h12m
";
    assert_eq!(shown(&healthy(), &Fences::default()), wanted);
}

#[test]
fn problems_are_shown_first_with_the_command_that_helps() {
    let mut status = status([MemberState::Member, MemberState::Lost], true);
    status.members[1].role = Role::Learner;
    let link = |up: bool| LinkState { address: "10.1.0.2:5405".into(), up, since: Some(NOW - 30) };
    status.members[1].links = vec![link(true), link(false)];
    let wanted = "\
cluster  build (config 3), seen from xen1.san
well     no: 2 things to look at
quorate  yes
votes    3 of 3, 2 needed
leader   xen2.san (term 7, entry 812)

to look at
  xen3.san is being fenced for 1m15s (operation 9, attempt 3): agent fence_ipmilan exited 1: no route; switch it off, and only when it is certainly off, confirm that:
      # cluster-fence --ack xen3.san
  the link to xen2.san at 10.1.0.2:5405 is down for 30s

  id  node      state   role     votes  run  links  fencing      since
   1  xen1.san  member  voter        1   44      -  armed        2026-11-22 14:07:56 UTC  3h12m
   2  xen2.san  member  learner      1   45    1/2  tested       2026-11-22 14:07:56 UTC  3h12m
   3  xen3.san  lost    voter        1   46      -  asked #9     2026-11-22 14:07:56 UTC  3h12m
";
    assert_eq!(shown(&status, &pending()), wanted);
}

#[test]
fn a_problem_with_a_note_of_the_daemon_gets_no_second_note() {
    let mut status = status([MemberState::Lost; 2], false);
    let command = Some("cluster-fence --ack xen2.san".into());
    status.notes = vec![Note { command, ..Note::new(NoteKind::Lost, "it waits for its fencing").about("xen2.san") }];
    let notes = screen::notes(&status, &Fences::default(), NOW);
    let texts: Vec<&str> = notes.iter().map(|note| note.what.as_str()).collect();
    assert_eq!(texts, ["it waits for its fencing", "xen3.san is lost"]);
    let text = screen::text(&status, &Fences::default(), Problems::Pipe(&notes), NOW);
    assert!(text.contains("\nwell     no: nothing is granted\nquorate  no: 1 of 3 votes, 2 needed: xen2"), "{text}");
    assert!(text.contains("\nleader   - (term 7, entry 812)\n"), "{text}");
}

#[test]
fn a_terminal_gets_80_columns_and_each_command_once() {
    let mut status = status([MemberState::Lost, MemberState::Left], false);
    let command = "cluster-fence --ack xen2.san";
    let what =
        format!("xen2.san is not fenced after attempt 3 (fence_ipmilan: no route to host); when it is off: {command}");
    status.reason = Some(format!("1 of 2 votes: {what}"));
    status.notes = vec![Note::new(NoteKind::Lost, what).about("xen2.san").with(command)];
    let mut fences = pending();
    fences.pending[0].node = "xen2.san".into();
    fences.pending[0].operation = 1 << 52 | 2;
    let survey = survey::Survey { status, fences, now: NOW, ..Default::default() };
    let causes = causes::of(&check::overview(&survey), &[], causes::Length::Whole).problems;
    let wanted = "\
cluster  build (config 3), seen from xen1.san
healthy  no: without quorum, no guest can start or move
quorate  no: 1 of 2 votes: see below
votes    1 of 3, 2 needed
leader   - (term 7, entry 812)

to look at
  xen2.san is not fenced after attempt 3 (fence_ipmilan: no route to host);
    when it is off:
      # cluster-fence --ack xen2.san

  id  node      state   role     votes  run  links  fencing      since
   1  xen1.san  member  voter        1   44      -  armed        3h12m
   2  xen2.san  lost    voter        1   45      -  asked #2     3h12m
   3  xen3.san  left    voter        1   46      -  tested       3h12m
";
    assert_eq!(
        narrow::wrapped(&screen::text(&survey.status, &survey.fences, Problems::Terminal(&causes), NOW)),
        wanted
    );
}

#[test]
fn a_node_that_a_person_fences_has_no_devices_that_could_fail_a_test() {
    let mut fences = Fences { pending: Vec::new(), ..pending() };
    fences.nodes[1].tested.as_mut().unwrap().good = false;
    assert_eq!(screen::notes(&healthy(), &fences, NOW).len(), 1);
    fences.nodes[1].methods = vec!["single: human (fence_manual)".into()];
    assert_eq!(screen::notes(&healthy(), &fences, NOW), []);
}

#[test]
fn a_cluster_has_the_same_number_as_with_cman() {
    // cman_tool of version 6.1.0 printed these numbers for clusters with these names.
    assert_eq!(cman::cluster_id("build"), 3240);
    assert_eq!(cman::cluster_id(""), 0);
    // For this name the sum does not fit into 16 bits, so it is cut.
    assert_eq!(cman::cluster_id("fifteen-letters"), 47083);
}

#[test]
fn cman_tool_status_has_the_same_output() {
    let wanted = "\
Version: 6.2.0
Config Version: 3
Cluster Name: build
Cluster Id: 3240
Cluster Member: Yes
Cluster Generation: 135
Membership state: Cluster-Member
Nodes: 3
Expected votes: 3
Total votes: 3
Node votes: 1
Quorum: 2  
Active subsystems: 2
Flags: 
Ports Bound: 0  
Node name: xen1.san
Node ID: 1
Multicast addresses: 
Node addresses: 10.0.0.1 
";
    assert_eq!(cman::status(&healthy(), None, 2), wanted);
    let lost = cman::status(&status([MemberState::Lost, MemberState::Held], false), None, 1);
    assert!(
        lost.contains("\nNodes: 1\nExpected votes: 3\nTotal votes: 1\nNode votes: 1\nQuorum: 2 Activity blocked\n")
    );
    assert!(
        lost.contains("\nFlags: DisallowedNodes \n") && lost.ends_with("\nDisallowed nodes: xen3.san \n"),
        "{lost}"
    );
    let two = r#"<cluster name="build" config_version="3"><cman two_node="1" expected_votes="1"/><clusternodes>
        <clusternode name="xen1.san" nodeid="1"/><clusternode name="xen2.san" nodeid="2"/></clusternodes></cluster>"#;
    let conf = cluster_conf::Conf::parse("f", two).unwrap();
    let text = cman::status(&healthy(), Some(&conf), 1);
    assert!(text.contains("\nExpected votes: 1\n") && text.contains("\nFlags: 2node \n"), "{text}");
}

#[test]
fn cman_tool_nodes_has_the_same_output() {
    let mut status = status([MemberState::Lost, MemberState::Absent], false);
    status.members[1].address = "[fe80::2]:5405".into();
    let wanted = "\
Node  Sts   Inc   Joined               Name
   1   M     44   2026-11-22 14:07:56  xen1.san
   2   X     45                        xen2.san
   3   X      0                        xen3.san
";
    assert_eq!(cman::nodes(&status, false, false), wanted);
    let wanted = "\
Node  Sts   Inc   Joined               Name
   1   M     44   2026-11-22 14:07:56  xen1.san
       Addresses: 10.0.0.1
   2   X     45                        xen2.san
       Addresses: fe80::2
   3   X      0                        xen3.san
       Addresses: 10.0.0.3
";
    assert_eq!(cman::nodes(&status, true, false), wanted);
}

fn lock(resource: &str, note: &str) -> LockState {
    let holder = |generation: u64| LockHolder {
        generation,
        since: NOW,
        sticky: generation > 0,
        offered_to: (generation > 0).then(|| ("xen2.san".into(), 4)),
        note: note.into(),
        ..locks::holder("xen1.san")
    };
    LockState { resource: resource.into(), granted: vec![holder(5)], waiting: vec![holder(0)] }
}

#[test]
fn cman_tool_services_has_the_same_output() {
    let wanted = "\
type             level name     id       state       
fence            0     default  00010001 none        
[1 2 3]
dlm              1     clvmd    00020001 none        
[1 2 3]
";
    let locks = [lock("V_vg", "")];
    let none = BTreeMap::new();
    assert_eq!(cman::services_text(&cman::services(&healthy(), &locks, &Fences::default(), &none)), wanted);
    let services = cman::services(&status([MemberState::Member, MemberState::Lost], true), &locks, &pending(), &none);
    let text = cman::services_text(&services);
    assert!(text.contains("\nfence            0     default  00010001 FAIL_START_WAIT\n[1 2]\n"), "{text}");
    assert!(text.contains("\ndlm              1     clvmd    00020001 FAIL_ALL_STOPPED\n[1 2]\n"), "{text}");
    assert_eq!(cman::services(&healthy(), &[], &Fences::default(), &none).len(), 1);
}

#[test]
fn tables_have_a_record_a_line() {
    let text = tables::locks(&[lock("V_vg", ""), lock("D_web", "pid 1\txl\n")]).picture(&[0], Vec::new()).text;
    let wanted = "\
V_vg\tgranted\txen1.san\tEX\t5\t1795368001\thost\txen2.san:4\t-
V_vg\twaiting\txen1.san\tEX\t0\t1795368001\tconnection\t-\t-
D_web\tgranted\txen1.san\tEX\t5\t1795368001\thost\txen2.san:4\tpid 1\\txl\\n
D_web\twaiting\txen1.san\tEX\t0\t1795368001\tconnection\t-\tpid 1\\txl\\n
";
    assert_eq!(text, wanted);
    let mut fences = pending();
    let mut past = fences.pending[0].clone();
    past.ended = Some(NOW);
    past.end = Some(FenceEnd::Acknowledged { who: "uid 0 on xen1.san".into() });
    fences.history.push(past);
    fences.nodes.truncate(1);
    let wanted = "\
pending\t9\txen3.san\t46\t2026-11-22 17:18:46 UTC\t2\tleader xen2.san\tsilent for 1 s\t-\tagent fence_ipmilan exited 1: no route
ended\t9\txen3.san\t46\t2026-11-22 17:18:46 UTC\t2\tleader xen2.san\tsilent for 1 s\t2026-11-22 17:20:01 UTC\tacknowledged by uid 0 on xen1.san
node\txen1.san\tarmed\t8s\tpower: ipmi1 (fence_ipmilan)\tgood, asked 2026-11-22 17:19:01 UTC: on
";
    assert_eq!(tables::fences(&fences).picture(&[0], Vec::new()).text, wanted);
    let key = KeyEntry { key: "keeper/web".into(), value: "{}".into(), revision: 4, owner: None };
    assert_eq!(tables::keys(&[key]).picture(&[0], Vec::new()).text, "keeper/web\t4\t-\t{}\n");
}

#[test]
fn changes_are_printed_and_growing_numbers_are_not() {
    let before = healthy();
    let mut after = status([MemberState::Member, MemberState::Lost], true);
    after.applied = 900;
    after.term = 8;
    let facts = |status: &Status| changes::of_status(status, &screen::notes(status, &Fences::default(), NOW));
    let mut out = Vec::new();
    changes::write(&mut out, NOW, &facts(&before), &facts(&after)).unwrap();
    let wanted = "\
2026-11-22 17:20:01 UTC\tnode xen3.san\tmember voter run 46\tlost voter run 46
2026-11-22 17:20:01 UTC\tnote xen3.san is lost: it has died or is cut off; it is fenced if it held a lock or a key; if it is dead for good, \
give its place to a new machine\t-\tcluster-setup replace --write xen3.san NEW:/dev/NEW
";
    assert_eq!(String::from_utf8(out).unwrap(), wanted);
    let mut grown = before.clone();
    grown.applied += 1;
    assert_eq!(facts(&before), facts(&grown));
}

#[test]
fn a_note_whose_age_grows_is_the_same_note() {
    let facts = |seconds: u64| {
        let fences = Fences {
            pending: vec![FenceOperation { asked: NOW - seconds, ..pending().pending.remove(0) }],
            ..Fences::default()
        };
        let facts = changes::of_status(&healthy(), &screen::notes(&healthy(), &fences, NOW));
        picture::Picture { facts, gists: changes::gists(&healthy(), &fences, &[], NOW), ..Default::default() }
    };
    for later in [61, 3700] {
        let mut after = facts(later);
        changes::ignore_counts(&facts(59), &mut after);
        assert_eq!(after.facts, facts(59).facts);
    }
}

#[test]
fn two_lost_nodes_have_two_notes() {
    let status = status([MemberState::Lost; 2], true);
    let facts = changes::of_status(&status, &screen::notes(&status, &Fences::default(), NOW));
    assert_eq!(facts.keys().filter(|about| about.starts_with("note ")).count(), 2);
}

proptest! {
    /// No control character in a daemon's answer reaches the terminal.
    #[test]
    fn control_characters_are_escaped(name in "\\PC{0,8}[\\x00-\\x1f\\x7f\u{9b}\u{202e}]{0,3}\\PC{0,8}", number in any::<u64>()) {
        let mut status = status([MemberState::Lost, MemberState::Held], false);
        status.reason = Some(name.clone());
        status.cluster = name.clone();
        status.leader = Some(name.clone());
        status.term = number;
        status.applied = number;
        let links = vec![LinkState { address: name.clone(), up: false, since: Some(number) }];
        for member in &mut status.members {
            member.name = name.clone();
            member.address = name.clone();
            member.id = number;
            member.incarnation = number;
            member.since = Some(number >> 8);
            member.links = links.clone();
        }
        status.notes = vec![Note::new(NoteKind::Other, name.clone()).with(name.clone())];
        let mut fences = pending();
        fences.pending[0].state = name.clone();
        fences.pending[0].asked = number >> 8;
        let services = cman::services(&status, &[lock(&name, &name)], &fences, &BTreeMap::new());
        for text in [
            shown(&status, &fences),
            cman::status(&status, None, 1),
            cman::nodes(&status, true, false),
            cman::services_text(&services),
            tables::links(&status.members).picture(&[0], Vec::new()).text,
            tables::locks(&[lock(&name, &name)]).picture(&[0], Vec::new()).text,
        ] {
            let harmful = |c: &char| (c.is_control() && *c != '\n' && *c != '\t') || *c == '\u{202e}';
            prop_assert!(!text.chars().any(|c| harmful(&c)), "{text:?}");
        }
    }
}

#[test]
fn a_node_that_has_just_left_is_no_spare_vote() {
    let has_spare_vote = |status| xen_plan::Situation::read(&status, &[], &[]).has_spare_vote;
    assert!(has_spare_vote(healthy()));
    assert!(!has_spare_vote(status([MemberState::Member, MemberState::Left], true)));
}
