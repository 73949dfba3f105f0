use nines_proto::records::Volume;
use proptest::prelude::*;

use super::*;

fn disk(text: &str) -> Disk {
    Disk::parse(text).unwrap_or_else(|error| panic!("{text}: {error}"))
}

/// Disk specifications, each with the result of parsing it with `xlu_disk_parse` of Xen 4.17.5 (Debian 12).
const XL: &str = include_str!("../../tests/disks.xl-4.17");

#[test]
fn every_notation_is_read_as_xl_reads_it() {
    // Here the parser differs from xl on purpose: modes of xm, and parameters that other versions of xl know.
    let ours = ["w!", ",!", "foo=", "trusted", "grant_usage"];
    for line in XL.lines().filter(|line| !line.starts_with('#')) {
        let (text, wanted) = line.split_once('\t').unwrap();
        let read = Parameters::read(text);
        if wanted == "refused" {
            assert!(read.is_err() || ours.iter().any(|part| text.contains(part)), "xl refuses {text}: {read:?}");
            continue;
        }
        let read = read.unwrap_or_else(|error| panic!("{text}: {error}"));
        let or_dash = |text: Option<&str>| text.unwrap_or("-").to_owned();
        let told = [
            or_dash(read.target.map(|target| &text[target]).filter(|target| !target.is_empty())),
            read.vdev,
            if read.access == Access::Read { "r" } else { "w" }.to_owned(),
            or_dash(read.script.as_deref()),
            or_dash(read.backend.as_deref()),
        ];
        assert_eq!(told.join("\t"), wanted, "{text}");
    }
}

#[test]
fn a_relative_phy_path_is_under_dev() {
    for (text, given) in [
        ("phy:vg/blenke-web-00_mirror0,sda1,w", "phy:/dev/vg/blenke-web-00_mirror0,sda1,w"),
        ("phy: vg/x,xvda,w!", "phy: /dev/vg/x,xvda,w"),
        ("access=w!,phy:vg/x,xvda", "access=w,phy:/dev/vg/x,xvda"),
        ("vdev=xvda,phy:vg/x", "vdev=xvda,phy:/dev/vg/x"),
    ] {
        let disk = disk(text);
        assert_eq!(disk.specification, given);
        assert!(disk.path().unwrap().starts_with("/dev/vg"), "{disk:?}");
    }
}

#[test]
fn the_path_of_a_disk_is_exchanged_in_its_place() {
    for (text, wanted) in [
        ("phy: /dev/dm-3, xvda, w", "phy: /dev/vg/x, xvda, w"),
        ("vdev=xvda,access=r,target=/dev/disk/by-id/dm-name-vg-x", "vdev=xvda,access=r,target=/dev/vg/x"),
        ("access=w!,vdev=xvda,target=/dev/dm-3,", "access=w,vdev=xvda,target=/dev/vg/x,"),
    ] {
        let mut disk = disk(text);
        disk.point_to("/dev/vg/x");
        assert_eq!((disk.specification.as_str(), disk.path()), (wanted, Some(Path::new("/dev/vg/x"))));
        assert_eq!(Disk::parse(&disk.specification).unwrap().path(), disk.path());
    }
}

#[test]
fn other_disks_are_paths_scripts_or_empty_drives() {
    assert_eq!(disk("file:/var/img,xvda,w").backing, Backing::Path("/var/img".into()));
    assert_eq!(disk("iscsi:iqn.2001-05.com:x,xvda,w").backing, Backing::Script("iqn.2001-05.com:x".into()));
    assert_eq!(disk("vdev=xvda,script=block-foo,target=/x/y").backing, Backing::Script("/x/y".into()));
    assert_eq!(disk("vdev=xvda,script=block,target=/x/y").backing, Backing::Path("/x/y".into()));
    assert_eq!(disk("vdev=xvda,backend=store,target=/x/y").backing, Backing::Foreign("/x/y".into()));
    assert_eq!(disk("vdev=xvda,backend=0,target=/x/y").backing, Backing::Path("/x/y".into()));
    assert_eq!(disk(",hdc:cdrom,r").backing, Backing::Nothing);
    assert_eq!(disk("vdev=hdc,cdrom").backing, Backing::Nothing);
    assert!(Disk::parse("phy:,xvda,w").is_err());
    assert!(Disk::parse("phy:../etc/shadow,xvda,w").is_err());
}

