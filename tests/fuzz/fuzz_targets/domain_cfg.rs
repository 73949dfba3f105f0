//! A domain file: any bytes are a domain or an error, and what is written for xl reads back as
//! the same domain.
#![no_main]

use libfuzzer_sys::fuzz_target;
use xen_host::domain::Domain;
use xen_host::file::{edit_strings, parse};

fuzz_target!(|bytes: &[u8]| {
    let text = String::from_utf8_lossy(bytes);
    assert_eq!(edit_strings(&text, |_, _| None), text);
    edit_strings(&text, |key, old| Some(format!("{key}{old}")));
    let Ok(file) = parse(bytes) else { return };
    let Ok(domain) = Domain::resolve(&file, |path| !path.to_string_lossy().contains("initrd")) else { return };
    let again = parse(domain.to_xl().as_bytes()).expect("xl's own configuration is read");
    let again = Domain::resolved(&again).expect("and resolves");
    assert_eq!((again.to_xl(), again.disks), (domain.to_xl(), domain.disks));
});
