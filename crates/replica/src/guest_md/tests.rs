use nines_testkit::md_disk;

use nines_proto::records::copies;

use super::*;

fn volume(name: &str, state: State) -> Volume {
    Volume { name: format!("vg/{name}"), id: name.into(), disk: format!("phy:/dev/vg/{name},{name},w"), state }
}

fn missing() -> State {
    State::Missing("its disk is silent".into())
}

/// The copies m0 and m1, as they are after their domain has shut down.
fn whole() -> [Volume; 2] {
    let member = |number| Superblock { is_clean: true, ..Superblock::sample(number, 7) };
    [0, 1].map(|number| volume(&format!("m{number}"), State::Member(member(number))))
}

fn record(volumes: &[Volume]) -> Record {
    Record { generation: 1, copies: choose(None, volumes, None, 1).unwrap().copies, ..Record::default() }
}

/// The in-sync copies of a start, or why the start is refused.
fn chosen(start: Result<Start, Refusal>) -> Result<Vec<String>, String> {
    let start = start.map_err(|refusal| refusal.to_string())?;
    let current = |copy: &&Copy| copy.is_in_sync();
    for copy in start.copies.iter().filter(|copy| copy.state.is_stale()) {
        assert!(start.without.iter().any(|(id, _)| *id == copy.id), "an old copy is never attached");
    }
    Ok(start.copies.iter().filter(current).map(|copy| copy.id.clone()).collect())
}

#[test]
fn a_first_start_wants_all_copies_and_later_ones_a_current_one() {
    let [m0, m1] = whole();
    assert_eq!(chosen(choose(None, &[m0.clone(), m1.clone()], None, 1)).unwrap(), ["m0", "m1"]);
    let lost = volume("m1", missing());
    let refused = chosen(choose(None, &[m0.clone(), lost.clone()], None, 1)).unwrap_err();
    assert_eq!(refused, "vg/m1: its disk is silent");
    let record = record(&[m0.clone(), m1]);
    let start = choose(Some(&record), &[m0, lost], None, 5).unwrap();
    assert_eq!(start.without, [("m1".to_owned(), "its disk is silent".to_owned())]);
    assert_eq!((start.copies[1].is_in_sync(), start.copies[1].since), (false, 5));
}

#[test]
fn an_old_copy_is_not_started_unless_a_person_says_so() {
    let [m0, m1] = whole();
    let record = record(&[m0.clone(), m1.clone()]).without("m1", copies::State::Stale, 9, "silent").unwrap();
    // Both copies are present. The stale copy is left out, whatever its superblock says.
    assert_eq!(chosen(choose(Some(&record), &[m0, m1.clone()], None, 10)).unwrap(), ["m0"]);
    let alone = [volume("m0", missing()), m1];
    let refused = chosen(choose(Some(&record), &alone, None, 10)).unwrap_err();
    assert_eq!(refused, "the newest copy of its data is on vg/m0, which cannot be used here now: its disk is silent");
    let start = choose(Some(&record), &alone, Some("node1 burnt"), 10).unwrap();
    assert_eq!(start.copies[1].why.to_string(), "started from an old copy: node1 burnt");
    assert_eq!(chosen(Ok(start)).unwrap(), ["m1"]);
}

#[test]
fn what_the_copies_say_of_each_other_counts_as_well() {
    let alone = |number: u32, other: usize| {
        State::Member(Superblock { is_clean: true, ..Superblock::sample(number, 7) }.without(other))
    };
    let [m0, m1] = whole();
    let record = record(&[m0.clone(), m1.clone()]);
    let lost = [volume("m0", alone(0, 1)), m1];
    for record in [None, Some(&record)] {
        assert_eq!(chosen(choose(record, &lost, None, 1)).unwrap(), ["m0"]);
        let parted = [volume("m0", alone(0, 1)), volume("m1", alone(1, 0))];
        let refused = chosen(choose(record, &parted, None, 1)).unwrap_err();
        assert!(refused.starts_with("vg/m0 and vg/m1 have both run alone"), "{refused}");
        assert_eq!(chosen(choose(record, &parted, Some("m1 is newer"), 1)).unwrap().len(), 1);
    }
    // Somebody has removed the volume with the newest data from the domain's file.
    let refused =
        chosen(choose(Some(&record.without("m1", copies::State::Stale, 9, "").unwrap()), &[lost[1].clone()], None, 1))
            .unwrap_err();
    assert!(refused.contains("is on vg/m0, which cannot be used here now: it is not among"), "{refused}");
}

