//! The messages of a command that runs on another host: any bytes are a message or an error, and a message reads back.
#![no_main]

use libfuzzer_sys::fuzz_target;
use xen_domctl::{ToClient, ToServer};

fuzz_target!(|bytes: &[u8]| {
    if let Ok(message) = ToServer::decode(bytes) {
        assert_eq!(ToServer::decode(&message.encode()), Ok(message));
    }
    if let Ok(message) = ToClient::decode(bytes) {
        assert_eq!(message.encode(), bytes);
    }
});
