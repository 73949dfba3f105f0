//! Tells a failure from the other events of device-mapper. The kernel also wakes vg-keeper for each new table, ten times for
//! the start of one volume. A round for each of those would read all volumes, and take CPU time from a failover.

use std::collections::BTreeMap;
use std::io;

use nines_sys::dm::{Control, Listed};
use replica::host_raid::{Health, LEGS, Top};

/// The count of events of each device that has had any, by its uuid.
#[derive(Debug, Default)]
pub struct Events(BTreeMap<String, u32>);

impl Events {
    /// Whether anything may have failed since the last call. Any later event makes `control` readable.
    pub fn has_failure(&mut self, control: &Control) -> io::Result<bool> {
        control.await_event()?;
        let changed = self.note(control.list()?);
        // A raid1 also reports the end of a resync.
        Ok(!changed.iter().all(|uuid| is_raid_without_failed_leg(control, uuid)))
    }

    /// Returns the uuids of the devices that have new events.
    fn note(&mut self, devices: Vec<Listed>) -> Vec<String> {
        let former = std::mem::take(&mut self.0);
        for device in devices {
            if let Some(uuid) = device.uuid
                && device.events > 0
            {
                self.0.insert(uuid, device.events);
            }
        }
        self.0.iter().filter(|(uuid, count)| former.get(*uuid) != Some(count)).map(|(uuid, _)| uuid.clone()).collect()
    }
}

fn is_raid_without_failed_leg(control: &Control, uuid: &str) -> bool {
    let Some(id) = uuid.strip_prefix("LVM-").and_then(|rest| rest.strip_suffix(LEGS)) else { return false };
    let Some(top) = Top::of(control, id) else { return false };
    top.is_raid && top.parts.values().all(|health| *health != Health::Dead)
}

#[test]
fn a_new_device_is_no_news_unless_it_has_had_an_event() {
    let mut events = Events::default();
    let mut news = |devices: &[(&str, u32)]| {
        let listed = |(uuid, events): &(&str, u32)| Listed {
            major: 0,
            minor: 0,
            name: String::new(),
            uuid: Some((*uuid).into()),
            events: *events,
        };
        events.note(devices.iter().map(listed).collect()).concat()
    };
    assert_eq!(news(&[("a", 0), ("b", 2)]), "b");
    assert_eq!(news(&[("a", 0), ("b", 2), ("c", 0)]), "");
    assert_eq!(news(&[("a", 1), ("b", 1)]), "ab", "b was made again, and has failed");
}