#[test]
fn a_copy_that_is_not_resynced_yet_is_not_started_alone() {
    let [m0, _] = whole();
    let resyncing = volume("m1", State::Member(Superblock { is_resyncing: true, ..Superblock::sample(1, 7) }));
    assert_eq!(chosen(choose(None, &[m0.clone(), resyncing.clone()], None, 1)).unwrap(), ["m0"]);
    // The record lists m1 as in sync, although the guest is still resyncing it.
    let record = record(&whole());
    let alone = [volume("m0", missing()), resyncing.clone()];
    assert_eq!(
        chosen(choose(Some(&record), &alone, None, 1)).unwrap_err(),
        "the first resync of vg/m1 has not finished yet"
    );
    assert_eq!(chosen(choose(Some(&record), &alone, Some("no other"), 1)).unwrap(), ["m1"]);
    let record = Record { copies: choose(Some(&record), &alone, Some("no other"), 1).unwrap().copies, ..record };
    assert_eq!(chosen(choose(Some(&record), &[m0, resyncing], Some("m0 is back"), 2)).unwrap(), ["m0"]);
}

#[test]
fn of_a_mirror_that_nobody_has_seen_whole_only_the_first_member_counts() {
    let [m0, m1] = [1, 0].map(|number| volume(&format!("m{number}"), State::Member(Superblock::sample(number, 7))));
    let start = choose(None, &[m0, m1], None, 1).unwrap();
    assert!(start.without.is_empty(), "the guest gets both, and md copies one over the other");
    let told: Vec<_> =
        start.copies.iter().map(|copy| (copy.id.as_str(), copy.is_in_sync(), copy.state.is_settling())).collect();
    assert_eq!(told, [("m1", false, true), ("m0", true, false)]);
}

#[test]
fn volumes_that_are_no_copies_are_left_alone() {
    let [m0, m1] = whole();
    let swap = volume("swap", State::Single);
    assert_eq!(choose(None, std::slice::from_ref(&swap), None, 1).unwrap(), Start::default());
    // One member of an array whose other members are elsewhere.
    let degraded = Start { absent: [("vg/m0".into(), 1)].into(), ..Start::default() };
    assert_eq!(choose(None, &[m0.clone(), swap], None, 1).unwrap(), degraded);
    // The record is that of a deleted domain, whose volumes had the same names.
    let record = record(&[m0, m1]);
    let new = ["m0", "m1"].map(|name| Volume { id: format!("new {name}"), ..volume(name, State::Single) });
    assert_eq!(choose(Some(&record), &new, None, 1).unwrap(), Start::default());
    let gone = [volume("m0", State::Single), volume("other", missing())];
    assert!(choose(Some(&record), &gone, None, 1).is_err());
    assert!(choose(None, &[volume("m0", missing())], Some("because"), 1).is_err(), "nothing is left");
}

#[test]
fn a_volume_with_several_arrays_is_current_only_if_all_are() {
    let pair = |first, second| [volume("m0", State::Member(first)), volume("m1", State::Member(second))];
    let [first, second, alone] =
        ["gpt-0", "gpt-1", "gpt-0-alone"].map(|name| Superblock::of(&&md_disk(name)[..]).unwrap().unwrap());
    let both = pair(first.clone(), second.clone());
    let record = record(&both);
    assert_eq!(chosen(choose(Some(&record), &both, None, 1)).unwrap(), ["m0", "m1"]);
    assert_eq!(chosen(choose(Some(&record), &pair(alone, second.clone()), None, 1)).unwrap(), ["m0"]);
    // m1 has only one of the two arrays.
    for part in second.parts() {
        let unlike = pair(first.clone(), Superblock { further: Vec::new(), ..part.clone() });
        assert_eq!(chosen(choose(Some(&record), &unlike, None, 1)).unwrap(), ["m0"]);
        assert_eq!(choose(None, &unlike, None, 1).unwrap(), Start::default());
    }
}

