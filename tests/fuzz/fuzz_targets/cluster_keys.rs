//! The values of the cluster's keys for mirrored volumes, lockspaces and the planner: any text is a record or an error,
//! and a record that was read reads back the same.
#![no_main]

use libfuzzer_sys::fuzz_target;
use nines_proto::ctl::{KeyEntry, LockState, Status};
use nines_proto::records::mirrors::Mirror;
use nines_proto::records::stalls::Stall;
use nines_proto::records::unreadable::Unreadable;
use nines_proto::records::{Order, dlm};
use nines_sys::dm::Target;
use replica::host_raid::Top;
use xen_plan::Situation;

fuzz_target!(|text: &str| {
    if let Ok(mirror) = serde_json::from_str::<Mirror>(text) {
        let _ = mirror.with_only(&vec![true; mirror.legs.len()], 1);
        let again: Mirror = serde_json::from_str(&serde_json::to_string(&mirror).unwrap()).expect("it was written");
        assert_eq!(again.parts().collect::<Vec<_>>(), mirror.parts().collect::<Vec<_>>());
    }
    if let Ok(entries) = serde_json::from_str::<Vec<KeyEntry>>(text) {
        let _ = dlm::read(&entries);
        Unreadable::all(&entries).values().for_each(|record| drop(record.ranges()));
    }
    if let Ok((status, entries, locks)) = serde_json::from_str::<(Status, Vec<KeyEntry>, Vec<LockState>)>(text) {
        let mut situation = Situation::read(&status, &entries, &locks);
        let _ = (situation.rebuilds(1, None), situation.spread(), situation.exposures());
    }
    let _ = (serde_json::from_str::<Order>(text), serde_json::from_str::<Vec<Stall>>(text));
    let _ = nines_cli::pulse::Beat::parse(text);
    let _ = replica::counters::areas(text);
    // The kernel's lines about a mirrored volume.
    let (table, status) = text.split_once('\n').unwrap_or((text, text));
    for kind in ["raid", "mirror", "linear"] {
        let target = |params: &str| [Target { start: 0, length: 8, kind: kind.into(), params: params.into() }];
        let _ = Top::read(&target(table), &target(status));
    }
});
