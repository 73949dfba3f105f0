//! Finds the records in the stream of `xl migrate`, `xl save` or `xl remus` while it passes by. It keeps no page.
//!
//! The stream is xl's header with the domain's configuration, libxl's header, and libxl's records. One of these is
//! followed by libxc's header and records. A record is its type, its length, and its body, padded to 8 bytes. See Xen's
//! `docs/specs/libxl-migration-stream.pandoc` and `libxc-migration-stream.pandoc`. Only little-endian hosts are known.

mod header;
#[cfg(test)]
mod tests;

pub use header::Header;

/// libxc puts this many pages into each record of a round but the last one.
pub const FULL_BATCH: u32 = 1024;

/// With the mark of the byte order.
const XL_MAGIC: &[u8] = b"Xen saved domain, xl format\n \0 \r\x04\x03\x02\x01";
/// With the version.
const LIBXL_MAGIC: &[u8] = b"LibxlFmt\0\0\0\x02";
const LIBXC_MAGIC: &[u8] = b"\xff\xff\xff\xff\xff\xff\xff\xffXENF";
const END: u32 = 0;
const LIBXC_CONTEXT: u32 = 1;
const CHECKPOINT_END: u32 = 4;
const PAGE_DATA: u32 = 1;
/// libxc's last record of a checkpoint.
pub const CHECKPOINT: u32 = 14;
/// The bits of an entry in a list of pages that are the page's number.
const NUMBER: u64 = (1 << 52) - 1;
/// More pages than this do not fit into libxc's longest record, of 128 MiB.
const MAX_PAGES: u32 = 32 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Record {
    /// Memory: how many pages, and the numbers of the first and the last one. Within a round the numbers rise.
    Pages { count: u32, first: u64, last: u64 },
    /// Any other record of libxc, by its type.
    Libxc(u32),
    /// The last record of a Remus checkpoint.
    CheckpointEnd,
    /// Any other record of libxl, by its type. Type 0 ends the stream.
    Libxl(u32),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Edge {
    /// Enough of the record has passed to describe it.
    Start(Record),
    /// The record's last byte has passed.
    End(Record),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("xl's stream has an unknown {0}")]
pub struct Unknown(&'static str);

/// What comes next in the stream.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Part {
    #[default]
    XlHeader,
    LibxlHeader,
    LibxlRecord,
    LibxcHeader,
    LibxcRecord,
    /// The start of a body of this padded length.
    PageCount(u64),
    PageNumbers {
        count: u32,
        rest: u64,
    },
    /// The stream has ended, or cannot be followed.
    Nothing,
}

#[derive(Debug, Default)]
pub struct Reader {
    part: Part,
    /// What has come of `part` so far.
    held: Vec<u8>,
    /// How many bytes come before `part`.
    skip: u64,
    /// The record that those bytes belong to.
    open: Option<Record>,
}

impl Reader {
    /// Takes bytes from the front of `bytes`, up to the next edge of a record. `None`: all of them are taken. Bytes
    /// after the end of the stream, or after an error, are ignored.
    ///
    /// # Errors
    /// The stream has another format.
    pub fn advance(&mut self, bytes: &mut &[u8]) -> Result<Option<Edge>, Unknown> {
        loop {
            let skipped = take(bytes, usize::try_from(self.skip).unwrap_or(usize::MAX));
            self.skip -= skipped.len() as u64;
            if self.skip > 0 {
                return Ok(None);
            }
            if let Some(record) = self.open.take() {
                return Ok(Some(Edge::End(record)));
            }

            let length = match self.part {
                Part::XlHeader => 48,
                Part::LibxlHeader => 16,
                Part::LibxcHeader => 40,
                Part::LibxlRecord | Part::LibxcRecord | Part::PageCount(_) => 8,
                Part::PageNumbers { count, .. } => 8 * count as usize,
                Part::Nothing => 0,
            };
            self.held.extend_from_slice(take(bytes, length - self.held.len()));
            if self.held.len() < length {
                return Ok(None);
            }

            let parsed = parse(self.part, &self.held);
            // After an error, the rest of the stream is ignored.
            self.part = Part::Nothing;
            self.held.clear();
            let step = parsed?;
            self.open = step.record;
            self.skip = step.skip;
            self.part = step.next;
            if let Some(record) = self.open {
                return Ok(Some(Edge::Start(record)));
            }
        }
    }
}

fn take<'a>(bytes: &mut &'a [u8], most: usize) -> &'a [u8] {
    bytes.split_off(..most.min(bytes.len())).unwrap_or_default()
}

/// What follows from one part of the stream.
struct Step {
    /// The record that starts, if any.
    record: Option<Record>,
    /// How many bytes come before `next`.
    skip: u64,
    next: Part,
}

/// Reads a whole part.
fn parse(part: Part, bytes: &[u8]) -> Result<Step, Unknown> {
    let word = |at: usize| u32::from_le_bytes(std::array::from_fn(|index| bytes[at + index]));
    let number = |at: usize| (u64::from(word(at)) | u64::from(word(at + 4)) << 32) & NUMBER;
    let body = || u64::from(word(4)).next_multiple_of(8);
    let go_to = |next: Part| Step { record: None, skip: 0, next };
    let start = |record: Record, next: Part| Step { record: Some(record), skip: body(), next };
    Ok(match part {
        Part::XlHeader if bytes.starts_with(XL_MAGIC) => {
            Step { record: None, skip: word(44).into(), next: Part::LibxlHeader }
        }
        Part::LibxlHeader if bytes.starts_with(LIBXL_MAGIC) => go_to(Part::LibxlRecord),
        Part::LibxcHeader if bytes.starts_with(LIBXC_MAGIC) && matches!(word(12).swap_bytes(), 2 | 3) => {
            go_to(Part::LibxcRecord)
        }
        Part::XlHeader | Part::LibxlHeader | Part::LibxcHeader => return Err(Unknown("header")),
        Part::LibxlRecord => match word(0) {
            END => start(Record::Libxl(END), Part::Nothing),
            LIBXC_CONTEXT => start(Record::Libxl(LIBXC_CONTEXT), Part::LibxcHeader),
            CHECKPOINT_END => start(Record::CheckpointEnd, Part::LibxcRecord),
            kind => start(Record::Libxl(kind), part),
        },
        Part::LibxcRecord => match word(0) {
            PAGE_DATA => go_to(Part::PageCount(body())),
            kind @ (END | CHECKPOINT) => start(Record::Libxc(kind), Part::LibxlRecord),
            kind => start(Record::Libxc(kind), part),
        },
        Part::PageCount(body) => {
            let count = word(0);
            match body.checked_sub(8 + 8 * u64::from(count)) {
                Some(rest) if (1..=MAX_PAGES).contains(&count) => go_to(Part::PageNumbers { count, rest }),
                _ => return Err(Unknown("list of pages")),
            }
        }
        Part::PageNumbers { count, rest } => {
            let record = Record::Pages { count, first: number(0), last: number(bytes.len() - 8) };
            Step { record: Some(record), skip: rest, next: Part::LibxcRecord }
        }
        Part::Nothing => Step { record: None, skip: u64::MAX, next: part },
    })
}
