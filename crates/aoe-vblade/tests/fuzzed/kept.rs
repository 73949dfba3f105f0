//! Reads any text as the saved state of a target, and as a request to the control socket. If the state is accepted, it
//! does not change when it is saved and restored again. If it is refused, the target has not changed.

use aoe_vblade::ata::Disk;
use aoe_vblade::state_files::SavedTarget;
use aoe_vblade::target::{InvalidState, Kept, Settings, Target};
use nines_proto::aoe::control::Request;
use nines_proto::aoe::{Address, Shelf, Slot};
use nines_proto::mac::Mac;

pub fn run(input: &[u8]) {
    if let Ok(request) = serde_json::from_slice::<Request>(input) {
        let text = serde_json::to_vec(&request).expect("strings");
        assert_eq!(serde_json::from_slice::<Request>(&text).expect("what was just written"), request);
    }
    if let Ok(kept) = serde_json::from_slice::<Kept>(input) {
        check(|target| target.restore(&kept));
    }
    if let Ok(saved) = serde_json::from_slice::<SavedTarget>(input) {
        let given = [Mac([2, 0, 0, 0, 0, 0x10])];
        check(|target| saved.restore(target, &[]));
        check(|target| saved.restore(target, &given));
    }
}

fn check(restore: impl Fn(&mut Target) -> Result<(), InvalidState>) {
    let disk = Disk { sectors: 40, read_only: false, trim: true, identify: Box::new([0; 512]) };
    let address = Address { shelf: Shelf(7), slot: Slot(3) };
    let mac = Mac([2, 0, 0, 0, 0, 1]);
    let mask = Vec::new();
    let settings = Settings { address, mac, mtu: 1500, buffers: 64, disk, mask, network_edits: true };
    let mut target = Target::new(settings).expect("an empty mask");
    let before = target.kept();
    if restore(&mut target).is_err() {
        assert_eq!(target.kept(), before);
        return;
    }
    let again = target.kept();
    target.restore(&again).expect("its own state");
    assert_eq!(target.kept(), again);
    assert!(target.denied().is_sorted());
    let text = serde_json::to_vec(&again).expect("strings");
    assert_eq!(serde_json::from_slice::<Kept>(&text).expect("what was just written"), again);
}
