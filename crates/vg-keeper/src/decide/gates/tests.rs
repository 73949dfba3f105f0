use nines_proto::records::copies::{Single, State};

use super::*;

/// A domain with the copies m0 and m1, both in sync.
struct World {
    gates: BTreeMap<String, Seen>,
    domain: Domain,
    quorate: bool,
    paused: BTreeMap<String, bool>,
    vacated: BTreeSet<String>,
    /// The domain's record may have changed since it was read.
    unsure: bool,
    now: u64,
}

impl World {
    fn new() -> Self {
        let copy = |id: &str| Copy {
            volume: format!("vg/{id}"),
            id: id.into(),
            array: "1".into(),
            state: State::InSync,
            ..Copy::default()
        };
        let record = Record { generation: 4, copies: vec![copy("m0"), copy("m1")], ..Record::default() };
        let seen = |number: u32| Seen {
            gate: Gate { size: 0, id: format!("m{number}"), path: (253, number), failed: false, holds: true },
            superblock: Some(superblock(number)),
            ..Seen::default()
        };
        Self {
            gates: (0..2).map(|number| (format!("m{number}"), seen(number))).collect(),
            domain: Domain { entry: Entry { domain: "web".into(), revision: 1, record }, generation: 4 },
            quorate: true,
            paused: BTreeMap::new(),
            vacated: BTreeSet::new(),
            unsure: false,
            now: 9,
        }
    }

    fn gate(&mut self, id: &str) -> &mut Seen {
        self.gates.get_mut(id).unwrap()
    }

    fn steps(&self) -> Vec<Step> {
        let all = [self.domain.clone()];
        let (domains, unsure) = if self.unsure { (&[][..], &all[..]) } else { (&all[..], &[][..]) };
        let Self { gates, quorate, paused, vacated, .. } = self;
        decide(&CopyFacts { gates, domains, unsure, quorate: *quorate, paused, vacated, now: self.now })
    }

    /// The disk has failed, and an attempt to get it back has failed as well.
    fn fail(&mut self, id: &str) {
        let seen = self.gate(id);
        seen.gate.failed = true;
        seen.tried = true;
    }

    /// Writes the new record, which must be the only step, and returns the in-sync copies in it.
    fn record(&mut self) -> Vec<String> {
        let [Step::Record { record, .. }] = &self.steps()[..] else { panic!("no record alone: {:?}", self.steps()) };
        self.domain.entry.record = record.clone();
        record.copies.iter().filter(|copy| copy.is_in_sync()).map(|copy| copy.id.clone()).collect()
    }
}

fn revive(ids: &[&str]) -> Step {
    Step::Revive { ids: ids.iter().map(|id| (*id).to_owned()).collect() }
}

fn superblock(number: u32) -> Superblock {
    Superblock { array: 1, roles: vec![0, 1], size: 1000, ..Superblock::sample(number, 7) }
}

#[test]
fn a_copy_on_a_dead_disk_is_failed_only_after_the_record_says_so() {
    let mut world = World::new();
    assert_eq!(world.steps(), []);
    world.gate("m1").gate.failed = true;
    assert_eq!(world.steps(), [revive(&["m1"])], "it may be back already");
    world.fail("m1");
    assert_eq!(world.record(), ["m0"]);
    assert_eq!(world.steps(), [Step::Fail { id: "m1".into() }]);
    world.gate("m1").gate.holds = false;
    assert_eq!(world.steps(), [Step::Heal { domain: "web".into() }]);
}

#[test]
fn without_a_majority_nothing_is_failed() {
    let mut world = World::new();
    world.quorate = false;
    world.fail("m1");
    assert_eq!(world.steps(), [revive(&["m1"])]);
}

#[test]
fn the_last_copy_is_never_failed() {
    let mut world = World::new();
    world.fail("m0");
    world.fail("m1");
    assert_eq!(world.steps(), [revive(&["m0", "m1"])]);
    // m0 is back.
    world.gate("m0").gate.failed = false;
    assert_eq!(world.record(), ["m0"]);
}

#[test]
fn a_gate_of_nobody_waits_for_its_disk() {
    let mut world = World::new();
    world.domain.entry.record.copies.clear();
    world.fail("m1");
    assert_eq!(world.steps(), [revive(&["m1"])]);
}

