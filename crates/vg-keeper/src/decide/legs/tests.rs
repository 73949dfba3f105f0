use nines_proto::records::copies::Copy;
use replica::gate::Gate;

use super::*;

/// A `raid1` volume with the leg a on n1 and the leg b on n2, both in sync and working.
struct Case {
    mirror: Mirror,
    gates: Gates,
    table: Table,
    known: Known,
    quorate: bool,
}

impl Case {
    fn new() -> Self {
        let leg = |(id, home): (&str, &str)| Leg {
            meta: Some(format!("{id}-meta")),
            copy: Copy { volume: id.into(), id: id.into(), home: home.into(), state: State::InSync, ..Copy::default() },
            ..Leg::default()
        };
        let mirror = Mirror { legs: [("a", "n1"), ("b", "n2")].map(leg).into(), ..Mirror::default() };
        let gates = mirror.parts().map(|id| (id.clone(), well())).collect();
        let parts = ["a", "b"].map(|id| (id.to_owned(), Health::Whole)).into();
        let table = Table { parts, is_raid: true, ..Table::default() };
        Self { mirror, gates, table, known: Known::default(), quorate: true }
    }

    fn fail(&mut self, id: &str) {
        let seen = self.gates.get_mut(id).unwrap();
        seen.gate.failed = true;
        seen.tried = true;
    }

    fn set(&mut self, id: &str, health: Health) {
        self.table.parts.insert(id.into(), health);
    }

    /// Carries out the steps until none is left, or until vg-tool has to run.
    fn steps(&mut self) -> Vec<String> {
        let mut told = Vec::new();
        loop {
            let Self { mirror, gates, table, known, quorate } = self;
            match decide(&LegFacts { mirror, gates, table, known, now: 9 }, *quorate) {
                Some(Step::Record(next, why) | Step::Confirm(next, why)) => {
                    *mirror = next;
                    told.push(why);
                }
                Some(Step::Fail(ids)) => {
                    ids.iter().for_each(|id| gates.get_mut(id).unwrap().gate.holds = false);
                    told.push(format!("let go {}", ids.join(" ")));
                }
                last => {
                    told.extend(last.map(|step| format!("{step:?}")));
                    return told;
                }
            }
        }
    }

    /// Removes a leg and its gates, as vg-tool does when it reloads the table.
    fn remove(&mut self, id: &str) {
        self.gates.retain(|part, _| !part.starts_with(id));
        self.table.parts.remove(id);
    }
}

fn well() -> Seen {
    Seen { gate: Gate { holds: true, ..Gate::default() }, ..Seen::default() }
}

#[test]
fn a_leg_is_recorded_before_it_is_failed_and_counts_again_when_it_is_resynced() {
    let mut case = Case::new();
    assert_eq!(case.steps(), [""; 0]);
    case.fail("b-meta");
    case.known.lost.insert("n2".into());
    assert_eq!(case.steps(), ["goes on without b: its disk failed", "let go b b-meta", "Reload"]);
    case.remove("b");
    assert_eq!(case.steps(), [""; 0], "its host is away");
    case.known.lost.clear();
    assert_eq!(case.steps(), ["Heal"]);
    case.gates.extend(["b", "b-meta"].map(|id| (id.to_owned(), well())));
    case.set("b", Health::Resyncing(42));
    assert_eq!(case.steps(), ["b is 40% resynced"]);
    case.set("b", Health::Whole);
    assert_eq!(case.steps(), ["b is in sync"]);
}

#[test]
fn requests_wait_without_a_majority_and_for_the_last_current_leg() {
    let mut case = Case::new();
    case.fail("b");
    case.quorate = false;
    assert_eq!(case.steps(), [""; 0]);
    case.quorate = true;
    case.fail("a");
    assert_eq!(case.steps(), [""; 0], "both disks have failed");
    let mut case = Case::new();
    case.mirror.legs[1].copy.state = State::Stale;
    case.table.is_changing = true;
    case.fail("a");
    assert_eq!(case.steps(), [""; 0], "b is old");
}

