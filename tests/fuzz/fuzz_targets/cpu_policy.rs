//! What xen-cpuid prints: any text is a processor or an error, and a processor reads back from its JSON.
#![no_main]

use libfuzzer_sys::fuzz_target;
use xen_host::processor::policy;

fuzz_target!(|text: &str| {
    let _ = policy::domain(text, 1).map(|features| (features.names(), features.hiding_line()));
    let Ok(host) = policy::host(text) else { return };
    let again = serde_json::from_str(&serde_json::to_string(&host).expect("it has a JSON form"));
    assert_eq!(again.ok(), Some(host));
});