#[test]
fn what_the_guest_has_dropped_is_recorded_and_counts_again_when_it_is_whole() {
    let mut world = World::new();
    let alone = Superblock { roles: vec![0, 0xfffe], events: 9, ..superblock(0) };
    world.gate("m0").superblock = Some(alone);
    assert_eq!(world.record(), ["m0"]);
    world.record();
    assert_eq!(world.steps(), [], "its disk is attached, so the guest can take it back");
    // The guest resyncs m1 again.
    world.gate("m0").superblock = Some(Superblock { events: 12, ..superblock(0) });
    world.gate("m1").superblock = Some(Superblock { events: 12, is_resyncing: true, ..superblock(1) });
    assert_eq!(world.record(), ["m0"], "it is not whole");
    world.gate("m0").superblock = Some(Superblock { events: 14, ..superblock(0) });
    world.gate("m1").superblock = Some(Superblock { events: 14, ..superblock(1) });
    assert_eq!(world.record(), ["m0"]);
    assert_eq!(world.steps(), [], "one look is not enough");
    world.now += 2;
    assert_eq!(world.record(), ["m0", "m1"]);
}

#[test]
fn a_domain_that_has_arrived_gets_its_own_generation() {
    let mut world = World::new();
    world.domain.generation = 6;
    assert_eq!(world.record(), ["m0", "m1"]);
    assert_eq!((world.domain.entry.record.generation, world.steps()), (6, vec![]));
}

#[test]
fn a_copy_that_the_guest_has_dropped_and_begun_to_resync_again_does_not_count() {
    let mut world = World::new();
    world.gate("m1").superblock = Some(Superblock { is_resyncing: true, ..superblock(1) });
    assert_eq!(world.record(), ["m0"]);
}

#[test]
fn a_copy_that_was_failed_although_it_counts_is_recorded_late() {
    let mut world = World::new();
    world.gate("m1").gate.failed = true;
    world.gate("m1").gate.holds = false;
    assert_eq!(world.record(), ["m0"]);
}

#[test]
fn a_new_mirror_is_whole_when_md_calls_it_clean() {
    let mut world = World::new();
    let copy = &mut world.domain.entry.record.copies[1];
    copy.state = State::Settling { was_in_sync: false };
    assert_eq!(world.steps(), []);
    for (id, number) in [("m0", 0), ("m1", 1)] {
        world.gate(id).superblock = Some(Superblock { is_clean: true, ..superblock(number) });
    }
    assert_eq!(world.record(), ["m0", "m1"]);
}

#[test]
fn a_guest_that_boots_without_a_silent_copy_stands_still_until_that_is_recorded() {
    let mut world = World::new();
    world.gate("m1").gate.failed = true;
    world.quorate = false;
    assert_eq!(world.steps(), [revive(&["m1"])]);
    // The guest's boot scripts do not wait for m1 any longer, and start the array without it.
    world.gate("m0").superblock.as_mut().unwrap().roles = vec![0, 0xffff];
    let web = || "web".to_owned();
    let pause =
        || Step::Pause { domain: web(), why: "the guest has dropped a copy, which cannot be recorded without quorum" };
    assert_eq!(world.steps(), [pause(), revive(&["m1"])]);
    world.unsure = true;
    assert_eq!(world.steps(), [pause(), revive(&["m1"])], "a change of the record was not answered");
    world.unsure = false;
    world.paused.insert(web(), false);
    assert_eq!(world.steps(), [pause(), revive(&["m1"])], "xl has not answered");
    world.paused.insert(web(), true);
    assert_eq!(world.steps(), [revive(&["m1"])]);
    let superblock = world.gate("m0").superblock.take();
    assert_eq!(world.steps(), [revive(&["m1"])], "what cannot be read is no reason to go on");
    world.gate("m1").gate.failed = false;
    assert_eq!(world.steps(), [], "the copy that was dropped knows nothing of it");
    world.gate("m1").gate.failed = true;
    world.gate("m0").superblock = superblock;
    // Quorum is back. The guest has dropped this copy already, so its loss is recorded with no attempt to revive it.
    world.quorate = true;
    let steps = world.steps();
    let Some(Step::Record { record, why, .. }) = steps.last() else { panic!("{steps:?}") };
    assert!(!record.copy("m1").unwrap().is_in_sync());
    assert_eq!(why, "goes on without vg/m1: the guest has dropped it");
    world.domain.entry.record = record.clone();
    assert_eq!(world.steps(), [Step::Resume { domain: web() }, Step::Fail { id: "m1".into() }]);
}

#[test]
fn a_copy_that_the_guest_has_dropped_and_wiped_is_recorded_as_old() {
    let mut world = World::new();
    world.gate("m0").superblock.as_mut().unwrap().roles = vec![0, 0xffff];
    world.gate("m1").superblock = None;
    assert_eq!(world.record(), ["m0"]);
}