#[test]
fn a_leg_that_the_kernel_drops_by_itself_is_recorded() {
    let mut case = Case::new();
    case.set("a", Health::Dead);
    assert_eq!(case.steps(), ["goes on without a: its disk failed", "let go a a-meta", "Reload"]);
    let mut case = Case::new();
    case.set("a", Health::Resyncing(0));
    assert_eq!(case.steps(), ["goes on without a: the kernel resyncs it", "a is 0% resynced"]);
}

#[test]
fn the_volume_stands_still_until_a_dropped_leg_is_recorded() {
    for is_changing in [false, true] {
        let mut case = Case::new();
        case.set("a", Health::Dead);
        case.quorate = false;
        case.table.is_changing = is_changing;
        assert_eq!(case.steps(), [""; 0]);
        assert_eq!(case.table.waiting(&case.gates, &case.known), ["b"]);
        case.fail("b");
        case.quorate = true;
        assert_eq!(case.steps(), ["goes on without a: its disk failed", "let go a a-meta"]);
        assert_eq!(case.table.waiting(&case.gates, &case.known).len(), 0);
    }
}

#[test]
fn a_leg_that_was_just_resynced_takes_over_from_one_that_the_kernel_drops() {
    let mut case = Case::new();
    case.mirror.legs[1].copy.state = State::Stale;
    case.mirror.legs[1].rests = true;
    case.set("a", Health::Dead);
    case.set("b", Health::Resyncing(0));
    case.fail("b");
    assert_eq!(case.steps(), ["goes on without a: its disk failed", "let go a a-meta"]);
    assert!(case.mirror.legs[1].copy.is_in_sync() && !case.mirror.legs[1].rests);
}

#[test]
fn a_leg_that_has_gates_and_is_not_in_the_table_is_put_back() {
    let mut case = Case::new();
    case.mirror.legs[1].copy.state = State::Stale;
    case.table.parts.remove("b");
    assert_eq!(case.steps(), ["Heal"]);
}

#[test]
fn no_leg_becomes_current_while_the_table_changes_or_after_it_was_failed() {
    let mut case = Case::new();
    case.mirror.legs[1].copy.state = State::Stale;
    case.gates.get_mut("b").unwrap().gate.holds = false;
    assert_eq!(case.steps(), ["let go b-meta", "Reload"]);
    let mut case = Case::new();
    case.mirror.legs[1].copy.state = State::Stale;
    case.table.is_changing = true;
    assert_eq!(case.steps(), ["Reload"]);
}

#[test]
fn a_leg_rests_during_a_maintenance() {
    let mut case = Case::new();
    case.known.vacated.insert("n2".into());
    assert_eq!(case.steps(), ["goes on without b: its host is in maintenance", "let go b b-meta", "Reload"]);
    assert!(case.mirror.legs[1].rests, "or the reload would take it again");
    case.remove("b");
    assert_eq!(case.steps(), [""; 0]);
    case.known.vacated.clear();
    assert_eq!(case.steps(), ["recorded which hosts have its legs", "Heal"]);
}

#[test]
fn a_log_is_failed_without_a_record() {
    let mut case = Case::new();
    case.mirror.log = Some("log".into());
    case.gates.insert("log".into(), well());
    case.fail("log");
    assert_eq!(case.steps(), ["let go log", "Reload"]);
}

#[test]
fn a_leg_whose_disk_was_replaced_is_failed_although_the_kernel_calls_it_whole() {
    let mut case = Case::new();
    case.mirror = case.mirror.after_replacing(&["a".into()], 8).unwrap();
    assert_eq!(case.steps(), ["let go a a-meta", "Reload"]);
}

#[test]
fn a_slow_leg_rests_before_it_is_tried_again() {
    let mut case = Case::new();
    case.gates.get_mut("b").unwrap().slow = Some(120);
    assert_eq!(case.steps(), ["goes on without b: its disk is slow", "let go b b-meta", "Reload"]);
    case.remove("b");
    assert_eq!(case.steps(), [""; 0]);
    case.gates.get_mut("a").unwrap().slow = Some(120);
    assert_eq!(case.steps(), [""; 0], "the last leg stays");
    case.mirror.legs[1].copy.state = State::Slow { until: 9 };
    assert_eq!(case.steps(), ["tries b again", "Heal"]);
}

