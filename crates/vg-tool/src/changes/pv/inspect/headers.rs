//! `pvck --dump headers`: prints the fields as they are on the disk, under LVM2's names, also if they are wrong.

use lvm2_format::{Label, LabelError, Region, SECTOR};

use super::{Subject, texts};
use crate::args::say::Say;
use crate::args::stop::{Result, Stop};

/// How a field is stored and printed, with its length in bytes.
#[derive(Clone, Copy)]
enum Form {
    Decimal(usize),
    Hex(usize),
    Text(usize),
    Bytes(usize),
}
use Form::{Bytes, Decimal, Hex, Text};

type Fields = &'static [(&'static str, Form)];
const LABEL: Fields =
    &[("id", Text(8)), ("sector", Decimal(8)), ("crc", Hex(4)), ("offset", Decimal(4)), ("type", Text(8))];
const PV: Fields = &[("pv_uuid", Text(32)), ("device_size", Decimal(8))];
const REGION: Fields = &[("offset", Decimal(8)), ("size", Decimal(8))];
const EXTENSION: Fields = &[("version", Decimal(4)), ("flags", Decimal(4))];
const AREA: Fields =
    &[("checksum", Hex(4)), ("magic", Bytes(16)), ("version", Decimal(4)), ("start", Decimal(8)), ("size", Decimal(8))];
const SLOT: Fields = &[("offset", Decimal(8)), ("size", Decimal(8)), ("checksum", Hex(4)), ("flags", Hex(4))];

/// Prints a sector from its beginning on. Bytes after its end count as zeros.
struct Cursor {
    say: Say,
    sector: Vec<u8>,
    start: u64,
    at: usize,
}

impl Cursor {
    fn new(say: Say, subject: &Subject, start: u64) -> Result<Self> {
        Ok(Self { say, sector: subject.read(start, SECTOR as u64)?, start, at: 0 })
    }

    fn bytes(&self, skip: usize, length: usize) -> impl DoubleEndedIterator<Item = u8> {
        (self.at + skip..self.at + skip + length).map(|at| self.sector.get(at).copied().unwrap_or(0))
    }

    fn number(&self, skip: usize, length: usize) -> u64 {
        self.bytes(skip, length).rev().fold(0, |number, byte| number << 8 | u64::from(byte))
    }

    fn print(&mut self, name: &str, note: &str, fields: Fields) {
        self.say.result(format_args!("{name} at {}{note}", self.start.saturating_add(self.at as u64)));
        for (field, form) in fields {
            let (Decimal(length) | Hex(length) | Text(length) | Bytes(length)) = *form;
            let value = match form {
                Decimal(_) => self.number(0, length).to_string(),
                Hex(_) => format!("{:#x}", self.number(0, length)),
                Text(_) => {
                    self.bytes(0, length).map(|it| if (b' '..=b'~').contains(&it) { it.into() } else { '?' }).collect()
                }
                Bytes(_) => self.bytes(0, length).fold("0x".to_owned(), |text, byte| format!("{text}{byte:02x}")),
            };
            self.say.result(format_args!("{name}.{field} {value}"));
            self.at += length;
        }
    }

    /// Prints a list of regions and its end. The entries are numbered from `first` on.
    fn regions(&mut self, name: &str, first: usize, what: &str) -> Vec<Region> {
        let mut regions = Vec::new();
        loop {
            let region = Region { offset: self.number(0, 8), size: self.number(8, 8) };
            let entry = format!("{name}.disk_locn[{}]", first + regions.len());
            if region.offset == 0 {
                self.print(&entry, " # location list end", REGION);
                return regions;
            }
            self.print(&entry, &format!(" # location of {what} area"), REGION);
            regions.push(region);
        }
    }
}

/// Prints the label in `sector`, and the headers of its metadata areas. Each fault gets a line with `CHECK`.
///
/// # Errors
/// Something is damaged. As with LVM2, it is no error if the sector has no label at all.
pub fn dump(say: Say, subject: &Subject, sector: u64) -> Result<()> {
    let mut cursor = Cursor::new(say, subject, sector * SECTOR as u64)?;
    cursor.print("label_header", "", LABEL);
    let label = Label::parse(sector, &cursor.sector);
    if let Err(cause) = &label {
        say.result(format_args!("CHECK: {cause}"));
    }
    let mut is_damaged = label.is_err_and(|cause| cause != LabelError::Absent);
    cursor.print("pv_header", "", PV);
    let data = cursor.regions("pv_header", 0, "data");
    let areas = cursor.regions("pv_header", data.len() + 1, "metadata");
    cursor.print("pv_header_extension", "", EXTENSION);
    cursor.regions("pv_header_extension", 0, "bootloader");
    if areas.is_empty() {
        say.result("zero metadata copies");
    }
    for (number, area) in (1..=2).zip(areas) {
        let mut cursor = Cursor::new(say, subject, area.offset)?;
        let name = format!("mda_header_{number}");
        cursor.print(&name, " # metadata area", AREA);
        for (slot, what) in ["commit", "precommit"].into_iter().enumerate() {
            let wrapped =
                if cursor.number(0, 8).saturating_add(cursor.number(8, 8)) > area.size { " wrapped" } else { "" };
            cursor.print(&format!("{name}.raw_locn[{slot}]"), &format!(" # {what}{wrapped}"), SLOT);
        }
        if let Err(stop) = texts::committed(say, subject, area) {
            say.result(format_args!("CHECK: {}", stop.message));
            is_damaged = true;
        }
    }
    if is_damaged { Err(Stop::failed("Found bad header or metadata values.")) } else { Ok(()) }
}
