//! Compares the target with a reference model that was written from the protocol specification. Both get the same
//! sequence of frames and administrator commands; every answer and every byte of the disk must be the same. A property
//! test, the fuzzer and the test of the fuzzer's corpus use this module.

use aoe_vblade::ata::{Disk, Failure};
use aoe_vblade::target::{ANSWER, Pending, Settings, Step, Target};
use nines_proto::aoe::{Address, Shelf, Slot};
use nines_proto::mac::Mac;

mod reference;

use reference::Reference;

/// The largest size of the disk.
pub const SECTORS: usize = 40;
const TARGET: [u8; 6] = [2, 0, 0, 0, 0, 1];
const FIRMWARE: [u8; 2] = [0, 1];

/// The options of a target.
#[derive(Debug, Clone, Copy, Default)]
pub struct Setup {
    pub read_only: bool,
    pub trims: bool,
    pub network_edits: bool,
}

/// What happens to a target.
#[derive(Debug, Clone)]
pub enum Event {
    /// The target receives these bytes as a frame.
    Frame(Vec<u8>),
    /// The administrator denies a host.
    Deny([u8; 6]),
    /// The administrator admits a denied host again.
    Admit([u8; 6]),
    /// The administrator puts a host on the mask list.
    Mask([u8; 6]),
    /// The administrator takes a host off the mask list.
    Unmask([u8; 6]),
    /// The MTU of the interface changes to this value.
    Link(usize),
    /// The size of the disk changes to this value, from 1 to [`SECTORS`] sectors.
    Resize(usize),
    /// With `true`, all further disk requests fail. With `false`, they succeed again.
    Broken(bool),
    /// Sets whether SMART reports that the disk is failing.
    Failing(bool),
    /// The target ends, and a new target restores its state.
    Restart,
}

/// Applies the events to the target and to the model, and compares them after each event.
///
/// # Panics
/// The target and the model differ.
pub fn run(setup: Setup, events: &[Event]) {
    let mut model = Reference::new(setup);
    let target = target(&model);
    let disk = model.disk.clone();
    let mut real = Real { target, disk, sectors: SECTORS, broken: false, buffer: vec![0; ANSWER] };
    for event in events {
        match event {
            Event::Frame(frame) => {
                let wanted = model.answer(frame);
                let got = real.answer(frame).map(<[u8]>::to_vec);
                assert_eq!(got, wanted, "the answer to {frame:02x?}");
                let echo = got.and_then(|answer| real.answer(&answer));
                assert_eq!(echo, None, "an answer to an answer");
            }
            other => happen(other, &mut model, &mut real),
        }
        assert!(real.disk == model.disk, "the disk differs after {event:02x?}");
    }
}

/// The target that is tested, with its disk.
struct Real {
    target: Target,
    disk: Vec<u8>,
    sectors: usize,
    broken: bool,
    buffer: Vec<u8>,
}

impl Real {
    /// Gives a frame to the target, carries out its decision, and returns its answer.
    fn answer(&mut self, frame: &[u8]) -> Option<&[u8]> {
        // Fill the buffer, so that a part of the answer that the target has not written is noticed.
        self.buffer[..2048].fill(0xee);
        let size = self.sectors * 512;
        let place = |first: u64, sectors: u64| {
            let [from, to] = [first, first + sectors].map(|sector| usize::try_from(sector).expect("small") * 512);
            assert!(from < to && to <= size, "{sectors} sectors at {first}");
            from..to
        };
        let length = match self.target.decide(frame, &mut self.buffer) {
            Step::Ignore(_) => return None,
            Step::Answer(length) => length,
            Step::Read(extent, pending) => {
                let at = place(extent.first, extent.sectors.into());
                if !self.broken {
                    pending.data(&mut self.buffer).copy_from_slice(&self.disk[at]);
                }
                self.finish(pending, Failure::UNREADABLE)
            }
            Step::Write(extent, data, pending) => {
                let at = place(extent.first, extent.sectors.into());
                if !self.broken {
                    self.disk[at].copy_from_slice(data);
                }
                self.finish(pending, Failure::FAULT)
            }
            Step::Trim(ranges, pending) => {
                for range in ranges.iter() {
                    let at = place(range.first, range.sectors.into());
                    if !self.broken {
                        self.disk[at].fill(0);
                    }
                }
                self.finish(pending, Failure::FAULT)
            }
            Step::Flush(pending) => self.finish(pending, Failure::FAULT),
        };
        Some(&self.buffer[..length])
    }

    fn finish(&mut self, pending: Pending, failure: Failure) -> usize {
        pending.finish(if self.broken { Err(failure) } else { Ok(()) }, &mut self.buffer)
    }
}

/// Applies an event other than a frame to both the target and the model.
fn happen(event: &Event, model: &mut Reference, real: &mut Real) {
    match *event {
        Event::Frame(_) => {}
        Event::Deny(mac) => {
            real.target.deny(Mac(mac));
            model.denied.push(mac);
        }
        Event::Admit(mac) => {
            real.target.admit(Mac(mac));
            model.denied.retain(|denied| *denied != mac);
        }
        Event::Mask(mac) => {
            let mask = real.target.mask_with(&[Mac(mac)], &[]);
            assert_eq!(mask.is_ok(), model.masked(mac), "room on the mask list");
            mask.iter().for_each(|mask| real.target.set_mask(mask));
        }
        Event::Unmask(mac) => {
            let mask = real.target.mask_with(&[], &[Mac(mac)]).expect("room for one less");
            real.target.set_mask(&mask);
            model.mask.retain(|masked| *masked != mac);
        }
        Event::Link(mtu) => {
            real.target.set_link(Mac(TARGET), mtu);
            model.mtu = mtu;
        }
        Event::Resize(sectors) => {
            model.sectors = sectors;
            real.sectors = sectors;
            real.target.set_disk(disk(model));
        }
        Event::Broken(broken) => (model.broken, real.broken) = (broken, broken),
        Event::Failing(failing) => {
            real.target.set_failing(failing);
            model.failing = failing;
        }
        Event::Restart => {
            let kept = real.target.kept();
            real.target = target(model);
            real.target.restore(&kept).expect("what a target kept");
            assert_eq!(real.target.kept(), kept);
            model.failing = false;
        }
    }
}

fn disk(model: &Reference) -> Disk {
    let Setup { read_only, trims: trim, .. } = model.setup;
    Disk { sectors: model.sectors as u64, read_only, trim, identify: Box::new([0x1d; 512]) }
}

fn target(model: &Reference) -> Target {
    let settings = Settings {
        address: Address { shelf: Shelf(7), slot: Slot(3) },
        mac: Mac(TARGET),
        mtu: model.mtu,
        buffers: 64,
        disk: disk(model),
        mask: Vec::new(),
        network_edits: model.setup.network_edits,
    };
    Target::new(settings).expect("an empty mask")
}
