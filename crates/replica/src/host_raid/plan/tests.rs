use super::*;
use nines_proto::records::copies::{Copy, State};
use nines_proto::records::mirrors::Leg;

fn mirror(current: &[bool]) -> Mirror {
    let leg =
        |current: &bool| Leg { copy: Copy { state: State::in_sync_if(*current), ..Copy::default() }, ..Leg::default() };
    Mirror { legs: current.iter().map(leg).collect(), ..Mirror::default() }
}

fn current(mirror: &Mirror) -> Vec<bool> {
    mirror.legs.iter().map(|leg| leg.copy.is_in_sync()).collect()
}

const SECTORS: u64 = 1 << 16;

#[expect(clippy::unnecessary_wraps, reason = "a leg may be blank")]
fn meta(events: u64, failed: u64) -> Option<Meta> {
    Some(Meta { events, failed, sectors: SECTORS, events_cleared: events, ..Meta::default() })
}

fn dirty(events: u64, failed: u64) -> Option<Meta> {
    meta(events, failed).map(|meta| Meta { is_dirty: true, has_writes: true, ..meta })
}

fn start(was: &[bool], legs: &[usize], metas: &[Option<Meta>]) -> Plan {
    plan(&mirror(was), &Found { legs, metas, is_running: false, sectors: SECTORS, now: 9 })
}

/// The source, and its events, failed legs and `events_cleared`.
fn source(plan: &Plan) -> Option<(usize, [u64; 3])> {
    plan.source.map(|(index, meta)| (index, [meta.events, meta.failed, meta.events_cleared]))
}

fn rebuilds(mirror: &Mirror) -> Vec<bool> {
    mirror.legs.iter().map(|leg| leg.rebuild).collect()
}

#[test]
fn equal_legs_stay_current_and_untouched() {
    let plan = start(&[true, true], &[0, 1], &[meta(7, 0), meta(7, 0)]);
    assert_eq!((source(&plan), current(&plan.running)), (None, vec![true, true]));
    assert_eq!(plan.loading, plan.running, "one record is enough");
}

#[test]
fn after_a_crash_one_leg_counts_and_the_bitmap_is_copied_from_it() {
    for was in [[true, true], [false, false]] {
        let plan = start(&was, &[0, 1], &[dirty(7, 0), dirty(7, 0)]);
        assert_eq!((source(&plan), current(&plan.running)), (Some((0, [8, 2, 0])), vec![true, false]));
        assert_eq!((plan.legs, plan.rebuilt), (vec![0, 1], vec![]));
    }
}

#[test]
fn a_start_with_one_leg_keeps_the_bitmap() {
    let plan = start(&[false, true], &[1], &[None, dirty(7, 0)]);
    assert_eq!(source(&plan), Some((1, [8, 1, 0])));
    assert_eq!((rebuilds(&plan.loading), rebuilds(&plan.running)), (vec![true, false], vec![false, false]));
}

#[test]
fn a_leg_that_the_kernel_has_dropped_is_not_the_source() {
    let plan = start(&[true, true], &[0, 1], &[dirty(8, 0), dirty(8, 1)]);
    assert_eq!((source(&plan), current(&plan.running)), (Some((1, [9, 1, 0])), vec![false, true]));
    let plan = start(&[true, true], &[0, 1], &[None, meta(8, 0)]);
    assert_eq!((current(&plan.running), plan.rebuilt), (vec![false, true], vec![0]), "a blank leg");
}

#[test]
fn only_the_record_makes_a_half_resynced_leg_the_source() {
    let resyncing = meta(7, 0).map(|meta| Meta { is_resyncing: true, ..meta });
    assert_eq!(start(&[false, false], &[1], &[None, resyncing]).source, None);
    assert!(!start(&[false, true], &[1], &[None, resyncing]).source.unwrap().1.is_resyncing);
}

#[test]
fn a_running_volume_has_not_crashed() {
    let found = Found { legs: &[0, 1], metas: &[dirty(9, 2), meta(7, 0)], is_running: true, sectors: SECTORS, now: 9 };
    let plan = plan(&mirror(&[true, false]), &found);
    assert_eq!((source(&plan), rebuilds(&plan.loading), plan.rebuilt), (None, vec![false, true], vec![]));
}

#[test]
fn a_rebuild_waits_until_the_volume_has_grown_and_takes_all_old_legs() {
    let metas = [meta(9, 6), None, meta(7, 0)];
    assert_eq!(start(&[true, false, false], &[0, 1, 2], &metas).rebuilt, [1, 2]);
    let found = Found { legs: &[0, 1, 2], metas: &metas, is_running: false, sectors: 2 * SECTORS, now: 9 };
    let plan = plan(&mirror(&[true, false, false]), &found);
    assert_eq!((rebuilds(&plan.running), plan.legs, plan.rebuilt), (vec![false, true, false], vec![0, 2], vec![]));
}