#[test]
fn only_who_writes_alone_shuts_others_out() {
    assert!(Access::Read.compatible(Access::Read) && Access::WriteShared.compatible(Access::Read));
    for access in [Access::Read, Access::WriteShared, Access::Write] {
        assert!(!access.compatible(Access::Write) && !Access::Write.compatible(access));
    }
    assert_eq!(disk("/srv/x.iso,,hdc,cdrom").access, Access::Read);
}

#[test]
fn a_disk_cut_at_any_length_is_another_disk_or_an_error() {
    for line in XL.lines() {
        let text = line.split('\t').next().unwrap();
        for length in (0..text.len()).filter(|length| text.is_char_boundary(*length)) {
            if let Ok(disk) = Disk::parse(&text[..length]) {
                assert_eq!(Disk::parse(&disk.specification).unwrap().path(), disk.path());
            }
        }
    }
}

#[test]
fn names_that_are_not_lvms_are_no_volumes() {
    for text in ["vg", "vg/", "/lv", "vg/lv/x", "-vg/lv", "vg/..", "vg/a b", "vg/$(id)"] {
        assert!(text.parse::<Volume>().is_err(), "{text}");
    }
}

/// Generates a random disk, and its specification in one of the possible notations.
fn written() -> impl Strategy<Value = (String, String, Access, String)> {
    let path = "/[a-z]{1,4}/[a-z0-9:+_. -]{0,8}[a-z]";
    let mode = prop_oneof![Just(("r", Access::Read)), Just(("rw", Access::Write)), Just(("w!", Access::WriteShared))];
    (path, "xvd[a-z][0-9]{0,2}", mode, 0..6usize, " {0,2}").prop_map(|(path, vdev, (mode, access), form, blank)| {
        let text = match form {
            0 => format!("phy:{blank}{path},{blank}{vdev},{blank}{mode}"),
            1 => format!("{path},raw,{vdev},{mode}"),
            2 => format!("vdev={vdev},{blank}access={mode},{blank}target={path}"),
            3 => format!("tap:aio:{path},{vdev},{blank}access={mode}"),
            4 => format!("{path},{blank}vdev={vdev},,{blank}{mode},backendtype=phy"),
            _ => format!("access={mode},{blank}format=raw,{blank}{path},{vdev}"),
        };
        (path, vdev, access, text)
    })
}

proptest! {
    #[test]
    fn what_is_written_in_any_notation_is_read_back((path, vdev, access, text) in written()) {
        let disk = Disk::parse(&text).unwrap();
        prop_assert_eq!(disk.path(), Some(Path::new(&path)), "{}", text);
        prop_assert_eq!((&disk.vdev, disk.access), (&vdev, access), "{}", text);
        let given = Disk::parse(&disk.specification).unwrap();
        prop_assert_eq!((given.path(), &given.vdev), (disk.path(), &vdev), "{}", text);
    }

    #[test]
    fn no_mixture_of_the_syntax_makes_it_panic(words in proptest::collection::vec(
        prop_oneof![Just(","), Just("="), Just(":"), Just(" "), Just("target="), Just("vdev="), Just("access="),
            Just("w!"), Just("phy:"), Just("tap:"), Just("/dev/x"), Just("xvda"), Just("cdrom"), Just("é")], 0..20)) {
        let text = words.concat();
        if let Ok(mut disk) = Disk::parse(&text) {
            let again = Disk::parse(&disk.specification).unwrap();
            prop_assert_eq!((again.path(), &again.vdev), (disk.path(), &disk.vdev), "{}", text);
            if disk.path().is_some() {
                disk.point_to("/dev/vg/x");
                let moved = Disk::parse(&disk.specification).unwrap();
                prop_assert_eq!(moved.path(), disk.path(), "{}", text);
            }
        }
    }
}
