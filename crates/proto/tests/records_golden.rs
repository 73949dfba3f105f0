//! Checks that the values which released versions store in the cluster's keys are read and written back unchanged.

use nines_proto::records::denials::Denials;
use nines_proto::records::dlm::ranges::Ranges;
use nines_proto::records::groups::Group;
use nines_proto::records::mirrors::Mirror;
use nines_proto::records::outages::Ledger;
use nines_proto::records::reach::Reach;
use nines_proto::records::stalls::Stall;
use nines_proto::records::unreadable::Unreadable;
use nines_proto::records::{
    Backup, Enrolment, Maintenance, Order, Plan, Registration, Report, Saved, Scrub, Told, WrongDisk, copies, dlm, keys,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

const RELEASED: &str = include_str!("../../../tests/golden/records/8502d55.txt");

/// Reads a value and writes it again. `None`: it cannot be read.
type Again = fn(&str) -> Option<String>;

fn again<T: Serialize + DeserializeOwned>(value: &str) -> Option<String> {
    serde_json::to_string(&serde_json::from_str::<T>(value).ok()?).ok()
}

const KINDS: [(&str, Again); 12] = [
    (keys::DOMAIN, again::<Enrolment>),
    (keys::HOST, again::<Report>),
    (keys::PLAN, again::<Plan>),
    (keys::COPIES, again::<copies::Record>),
    (keys::OUTAGES, again::<Ledger>),
    (keys::MAINTENANCE, again::<Maintenance>),
    (keys::MIRRORS, again::<Mirror>),
    (keys::SAVED, again::<Saved>),
    (keys::DENIALS, again::<Denials>),
    (keys::REGISTRY, again::<Registration>),
    (keys::DLM_SPACES, again::<dlm::Record>),
    (keys::DLM_FILES, again::<Ranges>),
];

fn released(prefix: &str) -> &'static str {
    RELEASED.lines().find(|line| line.starts_with(prefix)).and_then(|line| line.split_once(' ')).expect(prefix).1
}

#[test]
fn each_released_value_is_written_back_unchanged_and_no_part_of_it_is_read() {
    for (prefix, again) in KINDS {
        let value = released(prefix);
        assert_eq!(again(value).as_deref(), Some(value));
        assert!((0..value.len()).all(|end| again(&value[..end]).is_none()), "{prefix}");
    }
}

