//! Reads the label, the metadata areas and the committed texts of each device. Devices are not compared with each other
//! here.

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::HashMap;
use std::io;
use std::ops::Range;
use std::rc::Rc;
use std::time::Instant;

use lvm2_format::identity::Life;
use lvm2_format::label::{Label, LabelError};
use lvm2_format::mda::Header;
use lvm2_format::{Identity, Region, SECTOR, Vg};
use nines_sys::blk::{Aligned, PAGE};
use replica::dying;

use crate::disks::dev::member::{Checks, is_inside_member};
use crate::disks::dev::{Device, Disk, md};

/// The number of bytes that are read first. They contain the label and usually the first metadata area's header.
const START: u64 = 8192;

/// A device with an LVM2 label, and what the scan has read from it.
#[derive(Debug)]
pub struct Found {
    pub device: Device,
    /// The device's size in bytes, according to the kernel.
    pub size: u64,
    pub label: Label,
    /// Tells this disk from a replacement that has the same id.
    pub identity: Identity,
    pub areas: Vec<Area>,
    /// The disk is slow, so it was not read and has no `areas`. See [`replica::slow`].
    pub is_slow: bool,
}

impl Found {
    /// What vg-keeper has read from a slow device. `None`: it is not slow, or only its metadata can tell whose it is.
    #[must_use]
    pub fn slow(device: &Device) -> Option<Self> {
        let start = replica::slow::first_block(&device.sysfs)?;
        let label = Label::find(&start).ok()?;
        let identity = Identity::of(&label, &start);
        if identity.life == Life::Unused {
            return None;
        }
        Some(Self {
            device: device.clone(),
            size: device.size * 512,
            label,
            identity,
            areas: Vec::new(),
            is_slow: true,
        })
    }
}

/// A metadata area.
#[derive(Debug)]
pub struct Area {
    /// The area's header. `None`: it cannot be read, and `problem` says why.
    pub header: Option<Header>,
    /// The volume group in the committed text.
    pub text: Option<Rc<Vg>>,
    pub problem: Option<Problem>,
    /// Whether the area has held metadata since the disk was labelled. The text stays when the header is cleared.
    pub was_written: bool,
}

/// Why an area or its text cannot be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    pub cause: String,
    /// Whether the text was read, and has another checksum than its header says.
    pub is_checksum: bool,
    /// The name of the group in the text, if that can still be read.
    pub group: Option<String>,
}

impl<E: std::error::Error> From<E> for Problem {
    fn from(error: E) -> Self {
        Self { cause: error.to_string(), is_checksum: false, group: None }
    }
}

/// Parsed texts, by their checksums and sizes.
type Parsed = HashMap<(u32, u64), Rc<Vg>>;

thread_local! {
    /// The texts of the last scan. Most commands scan again once they have the cluster's lock.
    static FORMER: RefCell<Parsed> = RefCell::default();
}

/// A cache of parsed metadata texts. All areas of a group have the same text, so it is parsed only once.
#[derive(Debug)]
pub struct Texts {
    checks: Checks,
    /// The texts that this scan has found.
    read: Parsed,
    /// The texts of the previous scan that this scan has not met yet.
    former: Parsed,
    /// Every text is read into this memory. Fresh memory would cost as much as parsing the text.
    buffer: Aligned,
}

/// What a scan finds on a device.
#[derive(Debug)]
pub enum Content {
    PhysicalVolume(Box<Found>),
    /// A member of an md array.
    Member,
    Other,
}

impl Texts {
    #[must_use]
    pub fn new(checks: Checks) -> Self {
        Self { checks, read: Parsed::new(), former: FORMER.take(), buffer: Aligned::new(0, 0) }
    }

    /// Leaves the texts to the next scan.
    pub fn end(self) {
        FORMER.set(self.read);
    }