#[test]
fn the_bitmap_is_enough_only_if_the_kernel_knows_which_leg_is_behind() {
    assert!(!needs_rebuild(meta(7, 0), meta(9, 1)), "the usual return");
    assert!(needs_rebuild(meta(7, 0), meta(7, 0)), "the host died before it marked the leg");
    assert!(needs_rebuild(meta(7, 0), meta(7, 1)), "the kernel could believe either");
    assert!(needs_rebuild(meta(9, 0), meta(7, 1)));
    assert!(needs_rebuild(meta(7, 2), meta(9, 1)), "both have run alone");
    assert!(needs_rebuild(None, meta(9, 1)), "a new disk");
    assert!(!needs_rebuild(None, None));
}

#[test]
fn a_volume_that_was_never_active_starts_with_its_new_leg() {
    let mut mirror = start(&[false, true], &[0, 1], &[None, None]).running;
    mirror.legs[0].rebuild = true;
    let plan = plan(&mirror, &Found { legs: &[1, 0], metas: &[None, None], is_running: false, sectors: 8, now: 9 });
    assert_eq!((plan.legs, plan.rebuilt), (vec![1, 0], vec![0]));
}

#[test]
fn a_resync_goes_on_only_if_its_leg_was_in_the_table_to_the_end() {
    let filling = |events| meta(events, 0).map(|meta| Meta { is_resyncing: true, ..meta });
    let resumed = |legs: &[usize], other| {
        let found = Found { legs, metas: &[meta(7, 0), other], is_running: false, sectors: SECTORS, now: 9 };
        resume(&mirror(&[true, false]), &found)
    };
    let plan = resumed(&[0, 1], filling(7)).unwrap();
    assert_eq!((plan.rebuilt, rebuilds(&plan.running)), (vec![], vec![false, true]), "a crash costs the progress");
    assert!([filling(6), meta(7, 0), None].into_iter().all(|other| resumed(&[0, 1], other).is_none()));
    assert_eq!(resumed(&[0], filling(7)), None);
}

#[test]
fn legs_are_equal_only_if_neither_bitmap_is_dirty() {
    let plan = start(&[true, true], &[0, 1], &[meta(7, 0), dirty(7, 0)]);
    assert_eq!((current(&plan.running), plan.merged, plan.rebuilt), (vec![true, false], vec![0, 1], vec![]));
}

#[test]
fn a_lost_cache_costs_a_full_resync_only_in_doubt() {
    let returns = |split, own: Meta| {
        let mut mirror = mirror(&[true, false]);
        mirror.legs[1].copy.lost_cache = true;
        mirror.legs[1].split = split;
        let metas = &[dirty(9, 2), Some(own)];
        let plan = plan(&mirror, &Found { legs: &[0, 1], metas, is_running: true, sectors: SECTORS, now: 9 });
        (plan.merged, plan.rebuilt)
    };
    let own = dirty(7, 0).unwrap();
    assert_eq!(returns(false, own), (vec![0, 1], vec![]));
    assert_eq!(returns(true, own), (vec![], vec![1]));
    for odd in [Meta { is_resyncing: true, ..own }, Meta { region: 4096, ..own }, Meta { sectors: 8, ..own }] {
        assert_eq!(returns(false, odd), (vec![], vec![1]), "{odd:?}");
    }
}

#[test]
fn after_a_crash_no_bitmap_vouches_for_a_leg_on_two_disks() {
    for split in 0..2 {
        let rebuilt = |lost_cache, both| {
            let mut mirror = mirror(&[true, true]);
            mirror.legs[split].copy.lost_cache = lost_cache;
            mirror.legs[split].split = true;
            let found = Found { legs: &[0, 1], metas: &[both; 2], is_running: false, sectors: SECTORS, now: 9 };
            let plan = plan(&mirror, &found);
            assert!(!plan.running.legs[0].rebuild && !plan.running.legs[0].copy.lost_cache);
            plan.rebuilt == [1]
        };
        assert!(rebuilt(false, dirty(7, 0)) && rebuilt(true, meta(7, 0)) && !rebuilt(false, meta(7, 0)));
        assert!(!rebuilt(false, meta(7, 0).map(|meta| Meta { is_dirty: true, ..meta })), "a move after a growth");
    }
}
