//! The command line of lvextend, lvreduce and lvresize.

use lvm2_edit::{Alloc, Amount, Length, NewSize, Sign};

use super::Direction;
use crate::args::options::{Opt, bad_value, opt};
use crate::args::stop::{Result, Stop, no_more, no_such_syntax, wrong_usage};
use crate::args::{size, values};
use crate::changes::lv::stripes::Stripes;
use crate::changes::session::Session;
use crate::changes::target::Named;

/// The options of all three commands.
pub const OPTIONS: &[Opt] = &[
    opt(
        "size",
        Some('L'),
        Some("[+|-]SIZE"),
        "the new size, or with a sign the difference; in MiB, or with a unit: 10g",
    ),
    opt("extents", Some('l'), Some("[+|-]N"), "the same in extents, or in percent: 50%VG, 100%FREE, 100%PVS, 20%LV"),
    opt("resizefs", Some('r'), None, "also resize the ext2, ext3, ext4 or XFS file system on the active volume"),
    opt("fs", None, Some("ignore|resize"), "resize: the same as --resizefs"),
    opt("nofsck", Some('n'), None, "with --resizefs: do not check the file system first"),
    opt("force", Some('f'), None, "do not ask before an active volume or a domain's disk shrinks"),
];

/// The options of the commands that can make a volume longer.
pub const GROW_OPTIONS: &[Opt] = &[
    opt(
        "alloc",
        None,
        Some("POLICY"),
        "contiguous: only right after the volume; cling: only its disk; normal, anywhere",
    ),
    opt("poolmetadatasize", None, Some("[+]SIZE"), "the new size of a thin pool's metadata, or the difference"),
    opt("type", None, Some("TYPE"), "of the new extents: linear, striped, zero or error; default as the last ones"),
    opt("or-less", None, None, "if too few extents are free, take those that are; it is no error if none is"),
];

/// One volume to be resized.
#[derive(Debug)]
pub struct Request {
    pub vg: String,
    pub lv: String,
    pub size: NewSize,
    /// The `DEVICE[:EXTENTS]` arguments to allocate from, see [`ranges::named`](crate::changes::ranges::named).
    pub devices: Vec<String>,
    pub alloc: Alloc,
    pub stripes: Stripes,
    /// Whether the file system on the volume is resized too (`--resizefs`).
    pub has_file_system: bool,
}

impl Request {
    /// The changes that the command line asks for: of a pool's metadata, of a volume, or both.
    ///
    /// # Errors
    /// The command line is wrong.
    pub fn parse(session: &Session, direction: Direction) -> Result<Vec<Self>> {
        let command = session.command;
        let options = &session.options;
        let mut args = options.args.as_slice();
        let given = match (options.value("size"), options.value("extents"), args) {
            (Some(_), Some(_), _) => {
                return Err(wrong_usage(command, "Please specify either size or extents but not both."));
            }
            (Some(text), None, _) => Some(("size", text)),
            (None, Some(text), _) => Some(("extents", text)),
            // Accept `lvextend +1G vg/lv`, as old guides show it. A volume argument would have a slash.
            (None, None, [text, rest @ ..]) if text.starts_with('+') && !text.contains('/') => {
                args = rest;
                Some(("size", text.as_str()))
            }
            (None, None, _) => None,
        };
        let size = given.map(|(option, text)| new_size(command, option, text, direction)).transpose()?;
        let Some((path, devices)) = args.split_first() else { return Err(no_such_syntax(command)) };
        let metadata = options.value("poolmetadatasize").map(|text| new_size(command, "size", text, Direction::Grow));
        let metadata = metadata.transpose()?;
        let size = if size.is_some() || metadata.is_some() {
            size
        } else if devices.is_empty() || direction == Direction::Shrink {
            return Err(no_such_syntax(command));
        } else {
            // Without a size, the volume grows by all free space of the named devices.
            Some(NewSize { sign: Sign::Plus, amount: Amount::Length(Length::OfPvs(100)) })
        };
        if direction == Direction::Shrink {
            no_more(devices)?;
        }
        let Named { vg, lv: Some(lv) } = Named::volume(&session.conf, path)? else {
            return Err(wrong_usage(command, "Please specify a logical volume path."));
        };
        let alloc = values::alloc(options, &session.conf)?;
        let stripes = Stripes::parse(session)?;
        if let Some(kind) =
            options.value("type").filter(|kind| !matches!(*kind, "linear" | "striped" | "zero" | "error"))
        {
            return Err(bad_value("type", kind));
        }
        let has_file_system = match options.value("fs") {
            None | Some("ignore") => options.has("resizefs"),
            Some("resize" | "resize_fsadm") => true,
            Some(other) => return Err(bad_value("fs", other)),
        };
        let one = |(lv, size): (String, Option<NewSize>)| {
            Some(Self {
                vg: vg.clone(),
                lv,
                size: size?,
                devices: devices.to_vec(),
                alloc: alloc.clone(),
                stripes,
                has_file_system,
            })
        };
        Ok([(format!("{lv}_tmeta"), metadata), (lv, size)].into_iter().filter_map(one).collect())
    }
}

fn new_size(command: &str, option: &str, text: &str, direction: Direction) -> Result<NewSize> {
    let (sign, number) = match text.split_at_checked(1) {
        Some(("+", number)) => (Sign::Plus, number),
        Some(("-", number)) => (Sign::Minus, number),
        _ => (Sign::None, text),
    };
    let wrong = |why: String| Stop::usage(why).then(bad_value(option, text).message);
    let noun = if option == "size" { "Size" } else { "Extents" };
    match (direction, sign) {
        (Direction::Grow, Sign::Minus) => return Err(wrong(format!("{noun} may not be negative."))),
        (Direction::Shrink, Sign::Plus) => return Err(wrong(format!("{noun} may not be positive."))),
        _ => {}
    }
    let amount = if option == "size" {
        let has_number = number.starts_with(|c: char| c.is_ascii_digit() || c == '.');
        let why = if has_number { "Can't parse size argument." } else { "Size requires number argument." };
        Amount::Length(Length::Bytes(size::parse_default(number, 'm').ok_or_else(|| wrong(why.into()))?))
    } else if number.starts_with('+') {
        return Err(bad_value(option, text));
    } else if let Some(percent) = number.to_ascii_uppercase().strip_suffix("%LV") {
        Amount::OfVolume(percent.parse().map_err(|_| bad_value(option, text))?)
    } else {
        Amount::Length(size::parse_extents(number).map_err(|_| bad_value(option, text))?)
    };
    if matches!(amount, Amount::Length(Length::Bytes(0) | Length::Extents(0))) {
        return Err(wrong_usage(command, format_args!("--{option} may not be zero.")));
    }
    Ok(NewSize { sign, amount })
}