#[test]
fn a_slow_resync_is_put_off() {
    // The time is 9: one rest is over, and the other has begun by a clock that was ahead.
    for (state, rest) in [(State::Stale, 0..9), (State::Incomplete, 10..130)] {
        let mut case = Case::new();
        case.mirror.legs[1].copy.state = state;
        case.set("b", Health::Resyncing(5));
        case.steps();
        case.gates.get_mut("b").unwrap().slow = Some(120);
        assert_eq!(
            case.steps(),
            ["postpones the resync of b for 120 s: its disk is slow", "let go b b-meta", "Reload"]
        );
        case.remove("b");
        assert!(!case.steps().contains(&"Heal".into()));
        assert_eq!((case.mirror.legs[1].copy.state, case.mirror.legs[1].rests), (state, true));
        case.mirror.legs[1].rest = Some(rest);
        assert_eq!(case.steps(), ["tries b again", "Heal"]);
    }
}

#[test]
fn a_stopped_resync_begins_again_in_full_when_its_source_has_no_bad_sector() {
    let mut case = Case::new();
    case.mirror.legs[1].copy.state = State::Stale;
    case.set("b", Health::Resyncing(99));
    case.table.is_idle = true;
    assert_eq!(case.steps(), [""; 0], "the source is not searched yet");
    case.gates.get_mut("a").unwrap().is_searched = true;
    case.known.unreadable.insert("a".into(), Default::default());
    assert_eq!(case.steps(), [""; 0]);
    case.known.unreadable.clear();
    assert_eq!(case.steps(), ["the resync of b has stopped, and begins again", "let go b b-meta", "Reload"]);
    assert!(case.mirror.legs[1].rebuild);
}

#[test]
fn a_leg_with_a_gap_leaves_its_mirror_whatever_the_kernel_says_of_it() {
    for health in [Health::Whole, Health::Resyncing(50)] {
        let mut case = Case::new();
        case.table.has_gap = true;
        assert_eq!(case.steps(), [""; 0], "a leg in sync was no target");
        case.mirror.legs[1].copy.state = State::Stale;
        case.set("b", health);
        assert_eq!(case.steps(), ["the resync of b has met a bad sector of its source", "let go b b-meta", "Reload"]);
        assert!(case.mirror.legs[1].rebuild && !case.mirror.legs[1].copy.is_in_sync());
        case.remove("b");
        case.gates.get_mut("a").unwrap().is_searching = true;
        assert_eq!(case.steps(), [""; 0], "the sector is not recorded yet");
    }
}

#[test]
fn a_table_that_has_resynced_is_replaced_once_its_leg_is_recorded() {
    let mut case = Case::new();
    case.mirror.legs[1].copy.state = State::Stale;
    case.table.keeps_bits = true;
    assert_eq!(case.steps(), ["b is in sync", "Heal"]);
    case.gates.get_mut("b-meta").unwrap().gate.failed = true;
    assert_eq!(case.steps(), [""; 0], "vg-tool would wait at that gate");
}

#[test]
fn a_leg_that_the_kernel_drops_for_a_bad_sector_of_its_source_waits_until_that_is_gone() {
    let mut case = Case::new();
    case.mirror.legs[1].copy.state = State::Stale;
    case.known.unreadable.insert("a".into(), Default::default());
    case.remove("b");
    assert_eq!(case.steps(), ["Heal"], "it may have the sector's bytes");
    case.gates.extend(["b", "b-meta"].map(|id| (id.to_owned(), well())));
    case.set("b", Health::Dead);
    assert_eq!(case.steps(), ["the resync of b has met a bad sector of its source", "let go b b-meta", "Reload"]);
    case.remove("b");
    assert_eq!(case.steps(), [""; 0]);
    case.known.unreadable.clear();
    assert_eq!(case.steps(), ["Heal"]);
}