#[test]
fn a_record_or_a_copy_from_a_backup_does_not_start_old_data() {
    let [m0, m1] = whole();
    let newer = |member| [m0.clone(), volume("m1", State::Member(member))];
    let record = record(&[m0.clone(), m1]);
    assert_eq!(chosen(choose(Some(&record), &newer(Superblock::sample(1, 9)), None, 1)).unwrap(), ["m1"]);
    let record = record.without("m1", copies::State::Stale, 9, "").unwrap();
    let volumes = newer(Superblock::sample(1, 7).without(0));
    let refused = chosen(choose(Some(&record), &volumes, None, 1)).unwrap_err();
    assert_eq!(
        refused,
        "the cluster has recorded vg/m1 as stale, but the guest has gone on with that copy and without vg/m0"
    );
    assert_eq!(chosen(choose(Some(&record), &volumes, Some("restored"), 1)).unwrap(), ["m1"]);
}

#[test]
fn after_a_crash_only_the_source_of_the_resync_is_current() {
    let crashed = [0, 1].map(|number| volume(&format!("m{number}"), State::Member(Superblock::sample(number, 7))));
    for (mut record, was_whole) in [(record(&whole()), true), (record(&crashed), false)] {
        for now in [100, 110] {
            let start = choose(Some(&record), &crashed, None, now).unwrap();
            // vg-keeper begins a new comparison when this time changes.
            assert_eq!(
                (start.without.len(), start.copies[1].state.is_settling(), start.copies[1].since),
                (0, true, now)
            );
            assert_eq!(start.copies[1].state, copies::State::Settling { was_in_sync: was_whole });
            record.copies.clone_from(&start.copies);
            assert_eq!(chosen(Ok(start)).unwrap(), ["m0"]);
        }
        assert!(choose(Some(&record), &[volume("m0", missing()), crashed[1].clone()], None, 999).is_err());
        assert_eq!(chosen(choose(Some(&record), &whole(), None, 120)).unwrap(), ["m0", "m1"]);
    }
}

#[test]
fn a_copy_that_also_mirrors_a_third_volume_is_not_started_without_it() {
    let [m0, m1] = whole();
    let record = record(&[m0.clone(), m1]).without("m0", copies::State::Stale, 9, "").unwrap();
    let added = |number| Superblock { array: 2, ..Superblock::sample(number, 7) };
    let m1 = volume("m1", State::Member(Superblock { further: vec![added(0)], ..Superblock::sample(1, 7) }));
    let third = volume("third", State::Member(added(1).without(0)));
    assert!(choose(Some(&record), &[m0, m1, third], None, 10).is_err());
}

/// The copy with this number, after its superblock was changed.
fn changed(number: u32, change: impl FnOnce(&mut Superblock)) -> Volume {
    let mut member = Superblock { is_clean: true, ..Superblock::sample(number, 7) };
    change(&mut member);
    volume(&format!("m{number}"), State::Member(member))
}

#[test]
fn a_mirror_whose_superblocks_are_gone_does_not_start_as_plain_disks() {
    let record = record(&whole()).without("m1", copies::State::Stale, 9, "").unwrap();
    let plain = ["m0", "m1"].map(|name| volume(name, State::Single));
    for word in [None, Some("because")] {
        let refused = chosen(choose(Some(&record), &plain, word, 10)).unwrap_err();
        assert_eq!(refused, "the newest copy of its data is on vg/m0, and no md superblock is found there");
    }
    let only_old = [plain[0].clone(), whole()[1].clone()];
    assert!(matches!(choose(Some(&record), &only_old, None, 10), Err(Refusal::Blank { .. })));
    assert_eq!(chosen(choose(Some(&record), &only_old, Some("because"), 10)).unwrap(), ["m1"]);
}

