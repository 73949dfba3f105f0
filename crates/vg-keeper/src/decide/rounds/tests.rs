use nines_proto::records::copies::{Copy, State};
use nines_proto::records::mirrors::{Mirror, Stored};

use super::*;

#[test]
fn a_disk_that_fails_again_at_once_has_been_failing_all_along() {
    let mut keeper = Rounds::default();
    let looks = [(5, true), (8, false), (9, true), (30, false), (31, true)];
    let failing =
        looks.map(|(second, failed)| keeper.failing(Duration::from_secs(second), &Gate { failed, ..Gate::default() }));
    assert_eq!(failing, [0, 0, 4, 0, 0]);
}

#[test]
fn a_hold_up_of_the_keeper_does_not_count_as_the_time_for_which_a_disk_has_failed() {
    let mut keeper = Rounds::default();
    let gate = Gate { failed: true, ..Gate::default() };
    let failing = [0, 2, 302, 303].map(|second| keeper.failing(Duration::from_secs(second), &gate));
    assert_eq!(failing, [0, 2, 12, 13]);
}

#[test]
fn after_the_reboot_of_a_switch_the_last_disk_gets_a_minute() {
    let gate = Gate { id: "m1".into(), failed: true, ..Gate::default() };
    let mut keeper = Rounds::default();
    let at = Duration::from_secs;
    [0, 180].into_iter().for_each(|second| keeper.learn(at(second), None));
    keeper.view.known.lost.insert("n2".into());
    keeper.revived(at(181), &["m1".to_owned()]);
    assert_eq!([239, 240].map(|second| keeper.was_tried(at(second), &gate, Some("n2"))), [false, true]);
}

#[test]
fn a_disk_that_is_back_just_in_time_gets_the_time_to_open_its_gates() {
    let gate = Gate { id: "m1".into(), failed: true, ..Gate::default() };
    let mut keeper = Rounds::default();
    let at = Duration::from_secs;
    [0, 75].into_iter().for_each(|second| keeper.learn(at(second), None));
    keeper.revived(at(75), &["m1".to_owned()]);
    keeper.view.known.owners.insert("owner".into(), "n2".into());
    keeper.note_new_disk(at(112), Some("owner"));
    assert_eq!(["n2", "n3"].map(|home| keeper.was_tried(at(121), &gate, Some(home))), [false, true]);
    keeper.note_new_disk(at(121), Some("owner"));
    assert!(keeper.was_tried(at(122), &gate, Some("n2")), "a disk that comes and goes gets no more");
}

#[test]
fn only_a_disk_that_was_missed_in_an_outage_is_not_searched_for_bad_sectors() {
    let mut keeper = Rounds::default();
    keeper.learn(Duration::ZERO, None);
    ["m1", "m2"].into_iter().for_each(|id| keeper.note_unreachable(id));
    keeper.learn(GRACE_PERIOD, Some((Known::default(), true)));
    assert_eq!(["m0", "m1", "m1"].map(|id| keeper.blames_outage(id)), [false, true, false]);

    keeper.failing(GRACE_PERIOD, &Gate { id: "m2".into(), ..Gate::default() });
    assert!(!keeper.blames_outage("m2"), "its gate was open in between");
    keeper.note_unreachable("m1");
    assert!(!keeper.blames_outage("m1"), "a bad sector can make a disk too slow to be found");
    keeper.note_cut_off(GRACE_PERIOD, true);
    keeper.note_unreachable("m1");
    assert!(keeper.blames_outage("m1"));
}

#[test]
fn a_gate_that_opened_without_a_search_gets_one_before_its_copy_is_dropped() {
    let gate = Gate { id: "m1".into(), failed: true, ..Gate::default() };
    let mut keeper = Rounds::default();
    let ids = ["m1".to_owned()];
    keeper.learn(Duration::ZERO, None);
    keeper.note_unreachable("m1");
    keeper.learn(GRACE_PERIOD, Some((Known::default(), true)));
    let mut is_dropped_after_an_attempt = || {
        keeper.revived(MAX_GRACE_PERIOD, &ids);
        keeper.blames_outage("m1");
        keeper.was_tried(MAX_GRACE_PERIOD, &gate, Some("n2"))
    };
    assert_eq!([is_dropped_after_an_attempt(), is_dropped_after_an_attempt()], [false, true]);
}

