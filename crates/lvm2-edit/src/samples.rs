//! Groups and volumes for tests.

use lvm2_format::{Id, Pv, Vg};

use crate::{Alloc, NewVolume};

/// One physical volume of 15 extents of 4 MiB, with volumes on it. Extents 6 to 14 are free.
pub fn group() -> Vg {
    Vg::parse(include_bytes!("../../../tests/golden/lvm/01-single.vgcfgbackup")).unwrap()
}

/// A group with `count` empty disks of 15 extents.
pub fn empty_group(count: usize) -> Vg {
    let vg = group();
    let pv = |at: u8| Pv { key: format!("pv{at}"), id: Id::from_random([at; 32]), ..vg.pvs[0].clone() };
    Vg { pvs: (0..).map(pv).take(count).collect(), lvs: Default::default(), ..vg }
}

/// A volume whose id is made from `number`.
pub fn new_volume(name: &str, number: u8, extents: u64) -> NewVolume {
    let id = Id::from_random([number; 32]);
    let creation = (1, "h".into());
    NewVolume { name: name.into(), id, creation, extents, alloc: Alloc::default(), tags: Vec::new() }
}
