//! A disk in xl's notation: any text is a disk or an error, and what xl is given reads back as the same disk.
#![no_main]

use libfuzzer_sys::fuzz_target;
use xen_host::disk::Disk;

fuzz_target!(|text: &str| {
    let Ok(mut disk) = Disk::parse(text) else { return };
    let again = Disk::parse(&disk.specification).expect("what xl is given is read");
    assert_eq!((again.path(), &again.vdev), (disk.path(), &disk.vdev));
    if disk.path().is_some() {
        disk.point_to("/dev/vg/x");
        assert_eq!(Disk::parse(&disk.specification).expect("still a disk").path(), disk.path());
    }
});
