use nines_proto::records::{Backup, LastBackup};
use proptest::prelude::*;

use crate::catalog::{Catalog, Stored};
use crate::contents::{Contents, Saved};
use crate::keep::Keep;
use crate::newest::Objection;
use crate::pieces::{Index, file_name, hash};
use crate::{settings, stream};

const STREAM: &[u8] = include_bytes!("../../../tests/golden/domu/backup-1");
const INDEX: &[u8] = include_bytes!("../../../tests/golden/domu/backup-2");

fn contents(file: &str, volumes: &[Vec<u8>]) -> Contents {
    let saved =
        |data: &Vec<u8>| Saved { copies: vec!["g/a".parse().unwrap()], bytes: data.len() as u64, ..Saved::default() };
    Contents {
        name: "a".into(),
        file: file.into(),
        volumes: volumes.iter().map(saved).collect(),
        ..Contents::default()
    }
}

fn written(file: &str, volumes: &[Vec<u8>]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let write = |part| {
        bytes.extend(part);
        Ok(())
    };
    stream::write(&contents(file, volumes), |volume, _, _| Ok(volumes[volume].clone()), write).unwrap();
    bytes
}

fn read(mut bytes: &[u8]) -> anyhow::Result<(String, Vec<Vec<u8>>)> {
    let (contents, _) = Contents::read(&mut bytes, stream::VERSION)?;
    let mut volumes = Vec::new();
    for saved in &contents.volumes {
        stream::read_volume(&mut bytes, saved, &mut |_, piece| {
            volumes.push(piece.to_vec());
            Ok(())
        })?;
    }
    Ok((contents.file, volumes))
}

fn encoded(index: &Index) -> Vec<u8> {
    [index.head().unwrap(), index.hashes.concat().concat()].concat()
}

#[test]
fn both_formats_have_their_golden_bytes_and_no_shorter_ones() {
    assert_eq!(written("", &[b"data".into()]), STREAM);
    let index = Index::read(&mut &*INDEX).unwrap();
    assert_eq!((encoded(&index), &index.hashes), (INDEX.into(), &vec![vec![hash(b"abc")]]));
    assert_eq!(file_name(7, &hash(b"abc")), "000000007.6437b3ac38465133ffb63b75273a8db548c55846");
    assert!((0..STREAM.len()).all(|end| read(&STREAM[..end]).unwrap_err().is::<nines_cli::No>()));
    assert!((0..INDEX.len()).all(|end| Index::read(&mut &INDEX[..end]).is_err()));
}

#[test]
fn the_ids_in_a_file_and_the_rotten_pieces_in_restic_have_their_golden_bytes() {
    let file = &include_bytes!("../../../tests/golden/domu/backup-1-ids")[..];
    let (contents, _) = Contents::read(&mut &*file, stream::VERSION).unwrap();
    assert_eq!((contents.ids(), read(file).unwrap().1), (&["i".to_owned()][..], vec![b"data".to_vec()]));
    assert!(file.starts_with(&contents.encode(stream::VERSION).unwrap()));

    let bytes = &include_bytes!("../../../tests/golden/domu/backup-2-rotten")[..];
    let index = Index::read(&mut &*bytes).unwrap();
    assert_eq!(encoded(&index), bytes);
    assert_eq!(Vec::from_iter(index.contents.chain.unwrap().rotten), ["00112233445566778899"]);
}

#[test]
fn a_piece_that_is_missing_or_wrong_is_noticed() {
    let is_whole = |files: &[&[u8]]| {
        let mut archive = tar::Builder::new(Vec::new());
        for file in files {
            let mut header = tar::Header::new_ustar();
            header.set_size(file.len() as u64);
            archive.append_data(&mut header, "piece", *file).unwrap();
        }
        Index::read(&mut &*INDEX)
            .unwrap()
            .read_volume(0, &mut &archive.into_inner().unwrap()[..], &mut |_, _| Ok(()))
            .is_ok()
    };
    assert!(is_whole(&[b"abc"]) && !is_whole(&[]) && !is_whole(&[b"ab"]) && !is_whole(&[b"abd"]));
}