#[test]
fn the_copies_of_a_host_in_maintenance_are_failed_before_it_is_switched_off() {
    let mut world = World::new();
    for (id, home) in [("m0", "n1"), ("m1", "n2")] {
        world.gate(id).home = Some(home.into());
    }
    assert_eq!(world.record(), ["m0", "m1"], "first their places are noted");
    assert_eq!(world.steps(), []);
    world.vacated.insert("n2".into());
    assert_eq!(world.record(), ["m0"]);
    assert_eq!(world.steps(), [Step::Fail { id: "m1".into() }]);
    let gate = &mut world.gate("m1").gate;
    gate.failed = true;
    gate.holds = false;
    assert_eq!(world.steps(), [], "it is not brought back yet");
    // The last in-sync copy is not failed.
    world.vacated.insert("n1".into());
    assert_eq!(world.steps(), []);
    world.vacated.clear();
    assert_eq!(world.steps(), [Step::Heal { domain: "web".into() }]);
}

#[test]
fn a_guest_does_not_go_on_with_an_old_copy_alone() {
    let mut world = World::new();
    // A write to m0 has failed, and md still uses m0.
    world.gate("m0").superblock.as_mut().unwrap().has_bad_blocks = true;
    assert_eq!(world.record(), ["m1"]);
    world.record();
    assert_eq!(world.steps(), []);
    // The guest boots while m1 is silent.
    world.gate("m1").gate.failed = true;
    world.gate("m0").superblock.as_mut().unwrap().roles = vec![0, 0xffff];
    let steps = world.steps();
    assert!(matches!(&steps[0], Step::Pause { why, .. } if why.contains("a stale copy")), "{steps:?}");
    world.paused.insert("web".into(), true);
    assert_eq!(world.steps(), [revive(&["m1"])]);
}

#[test]
fn an_old_copy_is_failed_before_a_guest_can_boot_from_it_alone() {
    let mut world = World::with_old_copy();
    world.quorate = false;
    world.gate("m0").gate.failed = true;
    assert_eq!(world.steps(), [Step::Fail { id: "m1".into() }, revive(&["m0"])]);
    world.fill(100);
    assert_eq!(world.steps(), [revive(&["m0"])], "md does not run on a copy that it is filling");
}

#[test]
fn a_volume_without_a_mirror_gets_its_host_noted_and_is_failed_only_after_its_timeout() {
    let mut world = World::new();
    let record = &mut world.domain.entry.record;
    record.singles = record.copies.drain(..).map(|copy| Single { id: copy.id, ..Default::default() }).collect();
    world.gate("m1").home = Some("n2".into());
    world.record();
    assert_eq!(world.domain.entry.record.singles[1].home, "n2");
    world.vacated.insert("n2".into());
    world.fail("m1");
    world.gate("m1").failing = 86_400;
    assert_eq!(world.steps(), [revive(&["m1"])]);
    world.domain.entry.record.singles[1].timeout = Some(86_401);
    assert_eq!(world.steps(), [revive(&["m1"])]);
    world.gate("m1").failing += 1;
    assert_eq!(world.steps(), [Step::Fail { id: "m1".into() }]);
}

impl World {
    /// m1 was failed, and is attached again. The guest has not taken it back yet.
    fn with_old_copy() -> Self {
        let mut world = Self::new();
        world.fail("m1");
        world.record();
        world.gate("m1").gate.failed = false;
        world.gate("m0").superblock.as_mut().unwrap().roles[1] = 0xfffe;
        world.record();
        world
    }

    fn fill(&mut self, sectors: u64) {
        self.gate("m0").superblock = Some(superblock(0));
        self.gate("m1").superblock = Some(Superblock { is_resyncing: true, recovered: Some(sectors), ..superblock(1) });
    }

    fn old(&self) -> &Copy {
        &self.domain.entry.record.copies[1]
    }
}

#[test]
fn the_record_notes_in_steps_how_far_a_copy_is_resynced() {
    let mut world = World::with_old_copy();
    world.fill(0);
    world.record();
    world.fill(49);
    world.now += 60;
    assert_eq!(world.steps(), []);
    world.now += 60;
    assert_ne!(world.steps(), [], "a slow resync is noted in smaller steps");
    world.fill(400);
    world.record();
    assert_eq!(
        (world.old().progress().unwrap().as_str(), world.old().taken_back),
        ("40% filled, 3m00s left", Some(true))
    );
    world.gates.remove("m1");
    world.record();
    assert_eq!(world.old().progress(), None);
}

