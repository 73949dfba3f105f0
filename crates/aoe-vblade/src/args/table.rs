//! A table of exports, such as `/etc/aoe.exports`. Each line describes an export as the command line does. Blank lines
//! are skipped, and so is everything after a `#` that begins a word. A word with blanks is written in double quotes.

use std::ffi::OsString;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use anyhow::{Context, bail};
use nines_cli::words;

use super::{ExportOptions, Given, UsageError};

/// The longest table, in bytes. A table with [`MOST`] exports is usually far shorter.
const LONGEST: u64 = 1 << 20;
/// The largest number of exports in a table.
pub const MOST: usize = 1024;

/// Reads a table.
///
/// # Errors
/// The file cannot be read, or a line is wrong. The error names the first wrong line.
pub fn read(path: &Path) -> anyhow::Result<Vec<ExportOptions>> {
    let what = || path.display().to_string();
    let mut bytes = Vec::new();
    File::open(path).and_then(|file| file.take(LONGEST + 1).read_to_end(&mut bytes)).with_context(what)?;
    if bytes.len() as u64 > LONGEST {
        bail!("{}: over {LONGEST} bytes", what());
    }
    parse(&nines_cli::decode(&bytes)).with_context(what)
}

fn parse(text: &str) -> anyhow::Result<Vec<ExportOptions>> {
    let mut exports: Vec<ExportOptions> = Vec::new();
    let mut lines: Vec<usize> = Vec::new();
    for (line, number) in text.lines().zip(1..) {
        let place = || format!("line {number}");
        let words = words(line).with_context(place)?;
        if words.is_empty() {
            continue;
        }
        let export = export(words).with_context(place)?;
        let known = exports.iter().position(|known| known.address == export.address);
        if let Some(first) = known.map(|at| lines[at]) {
            bail!("line {number}: {} is exported by line {first} already", export.address);
        }
        if exports.len() == MOST {
            bail!("line {number}: more than {MOST} exports; start another aoe-vblade for the rest");
        }
        exports.push(export);
        lines.push(number);
    }
    Ok(exports)
}

fn export(words: Vec<OsString>) -> anyhow::Result<ExportOptions> {
    let mut given = Given::default();
    let described = |UsageError(message): UsageError| {
        anyhow::Error::msg(message.unwrap_or_else(|| "expected `shelf slot netif filename' and options".into()))
    };
    let other = given.take(words).map_err(described)?;
    if other.is_some() || given.config.is_some() || given.process != super::Process::default() {
        bail!("has an option that applies to all exports: move that option from the table to the command line");
    }
    given.export().map_err(described)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(text: &str) -> String {
        format!("{:#}", parse(text).unwrap_err())
    }

    #[test]
    fn a_table_means_the_same_however_an_editor_saves_it() {
        let text = "# Büro\r\n7\t3\teth1\t/srv/für\r\n7 4 eth1 /srv/b";
        let marked = format!("\u{feff}{text}");
        let file = tempfile::NamedTempFile::new().unwrap();
        for bytes in [
            marked.clone().into_bytes(),
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            text.chars().map(|c| u8::try_from(c).unwrap()).collect(),
            text.replace('\n', "").into_bytes(),
        ] {
            std::fs::write(&file, bytes).unwrap();
            let paths: Vec<_> = read(file.path()).unwrap().into_iter().map(|export| export.opening.path).collect();
            assert_eq!(paths, ["/srv/für", "/srv/b"].map(Path::new));
        }
    }

    #[test]
    fn a_line_is_an_export_written_as_on_the_command_line() {
        let text = "# shelf slot netif file\n\n7 3 eth1,eth2 /dev/md3 -b 16 -m 02:00:00:00:00:01\n  \t\n\
                    7 4 eth1 \"/srv/my disk\" -r # read only\n  8 0 eth1 /srv/a#b";
        let exports = parse(text).unwrap();
        let names: Vec<String> = exports.iter().map(|export| export.address.to_string()).collect();
        assert_eq!(names, ["e7.3", "e7.4", "e8.0"]);
        assert_eq!((exports[0].buffers, exports[0].mask.len(), exports[0].interfaces.len()), (16, 1, 2));
        assert_eq!(
            (exports[1].opening.path.as_os_str(), exports[1].opening.read_only),
            ("/srv/my disk".as_ref(), true)
        );
        assert_eq!(exports[2].opening.path.as_os_str(), "/srv/a#b");
        assert!(parse("").unwrap().is_empty());
    }

    #[test]
    fn a_wrong_line_is_named() {
        const WHOLE: &str =
            "line 1: has an option that applies to all exports: move that option from the table to the command line";
        let table = [
            ("7 3 eth1", "line 1: expected `shelf slot netif filename' and options"),
            ("\n7 x eth1 f", "line 2: slot `x': not a number from 0 to 254"),
            ("7 3 eth1 f\n7 3 eth2 g", "line 2: e7.3 is exported by line 1 already"),
            ("7 3 eth1 f --control /c", WHOLE),
            ("--help", WHOLE),
            ("7 3 eth1 f --config=x", WHOLE),
            ("7 3 eth1 \"f", "line 1: the closing quotation mark is missing"),
            ("7 3 eth1 f\"g\"", "line 1: a quotation mark in the middle of a word"),
            ("7 3 eth1 \"f\"g", "line 1: a quotation mark in the middle of a word"),
            ("7 3 eth1 f -z", "line 1: invalid option -- 'z'"),
        ];
        for (text, message) in table {
            assert_eq!(refusal(text), message);
        }
    }

    #[test]
    fn a_table_has_a_bounded_number_of_lines() {
        let line = |number: usize| format!("{} {} eth1 f\n", number / 255, number % 255);
        let text: String = (0..=MOST).map(line).collect();
        let message = "line 1025: more than 1024 exports; start another aoe-vblade for the rest";
        assert_eq!(refusal(&text), message);
    }

    #[test]
    fn a_file_that_is_missing_or_endless_is_refused() {
        assert!(format!("{:#}", read(Path::new("/nonexistent")).unwrap_err()).starts_with("/nonexistent: "));
        let error = format!("{:#}", read(Path::new("/dev/zero")).unwrap_err());
        assert_eq!(error, "/dev/zero: over 1048576 bytes");
    }
}