proptest! {
    #[test]
    fn any_backup_reads_back(file: String, volumes in prop::collection::vec(prop::collection::vec(any::<u8>(), 1..600), 1..4)) {
        let index = Index { contents: contents(&file, &volumes), hashes: volumes.iter().map(|it| vec![hash(it)]).collect() };
        prop_assert_eq!(&Index::read(&mut &encoded(&index)[..]).unwrap(), &index);
        prop_assert_eq!(read(&written(&file, &volumes)).unwrap(), (file, volumes));
    }
}

/// Backups of web, each with its year and its tags. The first digit of an id is the place in this list.
fn catalog(backups: &[(u32, &str)]) -> Catalog {
    let stored = backups.iter().enumerate().map(|(place, (year, tags))| {
        let id = format!("{place:0<64}");
        let time = format!("{year}-01-01T01:00:00.5+02:00");
        serde_json::json!({ "id": id, "time": time, "paths": ["/web.backup"], "tags": tags.split(',').collect::<Vec<_>>() })
    });
    Catalog::parse(&serde_json::to_vec(&stored.collect::<Vec<_>>()).unwrap()).unwrap()
}

#[test]
fn the_last_backup_depends_on_no_clock_and_on_no_other_cluster() {
    let found = |backups: &[_], own| catalog(backups).find("web", own).ok().map(Stored::label);
    let all = [(2020, "cluster=a,serial=1"), (2001, "cluster=a,serial=2"), (2019, ""), (2022, "cluster=b,serial=3")];
    let second = Some("web@10000000".to_owned());
    assert_eq!(
        [found(&all, Some("a")), found(&all[..3], None), found(&all, None)],
        [second.clone(), second.clone(), None]
    );
    assert_eq!(found(&[(2019, ""), (2020, ""), (2999, "")], None), second);
}

#[test]
fn the_clock_objects_to_a_last_backup_that_is_not_the_latest() {
    let later = |backups: &[_]| {
        let catalog = catalog(backups);
        match catalog.objections("web", catalog.find("web", Some("a")).unwrap(), 0, &Backup::default())[..] {
            [Objection::Later(it)] => Some(it.label()),
            ref others => others.first().map(ToString::to_string),
        }
    };
    let last = (2020, "cluster=a,guest=g,serial=60");
    let first = Some("web@00000000".to_owned());
    for rival in ["cluster=a,serial=1", "cluster=a,serial=60", ""] {
        assert_eq!(later(&[(2021, rival), (2020, "cluster=a,serial=61")]), first, "{rival}");
        assert_eq!(
            [later(&[(2019, rival), last]), later(&[(2999, rival), (2020, "cluster=a,serial=61")])],
            [None, None]
        );
    }
    // This host's clock is far behind.
    assert_eq!(later(&[(2999, "cluster=a,serial=1"), (2998, last.1)]), first);
    for other in ["cluster=b,serial=1", "cluster=a,name=db,serial=1", "cluster=a,name=renamed,guest=g,serial=61"] {
        assert_eq!(later(&[(2021, other), last]), None, "{other}");
    }
}

#[test]
fn the_record_objects_only_if_it_knows_of_a_later_backup_in_restic() {
    let catalog = catalog(&[(2020, "guest=g,serial=5")]);
    let objections = |time, nightly, restic: Option<u64>| {
        let restic = restic.map(|time| LastBackup { time, serial: 6 });
        catalog.objections("web", &catalog.all[0], 100, &Backup { time, nightly, restic, ..Backup::default() })
    };
    assert_eq!(objections(Some(300), Some(100), Some(200)), [Objection::Recorded(200)]);
    assert_eq!(objections(Some(200), Some(200), None), [Objection::Recorded(200)]);
    // A backup to a file, a host of version 0.5.0, and a clock that was ahead.
    for (time, nightly, restic) in [(300, 100, 100), (100, 50, 50), (100, 900, 100)] {
        assert_eq!(objections(Some(time), Some(nightly), Some(restic)), []);
    }
}