#[test]
fn a_blank_or_new_or_absent_half_leaves_a_degraded_mirror() {
    let [m0, _] = whole();
    let record = record(&whole());
    let blank = volume("m1", State::Single);
    for half in [Volume { id: "new".into(), ..blank.clone() }, blank] {
        let start = choose(Some(&record), &[m0.clone(), half.clone()], None, 10).unwrap();
        assert_eq!(start.copies[1].id, half.id);
        assert_eq!(start.copies[1].why.to_string(), "it has no md superblock");
        assert_eq!(chosen(Ok(start)).unwrap(), ["m0"]);
    }
    assert_eq!(choose(Some(&record), &[m0], None, 10).unwrap().absent["vg/m0"], 1);
    // Somebody has copied the disk of another guest onto one half.
    let foreign = [changed(0, |_| ()), changed(1, |member| member.array = 2)];
    assert!(choose(Some(&record), &foreign, None, 10).is_err());
    assert_eq!(chosen(choose(Some(&record.with_only("m1", 9, "")), &foreign, None, 10)).unwrap(), ["m1"]);
}

#[test]
fn a_half_that_was_rolled_back_or_cloned_is_overwritten_although_its_events_are_equal() {
    let record = record(&whole());
    let at = |number, updated| changed(number, |member| member.updated = updated);
    let twin = Volume { state: at(0, 5).state, ..at(1, 5) };
    for (record, volumes, newest) in [
        (Some(&record), [at(0, 4), at(1, 5)], 1),
        (None, [at(0, 5), at(1, 4)], 0),
        (Some(&record), [at(0, 5), twin], 0),
        // The only in-sync copy was rolled back to a time before the other copy became stale.
        (Some(&record.without("m1", copies::State::Stale, 9, "").unwrap()), [at(0, 4), at(1, 5)], 0),
    ] {
        let start = choose(record, &volumes, None, 10).unwrap();
        assert!(start.copies[1 - newest].overwrite && !start.copies[newest].overwrite);
        assert_eq!(chosen(Ok(start)).unwrap(), [format!("m{newest}")]);
    }
    let missed =
        choose(Some(&record.without("m1", copies::State::Stale, 9, "").unwrap()), &[at(0, 5), at(1, 4)], None, 10)
            .unwrap();
    assert!(!missed.copies[1].overwrite, "the bitmap knows what it has missed");
}

#[test]
fn a_copy_that_is_to_be_overwritten_contradicts_nothing_and_a_spare_never_starts() {
    let record = record(&whole()).with_only("m0", 9, "");
    let newer = [changed(0, |_| ()), changed(1, |member| member.roles[0] = 0xfffe)];
    assert_eq!(chosen(choose(Some(&record), &newer, None, 10)).unwrap(), ["m0"]);
    let spare = [volume("m0", missing()), changed(1, |member| member.number = 2)];
    assert!(choose(Some(&record), &spare, Some("because"), 10).is_err());
}

#[test]
fn a_half_with_write_behind_does_not_start_after_a_crash() {
    let record = record(&whole());
    let lagging = |is_clean| changed(1, |member| (member.has_write_behind, member.is_clean) = (true, is_clean));
    let failover = |half| chosen(choose(Some(&record), &[volume("m0", missing()), half], None, 10));
    assert!(failover(lagging(false)).unwrap_err().starts_with("vg/m1 may lack the guest's last writes"));
    assert_eq!(failover(lagging(true)).unwrap(), ["m1"]);
    let alone = Superblock { has_write_behind: true, ..Superblock::sample(1, 7).without(0) };
    assert_eq!(failover(volume("m1", State::Member(alone))).unwrap(), ["m1"]);
}
