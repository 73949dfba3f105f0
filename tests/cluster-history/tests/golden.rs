//! Checks stored records, and compares the printed reports with the expected ones.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Runs `cluster-history check` on the records in a directory below `tests/golden`. Returns its exit status and output.
fn checked(name: &str) -> (i32, String) {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(name);
    let output = Command::new(env!("CARGO_BIN_EXE_cluster-history")).arg("check").arg(directory).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap() + &String::from_utf8(output.stderr).unwrap();
    (output.status.code().unwrap(), text)
}

fn golden(name: &str, file: &str) -> String {
    let path: PathBuf = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(name).join(file);
    std::fs::read_to_string(path).unwrap()
}

#[test]
fn a_recorded_good_history_is_linearizable() {
    assert_eq!(checked("good"), (0, golden("good", "report")));
}

#[test]
fn two_holders_at_once_are_shown_with_their_operations() {
    assert_eq!(checked("two-inside"), (1, golden("two-inside", "report")));
}

#[test]
fn a_lost_write_is_shown_with_the_operations_around_it() {
    assert_eq!(checked("lost-write"), (1, golden("lost-write", "report")));
}

#[test]
fn a_reader_that_stops_early_is_no_error() {
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/good");
    let mut command = Command::new(env!("CARGO_BIN_EXE_cluster-history"));
    let output = command.arg("check").arg(directory).stdout(writer).stderr(Stdio::piped()).output().unwrap();
    assert_eq!((output.status.code(), String::from_utf8_lossy(&output.stderr).as_ref()), (Some(0), ""));
}

#[test]
fn a_damaged_line_is_named() {
    let (status, text) = checked("damaged");
    assert_eq!(status, 2);
    assert!(text.contains("a.history: line 2: "), "{text}");
}