#[test]
fn the_record_notes_a_guest_that_does_not_take_its_copy_back() {
    let mut world = World::with_old_copy();
    world.now += 60;
    world.record();
    // A person adds the disk in the guest.
    world.fill(0);
    world.record();
    assert_eq!(world.old().taken_back, Some(false));
}

#[test]
fn a_third_copy_waits_for_two_that_are_being_resynced_but_not_for_ever() {
    let is_healed = |worlds: &[World], now| !healed(&worlds.iter().collect::<Vec<_>>(), now).is_empty();
    let mut worlds = [(); 3].map(|()| World::with_old_copy());
    worlds[0].gates.remove("m1");
    worlds[0].record();
    assert!(is_healed(&worlds[..2], 10) && !is_healed(&worlds, 10));
    assert!(is_healed(&worlds, 70), "the two guests do not take their copies back");
    for world in &mut worlds[1..] {
        world.fill(100);
        world.record();
    }
    assert!(!is_healed(&worlds, 70) && is_healed(&worlds, 4000));
}

#[test]
fn a_guest_that_has_booted_from_an_old_copy_stays_paused() {
    let mut world = World::with_old_copy();
    // The guest has added the newest copy to its array as a new disk.
    world.gate("m0").superblock = Some(Superblock { is_resyncing: true, ..superblock(0) });
    assert!(matches!(world.steps()[..], [Step::Pause { .. }]));
    world.paused.insert("web".into(), true);
    world.gate("m1").superblock = None;
    assert_eq!(world.steps(), [], "what cannot be read is no reason to go on");
}

#[test]
fn a_guest_goes_on_when_the_copy_that_it_has_dropped_is_recorded_although_its_disk_is_gone() {
    let mut world = World::new();
    world.gate("m0").superblock.as_mut().unwrap().roles[1] = 0xfffe;
    world.gate("m1").superblock = None;
    world.record();
    world.record();
    world.paused.insert("web".into(), true);
    assert_eq!(world.steps(), [Step::Resume { domain: "web".into() }]);
}

#[test]
fn a_wiped_copy_does_not_keep_a_guest_paused() {
    let mut world = World::with_old_copy();
    world.paused.insert("web".into(), true);
    world.gate("m1").superblock = None;
    world.gate("m1").is_blank = true;
    assert_eq!(world.steps(), [Step::Resume { domain: "web".into() }]);
}

#[test]
fn a_guest_stands_still_while_missed_writes_cannot_be_recorded() {
    let mut world = World::new();
    world.quorate = false;
    world.gate("m1").superblock.as_mut().unwrap().has_bad_blocks = true;
    assert!(matches!(world.steps()[..], [Step::Pause { .. }]));
    let mut world = World::new();
    for (id, other) in [("m0", 1), ("m1", 0)] {
        world.gate(id).superblock.as_mut().unwrap().roles[other] = 0xfffe;
    }
    assert!(matches!(world.steps()[..], [Step::Pause { .. }]), "no copy has all data");
}

#[test]
fn a_resync_after_a_crash_ends_when_the_data_is_equal_unless_the_copy_is_failed() {
    for (holds, current) in [(true, 2), (false, 1)] {
        let mut world = World::new();
        let copy = &mut world.domain.entry.record.copies[1];
        copy.state = State::Settling { was_in_sync: false };
        world.now = 86_400;
        assert_eq!(world.steps(), []);
        world.gate("m1").was_equal = true;
        world.gate("m1").gate.holds = holds;
        assert_eq!((world.record().len(), world.old().progress()), (current, None));
    }
}

/// The domains in `worlds` that get a stale copy attached now, named by their indexes.
fn healed(worlds: &[&World], now: u64) -> Vec<String> {
    let mut gates = BTreeMap::new();
    let mut domains = Vec::new();
    for (index, world) in worlds.iter().enumerate() {
        gates.extend(world.gates.iter().map(|(id, seen)| (format!("{id}{index}"), seen.clone())));
        domains.push(world.domain.clone());
        domains[index].entry.domain = index.to_string();
        domains[index].entry.record.copies.iter_mut().for_each(|copy| copy.id += &index.to_string());
    }
    let World { paused, vacated, .. } = worlds[0];
    let steps =
        decide(&CopyFacts { gates: &gates, domains: &domains, unsure: &[], quorate: true, paused, vacated, now });
    steps.into_iter().filter_map(|step| if let Step::Heal { domain } = step { Some(domain) } else { None }).collect()
}