    /// Reads the label and the metadata areas of a device.
    ///
    /// # Errors
    /// The device cannot be opened or read, or its label is damaged.
    pub fn scan(&mut self, device: &Device) -> Result<Content, String> {
        let warning = |error: io::Error| format!("WARNING: {}: {error}", device.name());
        if dying::is_noted(&device.path) {
            return Err(warning(io::Error::from_raw_os_error(nix::libc::EIO)));
        }
        let began = Instant::now();
        let disk = Disk::open_to_read(&device.path).map_err(warning)?;
        let start = match disk.read(0, START) {
            Ok(start) => start,
            Err(error) => {
                dying::note_failure(&device.path, began.elapsed());
                return Err(warning(error));
            }
        };
        if self.checks != Checks::Off && md::is_at_start(&start) {
            return Ok(Content::Member);
        }
        let label = match Label::find(&start) {
            Ok(label) => label,
            Err(LabelError::Absent) => return Ok(Content::Other),
            Err(error) => return Err(format!("WARNING: {}: {error}", device.name())),
        };
        let is_member = match self.checks {
            Checks::Off | Checks::Start => false,
            Checks::Auto => md::is_at_end(&disk, Some(label.device_size)).map_err(warning)?,
            Checks::Full => md::is_at_end(&disk, None).map_err(warning)?,
        };
        if is_member || (self.checks != Checks::Off && is_inside_member(device)) {
            return Ok(Content::Member);
        }
        let areas = label.metadata.iter().map(|region| self.area(&disk, &start, *region)).collect();
        let identity = Identity::of(&label, &start);
        let found = Found { device: device.clone(), size: disk.size(), label, identity, areas, is_slow: false };
        Ok(Content::PhysicalVolume(Box::new(found)))
    }

    fn area(&mut self, disk: &Disk, start: &[u8], region: Region) -> Area {
        let first = usize::try_from(region.offset).ok().and_then(|at| start.get(at.checked_add(SECTOR)?));
        let header = Self::header(disk, start, region);
        let (text, problem) = match header.clone().and_then(|header| self.text(disk, &header)) {
            Ok(text) => (text, None),
            Err(problem) => (None, Some(problem)),
        };
        Area { header: header.ok(), text, problem, was_written: first.is_some_and(|it| *it != 0) }
    }

    fn header(disk: &Disk, start: &[u8], region: Region) -> Result<Header, Problem> {
        let at = usize::try_from(region.offset).ok();
        let bytes = match at.and_then(|at| start.get(at..at.checked_add(SECTOR)?)) {
            Some(bytes) => bytes.to_vec(),
            None => disk.read(region.offset, SECTOR as u64)?,
        };
        Ok(Header::parse(region.offset, &bytes)?)
    }

    /// Reads and parses the committed text of an area. `None`: the area has none.
    fn text(&mut self, disk: &Disk, header: &Header) -> Result<Option<Rc<Vg>>, Problem> {
        let Some(slot) = header.committed() else { return Ok(None) };
        let crc = slot.crc;
        let size = slot.size;
        let ranges = header.ranges(slot.offset, size)?;
        let bytes = read_text(disk, ranges, &mut self.buffer)?;
        let body = slot.check(&bytes).map_err(|error| Problem { is_checksum: true, ..error.into() })?;
        self.read.extend(self.former.remove_entry(&(crc, size)));
        if let Some(vg) = self.read.get(&(crc, size)) {
            return Ok(Some(Rc::clone(vg)));
        }
        let unreadable = |cause| Problem { cause, is_checksum: false, group: Vg::name_in(body) };
        let vg = Rc::new(Vg::parse(body).map_err(|error| unreadable(error.to_string()))?);
        self.read.insert((crc, size), Rc::clone(&vg));
        Ok(Some(vg))
    }
}

/// Reads a text. It has a second piece if it wraps around the end of its area.
fn read_text<'b>(disk: &Disk, pieces: [Range<u64>; 2], buffer: &'b mut Aligned) -> io::Result<Cow<'b, [u8]>> {
    let [first, wrapped] = pieces;
    let start = first.start / PAGE as u64 * PAGE as u64;
    if !wrapped.is_empty() || first.end.saturating_add(PAGE as u64) > disk.size() {
        let mut bytes = disk.read(first.start, first.end - first.start)?;
        bytes.extend(disk.read(wrapped.start, wrapped.end - wrapped.start)?);
        return Ok(bytes.into());
    }
    let index = |offset: u64| usize::try_from(offset - start).map_err(io::Error::other);
    let length = index(first.end)?.next_multiple_of(PAGE);
    if buffer.len() < length {
        *buffer = Aligned::new(0, length);
    }
    disk.read_aligned(start, &mut buffer[..length])?;
    Ok(Cow::Borrowed(&buffer[index(first.start)?..index(first.end)?]))
}