#[test]
fn an_unreadable_snapshot_objects_unless_it_is_known_to_be_no_later_backup() {
    let objects = |witness: &str, time| {
        let mut catalog = catalog(&[(2020, "guest=g,serial=5"), (2020, &format!("name=host,serial=9,{witness}"))]);
        catalog.unreadable.push("0badf11e".into());
        !catalog.objections("web", &catalog.all[0], 100, &Backup { time, ..Backup::default() }).is_empty()
    };
    assert!(objects("", None) && objects("", Some(200)) && !objects("", Some(100)));
    assert!(objects("last=0badf11e:6:g:shop", None) && objects("last=0badf11e:6:h:web", None));
    assert!(objects("last=0badf11e:6:g:web", Some(100)), "that backup was not recorded");
    assert!(!objects("last=0badf11e:6:h:db", None) && !objects("last=0badf11e:4:g:web", None));
    assert!(!objects("last=00000000:5:g:web", None) && objects("last=00000000:5:g:web", Some(200)));
    assert_eq!(catalog(&[(2020, "guest=g,serial=5")]).witness("g").unwrap(), "--tag=last=00000000:5:g:web");
}

#[test]
fn a_guest_that_gets_its_name_back_does_not_get_the_backup_of_the_one_that_had_it_meanwhile() {
    let catalog = catalog(&[(2020, "name=db,guest=g,serial=1"), (2020, "name=db,guest=h,serial=2")]);
    let hidden = |name, guest| catalog.hidden_by_name(name, guest).map(Stored::serial);
    assert_eq!([hidden("db", "g"), hidden("db", "h"), hidden("shop", "h")], [Some(1), None, Some(2)]);
}

#[test]
fn a_doubt_is_handed_on_while_its_backups_exist() {
    let catalog = catalog(&[(2020, "guest=g,serial=4"), (2020, "guest=g,serial=6,suspect=1-2,suspect=4-5")]);
    assert_eq!(catalog.all.iter().map(|it| catalog.is_suspect(it)).collect::<Vec<_>>(), [true, false]);
    assert_eq!(catalog.tags("web", "g", Some(6..=6)), "name=web,guest=g,suspect=4-5,suspect=6-6");
}

#[test]
fn an_odd_policy_is_refused() {
    for odd in
        ["", "none", "7", "--keep-last 0", "--keep-last", "--keep-last -2", "--keep-tag a1", "-d 7 --tag x", "-d 7 abc"]
    {
        assert!(Keep::parse(odd).is_err(), "{odd}");
    }
    assert!(Keep::parse("All").unwrap().is_all());
    assert_eq!(Keep::parse("-d7 --prune --keep-within=1y --max-unused 5%").unwrap().pruning, ["--max-unused=5%"]);
    assert_eq!(Keep::parse("-d7 -oa=1 -o=b=2").unwrap().pruning, ["--option=a=1", "--option=b=2"]);
    assert!(Keep::parse("-d7 --group-by -y5").is_err());
    assert!(Keep::parse("-d7 -o -y5").is_err());
}

#[test]
fn a_night_begins_once_when_summer_time_skips_its_hour() {
    let zone = jiff::tz::TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
    let night = |now: &str| {
        let now = now.parse::<jiff::Timestamp>().unwrap().to_zoned(zone.clone());
        nines_proto::ctl::utc(settings::last_time(&now, jiff::civil::time(2, 30, 0, 0)).unwrap())
    };
    assert_eq!(
        ["2026-03-29T01:10Z", "2026-03-29T23:00Z"].map(night),
        ["2026-03-28 01:30:00 UTC", "2026-03-29 01:30:00 UTC"]
    );
}
