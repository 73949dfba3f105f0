//! A message to a twin, and a journal of held writes, from any bytes. What is read is written and read again.
#![no_main]

use libfuzzer_sys::fuzz_target;
use xen_standby::disks::journal::{batches, entry};
use xen_standby::message::{Start, decode};

fuzz_target!(|bytes: &[u8]| {
    let _ = serde_json::from_slice::<Start>(bytes);
    for batch in decode(bytes).and_then(|(_, journal)| batches(journal, 4).ok()).unwrap_or_default() {
        let again: Vec<u8> = batch.iter().flat_map(|(place, sector)| entry(*place, sector)).collect();
        assert_eq!(batches(&again, 4).unwrap(), [batch]);
    }
});
