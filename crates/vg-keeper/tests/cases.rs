//! Runs the files in `cases`. In each, the domain `app` runs on n2, with one copy on n1 and one on n2. A line says in
//! which second something happens or, with `->`, what n2's vg-keeper decides. Any other decision fails the test.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use md_format::Superblock;
use nines_proto::records::copies::{Copy, Entry, Record, State};
use replica::gate::Gate;
use vg_keeper::decide::cluster_view::Known;
use vg_keeper::decide::gates::{Domain, Seen, Step};
use vg_keeper::decide::rounds::{Gates, Rounds};
use vg_keeper::decide::silent_disks::{DiskState, SilentDisk, is_cut_off};

/// With `aoe_deadsecs=8` the driver gives a disk up after this many seconds.
const DRIVER: u64 = 9;

#[derive(Default)]
struct World {
    keeper: Rounds,
    record: Record,
    /// The gates of n2. Each copy is named after its host.
    gates: Gates,
    n1: String,
    is_alone: bool,
    is_exposed: bool,
    /// The disk of a third host is silent together with that of n1.
    has_third: bool,
    /// Since when the disk of n1 is silent.
    silent: Option<u64>,
    /// Whether the guest is resyncing the copy on n1, and whether the guest has dropped that copy.
    fills: bool,
    dropped: bool,
}

impl World {
    fn new() -> Self {
        let mut world = Self::default();
        for host in ["n1", "n2"] {
            world.record.copies.push(Copy {
                id: host.into(),
                home: host.into(),
                state: State::InSync,
                ..Copy::default()
            });
            world.attach(host);
        }
        world
    }

    fn attach(&mut self, host: &str) {
        let gate = Gate { size: 0, id: host.into(), path: (0, 0), failed: false, holds: true };
        self.gates.insert(host.into(), Seen { gate, home: Some(host.into()), ..Seen::default() });
    }

    fn happen(&mut self, second: u64, event: &str) {
        match event {
            "the disk is silent" => self.silent = Some(second),
            "all disks of other hosts are silent" => (self.silent, self.has_third) = (Some(second), true),
            "the disk answers" => self.silent = None,
            "the disk has a mounted volume" => self.is_exposed = true,
            "n1 is lost" | "n1 is fenced" | "n1 is a member" => self.n1 = event.into(),
            "no majority" | "majority" => self.is_alone = event != "majority",
            "the guest fills the copy" => (self.fills, self.dropped) = (true, false),
            "the copy is full" => self.fills = false,
            _ => panic!("unknown event: {event}"),
        }
    }

    fn known(&self) -> Known {
        let entry = Entry { domain: "app".into(), revision: 1, record: self.record.clone() };
        let n1_if = |state| (self.n1 == state).then(|| "n1".to_owned()).into_iter().collect();
        Known {
            domains: vec![Domain { entry, generation: 0 }],
            lost: n1_if("n1 is lost"),
            fenced: n1_if("n1 is fenced"),
            members: ["n1", "n3"]
                .into_iter()
                .filter(|host| !self.n1.starts_with(host) || self.n1 == "n1 is a member")
                .map(Into::into)
                .collect(),
            owners: BTreeMap::from([("mac".into(), "n1".into()), ("third".into(), "n3".into())]),
            ..Known::default()
        }
    }

    /// Returns whether vg-keeper has failed the disk.
    fn watch_disk(&mut self, second: u64) -> bool {
        let known = self.known();
        let (Some(since), Some(seen)) = (self.silent, self.gates.get_mut("n1")) else { return false };
        let disk = SilentDisk {
            owner: "mac".into(),
            silent_for: Duration::from_secs(second - since),
            has_ungated_user: self.is_exposed,
        };
        let is_dead = !seen.gate.failed && disk.is_dead(&known);
        seen.gate.failed |= is_dead || second >= since + DRIVER;
        is_dead
    }

    fn round(&mut self, second: u64) -> Vec<String> {
        let now = Duration::from_secs(second);
        self.keeper.learn(now, Some((self.known(), !self.is_alone)));
        let is_up = self.silent.is_none_or(|since| second < since + DRIVER);
        let disks = [
            DiskState { owner: "mac".into(), is_up },
            DiskState { owner: "third".into(), is_up: is_up || !self.has_third },
        ];
        self.keeper.note_cut_off(now, is_cut_off(&self.known(), &disks));
        for (host, seen) in &mut self.gates {
            let is_own = host == "n2";
            let roles = vec![if is_own && self.dropped { 0xfffe } else { 0 }, 1];
            let number = is_own.into();
            let is_resyncing = !is_own && self.fills;
            let superblock = Superblock { level: 1, members: 2, number, roles, is_resyncing, ..Superblock::default() };
            seen.superblock = (is_own || self.silent.is_none()).then_some(superblock);
            seen.tried = self.keeper.was_tried(now, &seen.gate, Some(host));
        }
        let steps = self.keeper.steps(now, second, &self.gates, &BTreeMap::new());
        steps.into_iter().filter_map(|step| self.perform(now, step)).collect()
    }

    /// Performs a step, and returns its line for the case file. `None`: the guest and in-sync copies are unaffected.
    fn perform(&mut self, now: Duration, step: Step) -> Option<String> {
        let current = |record: &Record| {
            record.copies.iter().filter(|copy| copy.is_in_sync()).map(|copy| &*copy.id).collect::<Vec<_>>().join(" ")
        };
        match step {
            Step::Record { record, .. } => {
                let before = current(&std::mem::replace(&mut self.record, record));
                (before != current(&self.record)).then(|| format!("record {}", current(&self.record)))
            }
            Step::Fail { id } => {
                self.gates.get_mut(&id)?.gate.holds = false;
                self.dropped = true;
                Some(format!("let go {id}"))
            }
            Step::Revive { ids } => {
                self.keeper.revived(now, &ids);
                self.silent.is_none().then(|| self.attach("n1")).map(|()| "open the gate".into())
            }
            Step::Heal { domain } => {
                self.keeper.heals(now, &domain);
                self.keeper.healed(self.silent.map(|_| "silent"));
                self.gates.remove("n1");
                Some(self.silent.is_none().then(|| self.attach("n1")).map_or("try to attach", |()| "attach").into())
            }
            Step::Pause { .. } => Some("pause".into()),
            Step::Resume { .. } => Some("resume".into()),
        }
    }
}

#[test]
fn each_case_ends_with_the_decisions_that_it_lists() {
    for file in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cases")).unwrap() {
        let path = file.unwrap().path();
        let text = fs::read_to_string(&path).unwrap();
        let listed: Vec<_> = text.lines().filter(|line| !line.starts_with('#')).collect();
        let mut world = World::new();
        let mut happened = Vec::new();
        for second in 0..300 {
            let events = listed.iter().filter_map(|line| line.strip_prefix(&format!("{second} ")));
            for event in events.filter(|event| !event.starts_with("->")) {
                world.happen(second, event);
                happened.push(format!("{second} {event}"));
            }
            happened.extend(world.watch_disk(second).then(|| format!("{second} -> fail the disk")));
            happened.extend((0..4).flat_map(|_| world.round(second)).map(|step| format!("{second} -> {step}")));
        }
        assert_eq!(happened, listed, "{}", path.display());
    }
}