#[test]
fn a_field_of_a_later_version_is_kept_in_the_keys_that_several_hosts_change() {
    for (prefix, again) in KINDS.into_iter().filter(|(prefix, _)| prefix.starts_with(keys::XEN)) {
        let value = format!(r#"{},"later":{{"port":80}}}}"#, released(prefix).strip_suffix('}').unwrap());
        assert_eq!(again(&value), Some(value));
    }
}

#[test]
fn a_hosts_defects_keep_their_format() {
    let text = include_str!("../../../tests/golden/records/defects.json").trim_end();
    assert_eq!(serde_json::from_str::<Report>(text).unwrap().defects[0].cause.to_string(), "mtu");
    assert_eq!(again::<Report>(text).as_deref(), Some(text));
}

#[test]
fn what_an_older_keeper_has_only_copied_does_not_count() {
    let text = include_str!("../../../tests/golden/records/defects.json");
    let written = serde_json::from_str::<Report>(text).unwrap().at(7);
    assert!(serde_json::to_string(&written).unwrap().ends_with(r#""found":7}"#));
    let ended = written.clone().ended();
    assert_eq!((ended.time, ended.missing.len(), ended.defects.len()), (None, 1, 1));
    for report in [written, ended] {
        assert_eq!(report.clone().without_outdated(), report);
        let copied = Report { time: Some(8), ..report }.without_outdated();
        assert!(copied.missing.is_empty() && copied.defects.is_empty());
    }
}

#[test]
fn fields_that_a_value_lacks_have_their_defaults() {
    let web = again::<Enrolment>(r#"{"file":"","memory":64}"#).unwrap();
    assert_eq!(web, r#"{"file":"","memory":64,"vcpus":0,"state":"up","class":0,"delay":0}"#);
    assert_eq!(again::<Report>("{}").unwrap(), r#"{"room":0,"checked":0}"#);
}

#[test]
fn a_maintenance_keeps_the_mark_of_a_person() {
    let text = r#"{"on":true,"lasting":true}"#;
    assert!(serde_json::from_str::<Maintenance>(text).unwrap().lasting);
    assert_eq!(again::<Maintenance>(text).unwrap(), text);
}

#[test]
fn a_wrong_disk_keeps_the_names_of_its_fields() {
    let text = r#"[{"address":"e0.1","expected":"a","found":null,"path":"/dev/sdb","volumes":["vg/db"]}]"#;
    assert_eq!(again::<Vec<WrongDisk>>(text).unwrap(), text);
}

#[test]
fn a_group_keeps_the_names_of_its_fields_and_those_of_later_versions() {
    let text = include_str!("../../../tests/golden/records/group.json").trim_end();
    let group: Group = serde_json::from_str(text).unwrap();
    assert_eq!((group.committed, group.begun, group.behind.len(), group.moves), (7, 8, 1, 2));
    assert_eq!(serde_json::from_str::<Group>(&text.replace("moves", "erasing")).unwrap().erasing, 2);
    assert_eq!(again::<Group>(text).unwrap(), text);
    assert!((0..text.len()).all(|end| again::<Group>(&text[..end]).is_none()));
}

#[test]
fn the_disks_in_reach_and_the_moved_volumes_keep_the_names_of_their_fields() {
    let text = r#"{"groups":{"g":{"own":["a"],"remote":["b"],"failed":["c"]}}}"#;
    assert_eq!(again::<Reach>(text).unwrap(), text);
    let text = include_str!("../../../tests/golden/records/reach-size.json").trim_end();
    assert_eq!(again::<Reach>(text).unwrap(), text);
    assert!((0..text.len()).all(|end| again::<Reach>(&text[..end]).is_none()));
    let group: Group = serde_json::from_str(r#"{"name":"v","committed":7,"begun":7,"moved":{"abcdefgh":6}}"#).unwrap();
    assert!(group.has_moved("abcdefghijkl", 5));
}

#[test]
fn an_event_that_was_told_keeps_the_names_of_its_fields() {
    let text = r#"{"mark":7,"level":"critical","before":"ok","time":60,"pending":["mail"],"later":1}"#;
    assert_eq!(again::<Told>(text).unwrap(), text);
    assert!((0..text.len()).all(|end| again::<Told>(&text[..end]).is_none()));
}

#[test]
fn the_records_for_alerts_keep_the_names_of_their_fields() {
    let text = include_str!("../../../tests/golden/records/alerts.json").trim_end();
    let all: (Told, Ledger, Backup) = serde_json::from_str(text).unwrap();
    assert!(all.0.other.is_empty() && all.1.unknown.is_empty() && all.2.unknown.is_empty());
    assert_eq!(serde_json::to_string(&all).unwrap(), text);
}

#[test]
fn the_record_of_a_twin_keeps_the_names_of_its_fields() {
    let text = include_str!("../../../tests/golden/records/twin.json").trim_end();
    assert_eq!(again::<nines_proto::records::Twin>(text).unwrap(), text);
    assert!((0..text.len()).all(|end| again::<nines_proto::records::Twin>(&text[..end]).is_none()));
    assert!(serde_json::from_str::<Enrolment>(r#"{"file":"","memory":1,"standby":true}"#).unwrap().standby);
    let text = include_str!("../../../tests/golden/records/no-twin.json").trim_end();
    assert_eq!(again::<nines_proto::records::NoTwin>(text).unwrap(), text);
}

#[test]
fn the_record_of_a_backup_keeps_the_names_of_its_fields() {
    let text = include_str!("../../../tests/golden/records/backup.json").trim_end();
    let Backup { time, nightly, expected, .. } = serde_json::from_str(text).unwrap();
    assert_eq!([time, nightly, expected], [9, 8, 7].map(Some));
    assert_eq!(again::<Backup>(text).unwrap(), text);
    assert!((0..text.len()).all(|end| again::<Backup>(&text[..end]).is_none()));
    let text = include_str!("../../../tests/golden/records/repository.json").trim_end();
    let both: (nines_proto::records::Repository, Backup) = serde_json::from_str(text).unwrap();
    assert!(both.0.unknown.is_empty() && both.1.unknown.is_empty());
    assert_eq!(serde_json::to_string(&both).unwrap(), text);
}

#[test]
fn the_records_of_rebuilds_and_scrubs_keep_the_names_of_their_fields() {
    let kinds: [(&str, Again); 5] = [
        (keys::GROUPS, again::<Group>),
        (&keys::orders("node1"), again::<Order>),
        (&keys::scrub("web"), again::<Scrub>),
        (keys::HOST, again::<Report>),
        (keys::DOMAIN, again::<Enrolment>),
    ];
    let lines: Vec<_> = include_str!("../../../tests/golden/records/rebuilds.txt").lines().collect();
    assert_eq!(lines.len(), kinds.len());
    for ((prefix, again), (key, value)) in kinds.into_iter().zip(lines.iter().map(|it| it.split_once(' ').unwrap())) {
        assert!(key.starts_with(prefix), "{key}");
        assert_eq!(again(value).unwrap(), value);
        assert!((0..value.len()).all(|end| again(&value[..end]).is_none()));
    }
}

#[test]
fn the_fields_for_a_faulty_host_are_stable() {
    let (_, value) = include_str!("../../../tests/golden/records/faulty-host.txt").trim_end().split_once(' ').unwrap();
    assert_eq!(again::<Report>(value).unwrap(), value);
    assert_eq!(serde_json::from_str::<Report>(value).unwrap().still_runs, Some(["app".to_owned()].into()));
}

#[test]
fn the_times_of_the_next_tries_are_stable() {
    let (_, value) = include_str!("../../../tests/golden/records/retries.txt").trim_end().split_once(' ').unwrap();
    assert_eq!(again::<Report>(value).unwrap(), value);
    assert_eq!(serde_json::from_str::<Report>(value).unwrap().retries["db"], 1_800_000_020);
}

#[test]
fn the_fields_for_hangs_are_stable() {
    let lines = include_str!("../../../tests/golden/records/hangs.txt").lines();
    let values: Vec<_> = lines.map(|line| line.split_once(' ').unwrap().1).collect();
    assert_eq!([again::<Report>(values[0]).unwrap(), again::<Enrolment>(values[1]).unwrap()], values[..]);
    let later: Report = serde_json::from_str(&values[0].replace("dying", "melting")).unwrap();
    assert!(later.unknown.is_empty() && later.hung.len() == 5);
    assert_eq!(serde_json::from_str::<Enrolment>(values[1]).unwrap().probe_restart, Some(60));
}

#[test]
fn the_fields_for_the_pause_of_a_migration_are_stable() {
    let lines = include_str!("../../../tests/golden/records/pauses.txt").lines();
    let values: Vec<_> = lines.map(|line| line.split_once(' ').unwrap().1).collect();
    assert_eq!([again::<Ledger>(values[0]).unwrap(), again::<Enrolment>(values[1]).unwrap()], values[..]);
    assert_eq!(serde_json::from_str::<Enrolment>(values[1]).unwrap().max_pause_ms, Some(1500));
}

#[test]
fn the_records_of_disks_that_half_work_are_stable() {
    let kinds: [Again; 4] = [again::<Unreadable>, again::<Vec<Stall>>, again::<copies::Record>, again::<Reach>];
    let lines = include_str!("../../../tests/golden/records/flaws.txt").lines();
    let values: Vec<_> = lines.map(|line| line.split_once(' ').unwrap().1).collect();
    for (again, value) in kinds.into_iter().zip(&values) {
        assert_eq!(again(value).as_deref(), Some(*value));
        assert!((0..value.len()).all(|end| again(&value[..end]).is_none()));
    }
    let record: copies::Record = serde_json::from_str(values[2]).unwrap();
    let states: Vec<_> = record.copies.iter().map(|copy| copy.state).collect();
    assert_eq!(states, [copies::State::Slow { until: 127 }, copies::State::Incomplete, copies::State::Dropped]);
}

#[test]
fn a_failed_flush_and_a_slow_leg_are_kinds_of_stall() {
    let flush = include_str!("../../../tests/golden/records/flush.txt");
    for line in [flush, include_str!("../../../tests/golden/records/slow.txt")] {
        let (_, value) = line.trim_end().split_once(' ').unwrap();
        assert_eq!(again::<Vec<Stall>>(value).as_deref(), Some(value));
        assert!((0..value.len()).all(|end| again::<Vec<Stall>>(&value[..end]).is_none()));
    }
}

#[test]
fn a_lost_cache_is_a_full_resync_for_older_hosts_and_once_they_have_written_the_record() {
    let kinds: [Again; 4] = [again::<Mirror>, again::<Group>, again::<Report>, again::<Unreadable>];
    let lines = include_str!("../../../tests/golden/records/lost-cache.txt").lines();
    let values: Vec<_> = lines.map(|line| line.split_once(' ').unwrap().1).collect();
    for (again, value) in kinds.into_iter().zip(&values) {
        assert_eq!(again(value).as_deref(), Some(*value));
        assert!((0..value.len()).all(|end| again(&value[..end]).is_none()));
    }
    let read = |text: &str| serde_json::from_str::<Mirror>(text).unwrap();
    let mut mirror = read(values[0]);
    assert!(!mirror.legs[1].rebuild && mirror.legs[1].copy.lost_cache && mirror.legs[2].copy.has_had_all());
    assert!(read(&values[0].replace(r#","state":{"name":"old","since":7,"lost_cache":true}"#, "")).legs[1].rebuild);
    mirror.legs[1].rebuild = true;
    assert!(read(&serde_json::to_string(&mirror).unwrap()).legs[1].rebuild, "another reason outweighs the mark");
}

#[test]
fn an_event_and_a_request_to_shut_down_keep_their_format() {
    use nines_proto::records::history::Event;
    let event = include_str!("../../../tests/golden/records/history.json").trim_end();
    assert_eq!(again::<Event>(event).as_deref(), Some(event));
    assert!((0..event.len()).all(|end| again::<Event>(&event[..end]).is_none()));
    let asked = include_str!("../../../tests/golden/records/asked.json").trim_end();
    assert!(serde_json::from_str::<Enrolment>(asked).unwrap().unknown.is_empty());
    assert_eq!(again::<Enrolment>(asked).as_deref(), Some(asked));
}
