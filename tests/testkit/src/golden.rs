//! Reads golden files that the tests of several crates need.

/// A disk from `tests/golden/md`. The README there describes the files.
///
/// # Panics
/// The file is missing or damaged.
#[must_use]
pub fn md_disk(name: &str) -> Vec<u8> {
    let path = format!("{}/../golden/md/{name}.hex", env!("CARGO_MANIFEST_DIR"));
    let text = std::fs::read_to_string(path).unwrap();
    let mut lines = text.lines();
    let mut disk = vec![0; lines.next().unwrap().parse().unwrap()];
    for (offset, digits) in lines.map(|line| line.split_once(' ').unwrap()) {
        for (at, byte) in (0..digits.len()).step_by(2).zip(&mut disk[offset.parse().unwrap()..]) {
            *byte = u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
        }
    }
    disk
}
