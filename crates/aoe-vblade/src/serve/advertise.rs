//! Advertisements: unsolicited config answers, which tell hosts that an export exists.

use nines_proto::mac::Mac;

use super::exports::Exports;
use crate::interface::{InterfaceId, Interfaces};

/// Advertises the exports of an interface, if it is up. This also tells the hosts how many sectors a frame carries.
/// `buffer` is used to build the frames.
pub(super) fn advertise(exports: &mut Exports, interfaces: &mut Interfaces, id: InterfaceId, buffer: &mut [u8]) {
    let Some(interface) = interfaces.get_mut(id) else { return };
    let Some(link) = interface.link().filter(|link| link.running) else { return };
    for at in 0..exports.served().len() {
        let (_, export) = exports.served()[at];
        let export = &mut exports[export];
        if !export.interfaces().contains(&id) {
            continue;
        }
        let target = &mut export.target;
        target.set_link(Mac(link.address), link.mtu);
        for to in target.audience() {
            let length = target.advertise(*to, buffer);
            // A lost advertisement does no harm, because initiators query for targets every minute.
            interface.send_now(&buffer[..length]);
        }
    }
}
