use nines_proto::records::copies::{Copy, State};
use serde_json::{Value, json};
use xen_host::disk::Disk;

use super::plan::{Lv, Plan, Survey};
use super::restore::file::Changes;
use crate::making::hosts::Pv;

const MIRROR: &str = "disk = [ 'phy:vg/far,xvda,w', '/dev/mapper/vg-near,,xvdb' ]\n";

fn lv(name: &str, attr: &str, size: &str) -> Lv {
    let row = json!({
        "lv_full_name": format!("vg/{name}"), "lv_uuid": format!("id-{name}"), "lv_attr": attr, "lv_size": size,
        "vg_uuid": "group", "lv_tags": "", "origin": "data", "segtype": "linear", "devices": format!("/dev/{name}(0)"),
    });
    serde_json::from_value(row).unwrap()
}

fn copy(name: &str, current: bool) -> Copy {
    let volume = format!("vg/{name}");
    let id = format!("groupid{name}");
    let disk = format!("/dev/vg/{name},,xvdz");
    Copy { volume, id, disk, array: "a".into(), state: State::in_sync_if(current), since: 7, ..Copy::default() }
}

fn survey(file: &str, copies: &[Copy]) -> Survey<'static> {
    let plain = |name| lv(name, "-wi-------", "512");
    let volumes = vec![plain("far"), plain("near"), lv("data", "owi-ao----", "4096"), lv("cow", "swi-a-s---", "1024")];
    let disks = vec![Pv { pv_name: "/dev/far".into(), pv_host: "n2".into(), ..Pv::default() }];
    let file = file.into();
    let copies = copies.into();
    Survey { name: "web", is_running: false, file, attached: vec![], copies, volumes, disks }
}

fn running(survey: Survey<'static>) -> Survey<'static> {
    Survey { is_running: true, ..survey }
}

fn contents(plan: &Plan) -> Value {
    json!({ "file": plan.file, "volumes": plan.parts.iter().map(|part| &part.saved).collect::<Vec<_>>() })
}

fn sources(plan: &Plan) -> Vec<String> {
    plan.parts.iter().map(|part| format!("{}:{}", part.saved.copies[0], part.saved.bytes)).collect()
}

#[test]
fn of_a_mirror_one_current_copy_is_read_and_a_local_one_is_preferred() {
    let plan = survey(MIRROR, &[copy("far", true), copy("near", true)]).plan().unwrap();
    let volumes = json!([{ "copies": ["vg/near", "vg/far"], "bytes": 512, "raid1": false, "host": 0 }]);
    assert_eq!(contents(&plan), json!({ "file": MIRROR, "volumes": volumes }));
    assert_eq!((&plan.parts[0].half, plan.inactive.len()), (&Some(copy("near", true)), 2));
    let degraded = running(survey(MIRROR, &[copy("far", true), copy("near", false)])).plan().unwrap();
    assert_eq!((sources(&degraded), degraded.inactive.len()), (vec!["vg/far:512".into()], 1));
    for file in [MIRROR, &format!("import os\nmemory = 2*1024\n{MIRROR}")] {
        assert_eq!(sources(&survey(file, &[]).plan().unwrap()), ["vg/far:512", "vg/near:512"]);
    }
}

#[test]
fn a_running_domain_is_saved_with_attached_disks_and_removed_copies() {
    let attached = vec![Disk::parse("phy:vg/data,xvdc,w").unwrap(), Disk::parse("phy:vg/cow,xvdd,w!").unwrap()];
    let survey = survey("disk = [ 'phy:vg/far,xvda,w' ]", &[copy("far", true), copy("gone", false)]);
    let plan = Survey { attached, ..running(survey) }.plan().unwrap();
    assert_eq!(sources(&plan), ["vg/far:512", "vg/data:4096"]);
    assert_eq!(contents(&plan)["volumes"][0]["copies"], json!(["vg/far", "vg/gone"]));
    let added = "\ndisk += [ \"phy:/dev/vg/data,xvdc,w\" ]\ndisk += [ \"/dev/vg/gone,,xvdz\" ]\n";
    assert_eq!(contents(&plan)["file"], format!("disk = [ 'phy:vg/far,xvda,w' ]{added}"));
}

#[test]
fn shared_disks_are_left_out_and_a_snapshot_has_the_size_of_its_origin() {
    let file = "disk = [ 'phy:vg/cow,xvda,w', '/a.iso,,xvdb,cdrom', 'phy:vg/far,xvdc,w' ]; shared_disks = [ 'xvdc' ]";
    let plan = survey(file, &[]).plan().unwrap();
    assert_eq!((sources(&plan), plan.shared.len()), (vec!["vg/cow:4096".into()], 2));
}

#[test]
fn a_domain_that_cannot_be_saved_whole_is_refused() {
    let stale = [copy("far", false), copy("near", false)];
    for (survey, why) in [
        (survey(MIRROR, &stale), "no copy of vg/near and vg/far that is in sync"),
        (survey("disk = [ 'file:/srv/a,xvda,w' ]", &[]), "is not a volume"),
        (survey("name = 'web'", &[]), "has no volume"),
        (survey("disk = [ '/dev/vg/far,xvda,w' ]", &[]), "1:10: `xvda' is not a format"),
        (running(survey("disk = [ 'phy:vg/cow,xvda,w' ]", &[])), "vg/cow is a snapshot"),
    ] {
        assert!(survey.plan().unwrap_err().contains(why), "{why}");
    }
}

#[test]
fn a_restored_file_keeps_its_layout_and_under_its_own_name_its_identity() {
    let file = |name: &str, uuid: &str, macs: [&str; 2], disks: [&str; 2]| {
        format!(
            "name = '{name}' # disk = [ 'phy:vg/a,xvda,w' ] é\nuuid=\"{uuid}\"; x = 1 + 1\n\
             vif = [ 'mac={}, bridge=b', '',\n 'mac={}' ]\n\
             disk = [ 'phy:{},xvda,w!', 'phy:vg/ab,xvdb,w', 'file:/vg/a,xvdd,r' ]\ndisk += [ \" backend=drv, x, target={}\" ]",
            macs[0], macs[1], disks[0], disks[1]
        )
    };
    let macs = ["00:16:3E:00:00:01"; 2];
    let disks = ["/dev/new/c", "/dev/new/d"];
    let old = file("web", "1", macs, ["vg/a", "/dev/mapper/vg-b--0"]);
    let restored = |name: &str| {
        let volumes =
            [["vg/a", "new/c"], ["vg/b-0", "new/d"]].map(|pair| pair.map(|it| it.parse().unwrap()).into()).into();
        Changes { old_name: "web".into(), name: name.into(), mac: Some("aa".into()), volumes }.apply(&old, "2")
    };
    assert_eq!(restored("copy"), file("copy", "2", ["aa:00", "aa:02"], disks));
    assert_eq!(restored("web"), file("web", "1", macs, disks));
}