#[test]
fn a_disk_gets_time_to_come_back_unless_its_host_was_fenced() {
    let gate = Gate { size: 0, id: "m1".into(), path: (253, 1), failed: true, holds: true };
    let mut keeper = Rounds::default();
    let soon = Duration::from_secs(1);
    assert!(!keeper.was_tried(soon, &gate, Some("n2")));
    keeper.learn(soon, None);
    keeper.revived(soon, &["m1".to_owned()]);
    assert!(!keeper.was_tried(GRACE_PERIOD, &gate, Some("n2")));
    assert!(keeper.was_tried(soon + GRACE_PERIOD, &gate, Some("n2")));
    keeper.view.known.fenced.insert("n3".into());
    assert!(keeper.was_tried(soon, &gate, Some("n3")) && !keeper.was_tried(soon, &gate, None));
}

/// A guest writes to the legs a and b, and each of its writes takes `write` seconds. A request to a takes 2 s. Only the last one
/// of a write goes to the leg's data, and the others to its metadata. Returns the second at which a is reported, and that at which
/// it is dropped. `state` is that of a.
fn beside_a_slow_leg(state: State, write: u64, partner_millis: u64, is_moving: bool) -> [Option<u64>; 2] {
    let leg = |id: &str, state| Leg {
        meta: Some(format!("{id}-meta")),
        copy: Copy { id: id.into(), home: id.into(), state, ..Copy::default() },
        ..Leg::default()
    };
    let mirror = Mirror { legs: vec![leg("a", state), leg("b", State::InSync)], ..Mirror::default() };
    let open = |id: &String| (id.clone(), Seen { gate: Gate { id: id.clone(), ..Gate::default() }, ..Seen::default() });
    let mut gates = mirror.parts().map(open).collect::<Gates>();
    let mut keeper = Rounds::default();
    keeper.view.known.mirrors.push(Stored { id: "db".into(), revision: 1, mirror });
    keeper.view.known.copying.extend(is_moving.then(|| "a".to_owned()));
    let mut found = [None; 2];
    for second in 0..300 {
        let now = Duration::from_secs(second);
        let writes = second / write;
        let load = |gate: &Gate| {
            let is_data = !gate.id.ends_with("meta");
            let ended = if is_data { writes } else { second / 2 - writes };
            let under_way = u64::from(is_data == (second % write >= write - 2));
            Some(Load {
                ended,
                millis: ended * if gate.id.starts_with('a') { 2000 } else { partner_millis },
                under_way,
            })
        };
        keeper.find_slow_copies(now, &mut gates, load, |_| {
            Some(Load { ended: writes, millis: writes * write * 1000, under_way: 1 })
        });
        assert_eq!(gates["b"].slow, None);
        found[0] = found[0].or(["a", "a-meta"].iter().any(|id| keeper.holds_up(now, id)).then_some(second));
        found[1] = found[1].or(gates["a"].slow.map(|_| second));
    }
    found
}

#[test]
fn a_leg_is_slow_although_its_guest_mostly_waits_for_the_metadata() {
    assert_eq!(beside_a_slow_leg(State::InSync, 36, 5, false), [Some(15), Some(60)]);
    assert_eq!(beside_a_slow_leg(State::InSync, 4, 5, false), [None, Some(60)]);
}

#[test]
fn beside_a_move_a_slow_leg_is_dropped_only_if_its_guest_is_held_up() {
    assert_eq!(beside_a_slow_leg(State::InSync, 36, 5, true), [Some(15), Some(60)]);
    assert_eq!(beside_a_slow_leg(State::InSync, 4, 5, true), [None, None]);
}

#[test]
fn a_resync_is_put_off_although_its_guest_mostly_waits_for_the_metadata() {
    assert_eq!(beside_a_slow_leg(State::Stale, 36, 5, true), [Some(15), Some(15)]);
    assert_eq!(beside_a_slow_leg(State::Stale, 4, 5, true), [None, None]);
    assert_eq!(beside_a_slow_leg(State::Stale, 36, 2000, true), [Some(15), None]);
}

#[test]
fn two_slow_legs_are_kept_and_reported() {
    assert_eq!(beside_a_slow_leg(State::InSync, 36, 2000, false), [Some(15), None]);
}
