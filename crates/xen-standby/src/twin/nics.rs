//! Waits for a twin's NICs after a failover.

use std::fs;
use std::time::Duration;

use nines_sys::poll::Polling;

/// The longest wait of [`await_carrier`]. A guest without a driver for its NICs never connects them.
const CARRIER_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Waits until the guest with this `id` has connected its NICs. The programs that follow a start would delay that.
pub fn await_carrier(id: u32) {
    let polling = Polling::new(CARRIER_TIMEOUT, POLL_INTERVAL);
    for nic in crate::packets::nics(id).unwrap_or_default() {
        let carrier = format!("/sys/class/net/{nic}/carrier");
        polling.until(|| !fs::read(&carrier).is_ok_and(|text| text == b"0\n"));
    }
}
