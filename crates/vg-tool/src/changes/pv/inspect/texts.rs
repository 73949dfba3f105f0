//! Finds and prints the metadata texts on a disk, for `pvck --dump metadata`, `metadata_all`, `metadata_search` and
//! `metadata_area`. A metadata area is a ring buffer, so it still has older texts beside the committed one.

use std::fs::File;
use std::io::{IsTerminal, Write};
use std::os::unix::fs::OpenOptionsExt;

use lvm2_format::salvage::{Salvaged, summary, texts};
use lvm2_format::{Region, SECTOR, crc};

use super::{Settings, Subject};
use crate::args::say::Say;
use crate::args::stop::{Context, Result, Stop};
use crate::changes::pv::layout::{ALIGNMENT, PAGE};
use crate::changes::session::Session;

/// The largest area that is searched, in bytes. It is read into memory.
const LARGEST_AREA: u64 = 256 << 20;

/// Reads and checks the committed text of an area, and prints where it is. Returns it without its NUL.
pub(super) fn committed(say: Say, subject: &Subject, area: Region) -> Result<Vec<u8>> {
    let header = subject.header(area.offset)?;
    let Some(slot) = header.committed() else { return Ok(Vec::new()) };
    let text = subject.text(&header)?;
    let (name, seqno) = summary(&text).map_or(("?", 0), |(name, _, seqno)| (name, seqno));
    say.result(format_args!(
        "metadata text at {} crc {:#x} # vgname {name} seqno {seqno}",
        header.start + slot.offset,
        crc(&text)
    ));
    Ok(slot.check(&text).at(&subject.name)?.to_vec())
}

/// Carries out `--dump what`.
///
/// # Errors
/// The disk cannot be read, the committed text is damaged, or the file cannot be created.
pub fn dump(session: &Session, subject: &Subject, settings: &Settings, what: &str) -> Result<()> {
    let say = session.say;
    let file = session.options.value("file");
    if let Err(cause) = &subject.label {
        say.result(format_args!("CHECK: {cause}"));
    }
    let label = subject.label.as_ref().ok();
    let listed = label.and_then(|label| label.metadata.get(usize::from(settings.is_second))).copied();
    let bytes = match (what, listed) {
        ("metadata_search", _) => {
            let usual = if settings.is_second {
                subject.area_at_end(settings.size[0].unwrap_or(ALIGNMENT))
            } else {
                Region { offset: PAGE, size: ALIGNMENT - PAGE }
            };
            let area = listed.unwrap_or(usual);
            let offset = settings.offset[0].unwrap_or(area.offset);
            let size = settings.size[0].unwrap_or(area.size);
            say.result(format_args!("Searching for metadata at offset {offset} size {size}"));
            search(say, subject, settings, Region { offset, size })?
        }
        (_, None) if label.is_some_and(|label| !label.metadata.is_empty()) => {
            return Err("has no second metadata area").at(&subject.name);
        }
        (_, None) => {
            say.result("zero metadata copies");
            return Ok(());
        }
        ("metadata_all", Some(area)) => search(say, subject, settings, area)?,
        ("metadata_area", Some(area)) => read(subject, area)?,
        (_, Some(area)) => committed(say, subject, area)?,
    };
    match file {
        // Never replace a file: it may be the last good copy of the metadata.
        Some(path) => File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(path)
            .and_then(|mut file| file.write_all(&bytes).and_then(|()| file.sync_all()))
            .at(path),
        None if what == "metadata" && !bytes.is_empty() => {
            let is_terminal = std::io::stdout().is_terminal();
            let is_unsafe = |c: char| is_terminal && c.is_control() && !matches!(c, '\n' | '\t');
            say.result(format_args!("---\n{}\n  ---", String::from_utf8_lossy(&bytes).replace(is_unsafe, "?")));
            Ok(())
        }
        None => Ok(()),
    }
}

fn read(subject: &Subject, area: Region) -> Result<Vec<u8>> {
    if area.size > LARGEST_AREA {
        return Err(Stop::failed(format_args!(
            "{}: pvck reads at most {LARGEST_AREA} bytes of an area at once.",
            subject.name
        ))
        .then("Search it in parts, with --dump metadata_search --settings 'mda_offset=N mda_size=N'."));
    }
    subject.read(area.offset, area.size)
}

/// Lists the texts in an area that the settings select, and returns them one after the other.
fn search(say: Say, subject: &Subject, settings: &Settings, area: Region) -> Result<Vec<u8>> {
    let bytes = read(subject, area)?;
    let mut all = Vec::new();
    for Salvaged { offset, text, name, id, seqno } in texts(bytes.get(SECTOR..).unwrap_or_default()) {
        let at = area.offset + (SECTOR + offset) as u64;
        if settings.seqno.is_some_and(|it| it != u64::from(seqno)) || settings.text_offset.is_some_and(|it| it != at) {
            continue;
        }
        let length = text.len();
        let sum = crc(&text);
        say.result(format_args!("metadata at {at} length {length} crc {sum:08x} vg {name} seqno {seqno} id {id}"));
        if !all.is_empty() {
            all.extend(b"\n--\n");
        }
        all.extend(&text[..length - 1]);
    }
    Ok(all)
}
