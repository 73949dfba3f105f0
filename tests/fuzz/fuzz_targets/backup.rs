//! Both formats of a backup, restic's list of snapshots, a policy, and a map of changes.
#![no_main]

use backup_store::catalog::Catalog;
use backup_store::contents::Contents;
use backup_store::pieces::Index;
use backup_store::stream;
use libfuzzer_sys::fuzz_target;

fn read(bytes: &[u8]) {
    let mut first = bytes;
    let mut second = bytes;
    if let Ok((contents, _)) = Contents::read(&mut first, stream::VERSION) {
        let _ = (contents.summary(), stream::read_volume(&mut first, &contents.volumes[0], &mut |_, _| Ok(())));
    }
    if let Ok(index) = Index::read(&mut second) {
        let _ = index.read_volume(0, &mut &bytes[bytes.len() / 2..], &mut |_, _| Ok(()));
    }
}

fuzz_target!(|bytes: &[u8]| {
    read(bytes);
    // A fuzzer does not find the checksum of a table of contents.
    if let Some(Ok(contents)) = serde_json::Deserializer::from_slice(bytes).into_iter::<Contents>().next() {
        [1, 2]
            .into_iter()
            .filter_map(|version| contents.encode(version).ok())
            .for_each(|head| read(&[&head[..], bytes].concat()));
    }
    if let Ok(catalog) = Catalog::parse(bytes) {
        let _ = (catalog.find("a", None).map(|it| catalog.is_suspect(it)), catalog.tags("a", "a", None));
    }
    let text = String::from_utf8_lossy(bytes);
    let _ = (backup_store::keep::Keep::parse(&text), replica::changes::Map::parse(&text).map(|map| map.has(u64::MAX)));
});
