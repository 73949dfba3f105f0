use super::*;
use crate::args::stop::Result;
use crate::args::values::LvMode;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// A device-mapper in memory, which records the calls.
#[derive(Default)]
struct Fake {
    log: RefCell<Vec<String>>,
    devices: RefCell<BTreeMap<String, Info>>,
    tables: RefCell<BTreeMap<String, Vec<Target>>>,
    disks: RefCell<BTreeMap<String, mapped::Disks>>,
    refuse_load: bool,
}

impl Fake {
    fn note(&self, step: &str) {
        self.log.borrow_mut().push(step.to_owned());
    }

    fn steps(&self) -> Vec<String> {
        self.log.borrow().clone()
    }
}

impl Mapper for Fake {
    fn list(&self) -> io::Result<Vec<Listed>> {
        Ok(Vec::new())
    }

    fn status(&self, uuid: &str) -> io::Result<Option<Info>> {
        Ok(self.devices.borrow().get(uuid).cloned())
    }

    fn create(&self, name: &str, uuid: &str) -> io::Result<()> {
        self.note(&format!("create {name}"));
        let info = Info { major: 253, minor: 7, name: name.into(), uuid: uuid.into(), ..Info::default() };
        self.devices.borrow_mut().insert(uuid.into(), info);
        Ok(())
    }