impl World {
    /// m1 is stale, and waits to be attached.
    fn waiting() -> Self {
        let mut world = Self::with_old_copy();
        world.gates.remove("m1");
        world.record();
        world
    }

    /// Gives the guest a second mirror, in the same state as the mirror of `other`.
    fn add_mirror(&mut self, other: &Self) {
        self.gates.extend(other.gates.iter().map(|(id, seen)| (format!("{id}b"), seen.clone())));
        let renamed = |copy: &Copy| Copy { id: format!("{}b", copy.id), array: "2".into(), ..copy.clone() };
        self.domain.entry.record.copies.extend(other.domain.entry.record.copies.iter().map(renamed));
    }
}

#[test]
fn a_guest_with_two_old_copies_takes_one_turn() {
    let mut greedy = World::with_old_copy();
    greedy.add_mirror(&World::with_old_copy());
    assert_eq!(healed(&[&World::waiting(), &greedy], 10), ["0"]);
    let mut greedy = World::with_old_copy();
    greedy.add_mirror(&World::waiting());
    assert_eq!(healed(&[&greedy, &World::waiting()], 10), ["1"]);
}

#[test]
fn a_guest_does_not_keep_its_turn_by_going_back_or_by_dropping_a_copy() {
    let waiting = World::waiting();
    let mut greedy = World::with_old_copy();
    for (now, sectors) in [(10, 500), (1800, 100), (3500, 500)] {
        greedy.now = now;
        greedy.fill(sectors);
        greedy.record();
    }
    assert!(healed(&[&waiting, &greedy, &greedy], 3500).is_empty());
    assert_eq!(healed(&[&waiting, &greedy, &greedy], 3700), ["0"]);
    let mut dropping = World::new();
    dropping.fill(100);
    dropping.record();
    dropping.record();
    assert_eq!(healed(&[&waiting, &dropping, &dropping], 10), ["0"]);
}

#[test]
fn the_domain_that_has_waited_longest_is_healed_first() {
    let mut keeper = crate::decide::rounds::Rounds::default();
    let world = World::waiting();
    let mut second = world.domain.clone();
    second.entry.domain = "www".into();
    keeper.view.quorate = true;
    keeper.view.known.domains = vec![world.domain.clone(), second];
    assert!(keeper.heals(std::time::Duration::ZERO, "web") && keeper.healed(Some("the guest keeps the disk")));
    let steps = keeper.steps(std::time::Duration::from_secs(120), 9, &world.gates, &world.paused);
    assert_eq!(steps, ["www", "web"].map(|domain| Step::Heal { domain: domain.into() }));
}

#[test]
fn a_copy_that_loses_its_superblock_is_old_until_it_was_overwritten() {
    let mut world = World::new();
    world.gate("m1").superblock = None;
    world.gate("m1").is_blank = true;
    assert_eq!(world.record(), ["m0"]);
    // md has written its superblock there again.
    world.gate("m1").superblock = Some(superblock(1));
    world.gate("m1").is_blank = false;
    assert_eq!(world.steps()[0], Step::Fail { id: "m1".into() });
    world.gates.remove("m1");
    world.gate("m0").superblock = None;
    world.gate("m0").is_blank = true;
    assert_eq!(world.record(), ["m0"]);
    assert!(world.domain.entry.record.copies[0].state == State::Blank && world.old().overwrite);
}

#[test]
fn a_copy_with_write_behind_is_old_until_that_is_switched_off() {
    let mut world = World::new();
    world.gate("m1").superblock = Some(Superblock { has_write_behind: true, ..superblock(1) });
    assert_eq!(world.record(), ["m0"]);
    world.record();
    world.now += 10;
    assert_eq!(world.steps(), []);
    world.gate("m1").superblock = Some(superblock(1));
    world.record();
    world.now += 2;
    assert_eq!(world.record(), ["m0", "m1"]);
}

#[test]
fn a_gate_below_a_pool_holds_as_long_as_a_gate_above_it_does() {
    let mut world = World::new();
    let gate = Gate { size: 0, id: "p-tmeta".into(), path: (253, 9), failed: true, holds: true };
    world.gates.insert(gate.id.clone(), Seen { gate, tried: true, ..Seen::default() });
    assert_eq!(world.steps(), [revive(&["p-tmeta"])]);
    world.gate("p-tmeta").is_needless = true;
    assert_eq!(world.steps(), [Step::Fail { id: "p-tmeta".into() }]);
}
