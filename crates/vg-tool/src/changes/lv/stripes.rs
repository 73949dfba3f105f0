//! `--stripes`, `--stripesize` and `--type`: the shape of the extents that lvcreate and lvextend add.

use lvm2_edit::Shape;
use lvm2_format::Vg;

use crate::args::options::{Opt, bad_value, opt};
use crate::args::size::{self, in_words};
use crate::args::stop::{Result, Stop, wrong_usage};
use crate::changes::session::Session;

pub const OPTIONS: &[Opt] = &[
    opt("stripes", Some('i'), Some("N"), "spread the new extents over N devices"),
    opt("stripesize", Some('I'), Some("SIZE"), "KiB that go to one device before the next; default 64"),
];

/// LVM2's limit for the number of stripes.
const MAX_STRIPES: u32 = 128;
/// The default and the smallest stripe size, in sectors.
const DEFAULT_SIZE: u64 = 128;
const SMALLEST_SIZE: u64 = 8;

/// What the command line says about the shape.
#[derive(Debug, Clone, Copy, Default)]
pub struct Stripes {
    count: Option<u32>,
    /// In sectors.
    size: Option<u64>,
    /// The shape that `--type` names. It is `Linear` for the type `striped` too.
    kind: Option<Shape>,
}

impl Stripes {
    /// # Errors
    /// A value is not allowed.
    pub fn parse(session: &Session) -> Result<Self> {
        let options = &session.options;
        let count =
            options.value("stripes").map(|text| text.parse().map_err(|_| bad_value("stripes", text))).transpose()?;
        let size = options.value("stripesize").map(|text| size::parse_in("stripesize", text, 'k')).transpose()?;
        let size = size.map(|bytes| bytes / 512);
        let kind = options.value("type").unwrap_or_default();
        let wrong = match (count, size) {
            (Some(count), _) if !(1..=MAX_STRIPES).contains(&count) => {
                format!("Number of stripes ({count}) must be between 1 and {MAX_STRIPES}.")
            }
            (_, Some(size)) if size < SMALLEST_SIZE || !size.is_power_of_two() => {
                format!("Invalid stripe size {}.", in_words(size))
            }
            (Some(2..), _) if kind == "linear" => "The type linear has no stripes.".to_owned(),
            _ => {
                let count = if count.is_none() && kind == "linear" { Some(1) } else { count };
                let kind = match kind {
                    "linear" | "striped" => Some(Shape::Linear),
                    other => Shape::without_extents(other),
                };
                return Ok(Self { count, size, kind });
            }
        };
        Err(wrong_usage(session.command, wrong))
    }

    /// Whether the command line asks for anything but linear extents.
    #[must_use]
    pub fn is_special(self) -> bool {
        self.count > Some(1) || self.is_virtual()
    }

    /// Whether the type is `zero` or `error`, which uses no extents on a disk.
    #[must_use]
    pub fn is_virtual(self) -> bool {
        matches!(self.kind, Some(Shape::Virtual(_)))
    }

    /// The shape of the extents that follow a segment of the shape `last`. Tells the user what was chosen.
    ///
    /// # Errors
    /// The group has too few disks, or too small extents.
    pub fn after(self, session: &Session, vg: &Vg, last: Shape) -> Result<Shape> {
        if let shape @ Shape::Virtual(_) = self.kind.unwrap_or(last) {
            return Ok(shape);
        }
        let say = session.say;
        let count = self.count.unwrap_or(last.width());
        let disks = vg.pvs.len();
        if count == 1 {
            if self.size.is_some() {
                say.result("Ignoring stripesize argument with single stripe.");
            }
            return Ok(Shape::Linear);
        }
        let size = match (self.size, last) {
            (Some(size), _) => size,
            (None, Shape::Striped { size, .. }) => {
                say.result(format_args!("Using stripesize of last segment {}", in_words(size)));
                size
            }
            (None, _) => {
                say.result(format_args!("Using default stripesize {}.", in_words(DEFAULT_SIZE)));
                DEFAULT_SIZE
            }
        };
        if count as usize > disks {
            return Err(Stop::failed(format_args!(
                "Number of stripes ({count}) must not exceed number of physical volumes ({disks})"
            )));
        }
        // An extent must consist of whole chunks.
        let largest = 1 << vg.extent_size.trailing_zeros();
        if largest < SMALLEST_SIZE {
            return Err(Stop::failed(format_args!("The extents of VG {} are too small for stripes.", vg.name)));
        }
        if size > largest {
            let [size, most] = [size, largest].map(in_words);
            say.result(format_args!("Reducing requested stripe size {size} to maximum, physical extent size {most}."));
        }
        Ok(Shape::Striped { count, size: size.min(largest) })
    }
}