    fn load(&self, uuid: &str, targets: &[Target], read_only: bool) -> io::Result<()> {
        if self.refuse_load {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        for target in targets {
            self.note(&format!("load {} {} {} {}", target.start, target.length, target.kind, target.params));
        }
        if read_only {
            self.note("read-only");
        }
        self.tables.borrow_mut().insert(uuid.into(), targets.into());
        Ok(())
    }

    fn clear(&self, _: &str) -> io::Result<()> {
        Ok(())
    }

    fn suspend(&self, uuid: &str, _: bool) -> io::Result<()> {
        let mut devices = self.devices.borrow_mut();
        let info = devices.get_mut(uuid).ok_or(io::ErrorKind::NotFound)?;
        info.suspended = true;
        self.note(&format!("suspend {}", info.name));
        Ok(())
    }

    fn rename(&self, _: &str, _: &str, _: bool) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn state(&self, _: &str) -> io::Result<Vec<Target>> {
        Ok(Vec::new())
    }

    fn message(&self, _: &str, _: &str) -> io::Result<String> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn resume(&self, uuid: &str, _: bool) -> io::Result<Info> {
        self.note("resume");
        let mut devices = self.devices.borrow_mut();
        let info = devices.get_mut(uuid).ok_or(io::ErrorKind::NotFound)?;
        info.live_table = true;
        info.suspended = false;
        Ok(info.clone())
    }

    fn remove(&self, uuid: &str, _: bool) -> io::Result<()> {
        self.note("remove");
        self.devices.borrow_mut().remove(uuid);
        Ok(())
    }

    fn disks(&self, uuid: &str) -> mapped::Disks {
        self.disks.borrow().get(uuid).cloned().unwrap_or_default()
    }

    fn note_disks(&self, uuid: &str, disks: &mapped::Disks) -> io::Result<()> {
        self.disks.borrow_mut().insert(uuid.into(), disks.clone());
        Ok(())
    }

    fn table(&self, uuid: &str) -> io::Result<Vec<Target>> {
        Ok(self.tables.borrow().get(uuid).cloned().unwrap_or_default())
    }
}

fn group() -> (World, Group) {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/golden/lvm/01-single.vgcfgbackup");
    let vg = Rc::new(Vg::parse(&std::fs::read(path).unwrap()).unwrap());
    let head = std::fs::read(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/golden/lvm/01-single.head")).unwrap();
    let device = crate::disks::dev::Device {
        path: "/dev/loop0".into(),
        major: 7,
        minor: 0,
        size: 131_072,
        sysfs: "/sys/block/loop0".into(),
        remote: None,
        part_of: None,
    };
    let pv = crate::disks::scan::Found {
        is_slow: false,
        device,
        size: 64 << 20,
        label: lvm2_format::Label::find(&head).unwrap(),
        identity: lvm2_format::Identity::find(&head).unwrap(),
        areas: Vec::new(),
    };
    let world = World { pvs: vec![pv], ..World::default() };
    let group = Group {
        unwritable: Vec::new(),
        vg,
        devices: vec![Some(0)],
        outdated: Vec::new(),
        replaced: Vec::new(),
        warnings: Vec::new(),
        unsafe_to_change: None,
        unsettled: false,
        is_foreign: false,
    };
    (world, group)
}

fn with(fake: &Fake, act: impl FnOnce(&mut Activation<'_>, &Vg) -> Result<()>) -> Result<()> {
    configured("", group(), fake, act)
}

fn configured(
    text: &str,
    (world, group): (World, Group),
    fake: &Fake,
    act: impl FnOnce(&mut Activation<'_>, &Vg) -> Result<()>,
) -> Result<()> {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("dm-7"), "").unwrap();
    let nodes = Nodes::new(dir.path().to_path_buf());
    let vg = Rc::clone(&group.vg);
    let conf = Conf::from_text(&format!("{text} global {{ locking_dir = {:?} }}", dir.path()));
    let mut activation = Activation {
        conf: &conf,
        mapper: fake,
        nodes: &nodes,
        world: &world,
        group: &group,
        cluster: None,
        accept_stale: None,
        has_equal_legs: false,
    };
    act(&mut activation, &vg)
}

#[test]
fn activation_creates_loads_and_resumes_in_this_order() {
    let fake = Fake::default();
    with(&fake, |activation, vg| activation.on(vg.lv("a").unwrap(), LvMode::Exclusive)).unwrap();
    assert_eq!(
        fake.steps(),
        ["create fx1-a", "load 0 16384 linear 7:0 2048", "load 16384 8192 linear 7:0 26624", "resume"]
    );
}

#[test]
fn a_volume_that_is_active_is_left_as_it_is() {
    let fake = Fake::default();
    with(&fake, |activation, vg| {
        activation.on(vg.lv("b-dash").unwrap(), LvMode::Exclusive)?;
        let steps = fake.steps().len();
        activation.on(vg.lv("b-dash").unwrap(), LvMode::Exclusive)?;
        assert_eq!(fake.steps().len(), steps);
        assert_eq!(fake.steps()[0], "create fx1-b--dash");
        Ok(())
    })
    .unwrap();
}

#[test]
fn a_read_only_volume_is_loaded_read_only() {
    let fake = Fake::default();
    with(&fake, |activation, vg| activation.on(vg.lv("u_under.dot+plus").unwrap(), LvMode::Exclusive)).unwrap();
    assert!(fake.steps().contains(&"read-only".to_owned()));
}

#[test]
fn a_volume_that_lvm_conf_leaves_to_others_gets_no_device() {
    let steps = |text: &str| {
        let fake = Fake::default();
        configured(text, group(), &fake, |activation, vg| activation.on(vg.lv("a").unwrap(), LvMode::Exclusive))
            .unwrap();
        fake.steps()
    };
    assert_eq!(steps(r#"activation { volume_list = ["@other", "fx1/b-dash"] }"#), [""; 0]);
    assert_eq!(steps("tags { other { } }"), [""; 0]);
    assert!(!steps(r#"activation { volume_list = ["fx1/a"] }"#).contains(&"read-only".to_owned()));
    assert!(steps(r#"activation { read_only_volume_list = ["fx1/a"] }"#).contains(&"read-only".to_owned()));
}

#[test]
fn what_stands_on_other_devices_is_not_taken_away_alone() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/golden/lvm/pvmove.vgcfgbackup");
    let moving = Rc::new(Vg::parse(&std::fs::read(path).unwrap()).unwrap());
    let fake = Fake::default();
    let (world, mut group) = group();
    group.vg = Rc::clone(&moving);
    let lv = moving.lv("p").unwrap();
    fake.create("v-p", &dm_uuid(&moving, lv)).unwrap();
    let refused = configured("", (world, group), &fake, |activation, _| {
        assert!(activation.off(lv).unwrap_err().message.contains("type pvmove, which vg-tool does not map"));
        activation.on(lv, LvMode::Exclusive)
    });
    assert!(refused.is_err());
    assert_eq!(fake.steps(), ["create v-p"]);
}

#[test]
fn a_device_whose_table_is_refused_does_not_stay() {
    let fake = Fake { refuse_load: true, ..Fake::default() };
    let stop = with(&fake, |activation, vg| activation.on(vg.lv("a").unwrap(), LvMode::Exclusive)).unwrap_err();
    assert!(stop.message.starts_with("fx1/a: the kernel refuses its device-mapper table"), "{}", stop.message);
    assert_eq!(fake.steps(), ["create fx1-a", "remove"]);
}

/// Activates and deactivates a new read-only volume. Returns the first word of each device-mapper call.
fn first_activation(zero: bool) -> Vec<String> {
    let volume = "u_under.dot+plus".into();
    let first = FirstActivation { volume, mode: LvMode::Exclusive, wipe: zero, zero, is_erased: false, yes: false };
    let fake = Fake::default();
    with(&fake, |activation, _| {
        first.run(activation, crate::args::say::Say::default())?;
        first.undo(activation)
    })
    .unwrap();
    fake.steps().iter().map(|step| step.split(' ').next().unwrap().to_owned()).collect()
}

#[test]
fn a_new_read_only_volume_is_writeable_until_its_old_data_is_erased() {
    let steps = first_activation(true);
    assert_eq!(
        steps,
        ["create", "load", "resume", "remove", "create", "load", "read-only", "resume", "remove"],
        "erased between the first resume and the first remove"
    );
    assert_eq!(first_activation(false), ["create", "load", "read-only", "resume", "remove"]);
}

#[test]
fn a_gate_gets_the_volumes_table_behind_it_once_and_goes_with_the_volume() {
    let fake = Fake::default();
    with(&fake, |activation, vg| {
        let lv = vg.lv("a").unwrap();
        assert_eq!(activation.gate(lv).unwrap_err().message, "Logical volume fx1/a is not active.");
        activation.on(lv, LvMode::Exclusive)?;
        let active = fake.steps().len();
        activation.gate(lv)?;
        activation.gate(lv)?;
        activation.off(lv)?;
        assert_eq!(
            fake.steps()[active..],
            [
                "create fx1-a-path",
                "load 0 16384 linear 7:0 2048",
                "load 16384 8192 linear 7:0 26624",
                "resume",
                "load 0 24576 multipath 3 queue_if_no_path queue_mode bio 0 1 1 round-robin 0 1 1 253:7 1",
                "resume",
                "remove",
                "remove",
            ]
        );
        Ok(())
    })
    .unwrap();
}

#[test]
fn an_active_volume_gets_a_new_table_and_so_does_its_gate() {
    let fake = Fake::default();
    with(&fake, |activation, vg| {
        let lv = vg.lv("a").unwrap();
        let shorter = lvm2_edit::resize_volume(vg.clone(), "a", 2, &[], &lvm2_edit::Alloc::default())?;
        activation.reload(&shorter, &shorter.lvs[0], false)?;
        assert_eq!(fake.steps(), [""; 0], "an inactive volume stays inactive");
        activation.on(lv, LvMode::Exclusive)?;
        fake.devices.borrow_mut().values_mut().for_each(|info| info.read_only = true);
        fake.log.take();
        activation.reload(&shorter, &shorter.lvs[0], false)?;
        assert_eq!(fake.steps(), ["load 0 16384 linear 7:0 2048", "read-only", "resume"]);
        activation.refresh(lv)?;
        activation.gate(lv)?;
        fake.log.take();
        activation.refresh(lv)?;
        assert_eq!(fake.steps(), [""; 0], "a gate of the right length is left alone");
        activation.reload(&shorter, &shorter.lvs[0], false)?;
        assert!(fake.steps()[2].starts_with("load 0 16384 multipath"), "{:?}", fake.steps());
        Ok(())
    })
    .unwrap();
}

fn with_snapshot(vg: &Vg) -> Vg {
    let [id, tie] = [1, 2].map(|byte| lvm2_format::Id::from_random([byte; 32]));
    let name = "s".into();
    let creation = (1, "h".into());
    let new =
        lvm2_edit::NewVolume { name, id, creation, extents: 1, alloc: lvm2_edit::Alloc::default(), tags: Vec::new() };
    lvm2_edit::create_snapshot(vg.clone(), "a", new, 8, tie, &lvm2_edit::allocatable(vg)).unwrap()
}

#[test]
fn only_a_read_only_origin_starts_without_a_valid_snapshot_whose_disk_is_missing() {
    let activate = |name: &str, is_writeable: bool| {
        let (mut world, mut group) = group();
        let sysfs = tempfile::tempdir().unwrap();
        std::fs::create_dir(sysfs.path().join("queue")).unwrap();
        std::fs::write(sysfs.path().join("queue/write_cache"), "write back\n").unwrap();
        world.pvs[0].device.sysfs = sysfs.path().into();

        let mut vg = lvm2_edit::set_clustered(with_snapshot(&group.vg), true, None);
        let id = lvm2_format::Id::from_random([3; 32]);
        vg.pvs.push(lvm2_format::Pv { key: "away".into(), id, ..vg.pvs[0].clone() });
        for lv in vg.lvs.iter_mut() {
            match (lv.name.as_str(), &mut lv.segments[0].mapping) {
                ("s", lvm2_format::Mapping::Striped { areas, .. }) => areas[0].on = "away".into(),
                ("a", _) => lv.status.set(lvm2_format::vg::LV_STATUS, "WRITE", is_writeable),
                _ => {}
            }
        }
        group.vg = Rc::new(vg);
        group.devices.push(None);
        let fake = Fake::default();
        let on = |activation: &mut Activation<'_>, vg: &Vg| activation.on(vg.lv(name).unwrap(), LvMode::Exclusive);
        configured("", (world, group), &fake, on).map(|()| fake.steps()).map_err(|stop| stop.message)
    };
    let steps = activate("a", false).unwrap();
    assert_eq!(steps[steps.len() - 3..], ["load 0 24576 snapshot-origin 253:7", "read-only", "resume"]);
    assert!(steps.iter().all(|step| !step.starts_with("create fx1-s")), "{steps:?}");
    for refused in [activate("s", false), activate("a", true)] {
        assert!(refused.unwrap_err().starts_with("Refusing activation of partial LV fx1/s."));
    }
}

#[test]
fn the_device_behind_a_gate_is_paused_while_a_snapshot_begins_and_the_gate_is_not() {
    let fake = Fake::default();
    with(&fake, |activation, vg| {
        let lv = vg.lv("a").unwrap();
        activation.on(lv, LvMode::Exclusive)?;
        activation.gate(lv)?;
        let later = with_snapshot(vg);
        fake.log.take();
        activation.reload(&later, &later.lvs[0], false)?;
        let steps = fake.steps();
        let last = ["load 0 24576 snapshot 253:7 253:7 P 8", "suspend fx1-a-path", "resume"];
        assert_eq!(steps[steps.len() - 5..], [&last[..], &["load 0 24576 snapshot-origin 253:7", "resume"]].concat());
        Ok(())
    })
    .unwrap();
}

#[test]
fn a_pool_starts_only_if_it_is_new_or_passes_the_check_that_lvm_conf_names() {
    let starts = |program: &str, metadata: u8| {
        let fake = Fake::default();
        // The fake reports no pool status, so the reload always fails. The test checks how far it gets.
        let text = format!("global/thin_check_executable = {program:?}");
        let stop = configured(&text, group(), &fake, |activation, vg| {
            std::fs::write(activation.conf.locking_dir().join("dm-7"), [metadata; 64]).unwrap();
            let [id, ids @ ..] = [1, 2, 3].map(|byte| lvm2_format::Id::from_random([byte; 32]));
            let name = "p".into();
            let creation = (1, "h".into());
            let alloc = lvm2_edit::Alloc::default();
            let new = lvm2_edit::NewVolume { name, id, creation, extents: 1, alloc, tags: Vec::new() };
            let chunk = None;
            let metadata = None;
            let spare = None;
            let discards = "passdown";
            let pool = lvm2_edit::NewPool { chunk, metadata, zeroes: true, is_apart: false, discards, ids, spare };
            let later = lvm2_edit::create_pool(vg.clone(), new, pool, &lvm2_edit::allocatable(vg))?;
            activation.reload(&later, later.lv("p").unwrap(), true)
        });
        let is_loaded = fake.steps().iter().any(|step| step.contains("thin-pool"));
        assert_ne!(stop.unwrap_err().message.starts_with("Check of pool fx1/p failed"), is_loaded);
        is_loaded
    };
    assert!(!starts("false", 1));
    assert!(starts("true", 1) && starts("false", 0) && starts("/nonexistent", 1) && starts("", 1));
}

#[test]
fn a_snapshot_with_a_gate_has_gates_below_it_and_the_snapshot_of_a_gated_origin_has_none() {
    let fake = Fake::default();
    let vg = with_snapshot(&group().1.vg);
    let gates = |name| {
        let lv = vg.lv(name).unwrap();
        let mut stack = stack::Stack::new(&vg, &fake);
        stack.new_gate = Some(lv);
        stack.volume(lv).unwrap();
        let possible = stack::possible(&vg, vg.root(lv));
        assert!(stack.layers.iter().map(|layer| possible.iter().position(|it| *it == layer.uuid).unwrap()).is_sorted());
        let gates = stack.layers.into_iter().filter(|layer| matches!(layer.table, stack::Table::Gate(_)));
        gates.map(|layer| layer.name).collect::<Vec<_>>()
    };
    assert_eq!(gates("s"), ["fx1-a-real", "fx1-s-cow", "fx1-s"]);
    assert_eq!(gates("a"), ["fx1-a"]);
}

#[test]
fn an_active_volume_does_not_go_on_with_a_disk_that_has_only_the_id_of_its_own() {
    let fake = Fake::default();
    with(&fake, |activation, vg| {
        let lv = vg.lv("a").unwrap();
        activation.on(lv, LvMode::Exclusive)?;
        let mut disks = fake.disks(&dm_uuid(vg, lv));
        *disks.get_mut("loop0").unwrap() = format!("{}+aB3dE5gH", vg.pvs[0].id).parse().unwrap();
        fake.note_disks(&dm_uuid(vg, lv), &disks).unwrap();
        fake.log.take();
        for refused in [activation.refresh(lv), activation.gate(lv)] {
            assert!(refused.unwrap_err().message.starts_with("fx1/a is active on a former disk"));
        }
        assert_eq!(fake.steps(), [""; 0]);
        activation.off(lv)?;
        activation.on(lv, LvMode::Exclusive)
    })
    .unwrap();
}

#[test]
fn an_open_volume_is_not_deactivated() {
    let fake = Fake::default();
    let stop = with(&fake, |activation, vg| {
        let lv = vg.lv("a").unwrap();
        activation.on(lv, LvMode::Exclusive)?;
        fake.devices.borrow_mut().values_mut().for_each(|info| info.open_count = 1);
        activation.off(lv)
    });
    assert_eq!(stop.unwrap_err().message, "Logical volume fx1/a in use.");
    assert!(!fake.steps().contains(&"remove".to_owned()));
}

#[test]
fn deactivating_what_is_not_active_is_done_already() {
    let fake = Fake::default();
    with(&fake, |activation, vg| activation.off(vg.lv("a").unwrap())).unwrap();
    assert_eq!(fake.steps(), [""; 0]);
}

#[test]
fn volumes_of_other_types_are_left_to_lvm2() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/golden/lvm/15-two-pv-all.text");
    let vg = Vg::parse(std::fs::read_to_string(path).unwrap().replace("\"raid1\"", "\"raid4\"").as_bytes()).unwrap();
    let refused = |name: &str| mappable(&vg, vg.lv(name).unwrap()).unwrap_err().message;
    assert!(refused("r1").contains("type raid4"));
    assert!(refused("pool_tdata").contains("part of another"));
    assert!(
        ["mir", "str", "org", "snap", "pool", "thin1"].iter().all(|name| mappable(&vg, vg.lv(name).unwrap()).is_ok())
    );
}

#[test]
fn in_a_clustered_group_what_has_no_write_cache_sends_its_flushes_to_the_sink() {
    let sysfs = tempfile::tempdir().unwrap();
    std::fs::create_dir(sysfs.path().join("queue")).unwrap();
    let (mut world, mut group) = group();
    world.pvs[0].device.sysfs = sysfs.path().into();
    let sink = || Ok((7, 5));
    let line = |world: &World, group: &Group| {
        let lv = &group.vg.lvs[0];
        let target = targets(world, group, lv, sink).unwrap().remove(0);
        (target.kind, target.params)
    };
    let (kind, place) = line(&world, &group);
    assert_eq!(kind, "linear");

    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/golden/lvm/01-single.vgcfgbackup");
    let text = std::fs::read_to_string(path).unwrap().replacen("\"RESIZEABLE\",", "\"RESIZEABLE\", \"CLUSTERED\",", 1);
    group.vg = Rc::new(Vg::parse(text.as_bytes()).unwrap());
    for (cache, wanted) in [
        ("write back\n", ("linear".to_owned(), place.clone())),
        ("write through\n", ("delay".to_owned(), format!("{place} 0 {place} 0 7:5 0 0"))),
    ] {
        std::fs::write(sysfs.path().join("queue/write_cache"), cache).unwrap();
        assert_eq!(line(&world, &group), wanted);
    }
}

#[test]
fn no_table_has_the_former_numbers_of_an_aoe_disk() {
    let sysfs = tempfile::tempdir().unwrap();
    let (mut world, group) = group();
    let folder = sysfs.path().join("etherd!e0.1");
    let device = &mut world.pvs[0].device;
    device.sysfs = folder.clone();
    device.major = 152;
    device.minor = 16;
    device.remote = transport::Disk::of(&folder);
    let is_mapped = || targets(&world, &group, &group.vg.lvs[0], || Ok((7, 5))).is_ok();
    assert!(!is_mapped(), "it is gone");
    std::fs::create_dir(&folder).unwrap();
    for (numbers, wanted) in [("152:16\n", true), ("152:32\n", false)] {
        std::fs::write(folder.join("dev"), numbers).unwrap();
        assert_eq!(is_mapped(), wanted, "{numbers}");
    }
}

#[test]
fn a_striped_volume_without_a_write_cache_has_a_sink_and_every_sector_in_its_place() {
    let places = [("152:0".to_owned(), 2048), ("152:16".to_owned(), 4096)];
    let lines = |sectors, sink| {
        let text = |it: Target| format!("{} {} {} {}", it.start, it.length, it.kind, it.params);
        table::lines(sectors, &places, 128, sink, false).into_iter().map(text).collect::<Vec<_>>()
    };
    assert_eq!(lines(8192..24576, None), ["8192 16384 striped 2 128 152:0 2048 152:16 4096"]);
    let wanted = [
        "8192 128 delay 152:0 2048 0 152:0 2048 0 7:5 0 0",
        "8320 128 delay 152:16 4096 0 152:16 4096 0 7:5 0 0",
        "8448 16128 striped 2 128 152:0 2176 152:16 4224",
    ];
    assert_eq!(lines(8192..24576, Some((7, 5))), wanted);
    assert_eq!(lines(8192..8448, Some((7, 5))), wanted[..2]);
}
