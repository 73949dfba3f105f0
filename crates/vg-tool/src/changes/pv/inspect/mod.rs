//! The work of pvck: reads one disk or image directly, however damaged it is.
//!
//! ```text
//! headers   every field of the label and of the areas' headers
//! texts     the metadata in an area: the committed text, or all that are left in its ring
//! repair    a new label and new areas, from a file with the group's metadata
//! ```

pub mod headers;
pub mod repair;
pub mod texts;

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use lvm2_format::mda::Header;
use lvm2_format::{Id, Label, LabelError, Region, SECTOR};

use crate::args::options::{Options, bad_value};
use crate::args::stop::{Context, Result};
use crate::changes::pv::layout::{ALIGNMENT, PAGE};
use crate::disks::dev::Disk;

/// A disk, or a file with a copy of its first part.
pub struct Subject {
    pub name: String,
    pub size: u64,
    pub label: std::result::Result<Label, LabelError>,
    source: Source,
}

enum Source {
    Disk(Disk),
    /// Not every file system allows the direct reads of [`Disk`].
    Image(File),
}

impl Subject {
    /// # Errors
    /// The disk cannot be read.
    pub fn open(name: &str) -> Result<Self> {
        let metadata = std::fs::metadata(name).at(name)?;
        let (size, source) = if metadata.is_file() {
            (metadata.len(), Source::Image(File::open(name).at(name)?))
        } else if std::os::unix::fs::FileTypeExt::is_block_device(&metadata.file_type()) {
            Disk::open_to_read(Path::new(name)).map(|disk| (disk.size(), Source::Disk(disk))).at(name)?
        } else {
            return Err("neither a disk nor a file").at(name);
        };
        let subject = Self { name: name.to_owned(), size, label: Err(LabelError::Absent), source };
        Ok(Self { label: Label::find(&subject.read(0, PAGE)?), ..subject })
    }

    /// Reads up to the end of the disk.
    fn read(&self, offset: u64, length: u64) -> Result<Vec<u8>> {
        match &self.source {
            Source::Disk(disk) => disk.read(offset, length).at(&self.name),
            Source::Image(file) => {
                let mut bytes = vec![0; usize::try_from(length.min(self.size.saturating_sub(offset))).at(&self.name)?];
                file.read_exact_at(&mut bytes, offset).map(|()| bytes).at(&self.name)
            }
        }
    }

    fn header(&self, offset: u64) -> Result<Header> {
        Header::parse(offset, &self.read(offset, SECTOR as u64)?).at(&self.name)
    }

    /// The committed text of an area with its NUL, unchecked. It is empty if the area has none.
    fn text(&self, header: &Header) -> Result<Vec<u8>> {
        let Some(slot) = header.committed() else { return Ok(Vec::new()) };
        let [first, wrapped] = header
            .ranges(slot.offset, slot.size)
            .at(&self.name)?
            .map(|range| self.read(range.start, range.end - range.start));
        Ok([first?, wrapped?].concat())
    }

    /// Where pvcreate puts a second metadata area of at least `size` bytes.
    fn area_at_end(&self, size: u64) -> Region {
        let offset = self.size.saturating_sub(size) / ALIGNMENT * ALIGNMENT;
        Region { offset, size: self.size - offset }
    }
}

/// `--settings`: what the admin knows about a damaged disk. Places and sizes are in bytes.
#[derive(Debug, Default)]
pub struct Settings {
    /// Whether to read the second metadata area.
    is_second: bool,
    /// The offsets of the first and the second metadata area.
    offset: [Option<u64>; 2],
    /// The sizes of these areas.
    size: [Option<u64>; 2],
    /// A search lists only the texts with this sequence number.
    seqno: Option<u64>,
    /// A search lists only the text at this offset.
    text_offset: Option<u64>,
    /// The PV id that a repair gives the disk.
    id: Option<Id>,
}

impl Settings {
    /// # Errors
    /// A setting is unknown, or its value is wrong.
    pub fn parse(options: &Options) -> Result<Self> {
        let mut settings = Self::default();
        let area = options.value("pvmetadatacopies").map(|number| format!("mda_num={number}"));
        for word in area.as_deref().into_iter().chain(options.values("settings").flat_map(str::split_whitespace)) {
            let wrong = || bad_value("settings", word);
            let (key, value) = word.split_once('=').ok_or_else(wrong)?;
            let number = || value.parse::<u64>().ok().filter(|number| *number < 1 << 62).map(Some).ok_or_else(wrong);
            match key {
                "mda_num" if matches!(value, "1" | "2") => settings.is_second = value == "2",
                "mda_offset" => settings.offset[0] = number()?,
                "mda2_offset" => settings.offset[1] = number()?,
                "mda_size" => settings.size[0] = number()?,
                "mda2_size" => settings.size[1] = number()?,
                "seqno" => settings.seqno = number()?,
                "metadata_offset" => settings.text_offset = number()?,
                "pv_uuid" => settings.id = Some(value.parse().map_err(|_| wrong())?),
                _ => return Err(wrong()),
            }
        }
        Ok(settings)
    }
}
