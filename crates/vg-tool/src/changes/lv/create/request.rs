//! The command line of lvcreate.

use lvm2_edit::{Length, Mirroring};

use super::mirrored::mirroring;
use crate::args::options::{Options, bad_value};
use crate::args::size;
use crate::args::stop::{Result, Stop, no_such_syntax, wrong_usage};
use crate::args::values::{self, LvMode};
use crate::changes::lv::stripes::Stripes;
use crate::changes::properties::volume::Properties;
use crate::changes::session::Session;
use crate::changes::target::{Named, check_new_volume, default_group};

/// The values of `--type` that vg-tool can create.
const SUPPORTED_TYPES: [&str; 9] =
    ["linear", "striped", "snapshot", "thin", "thin-pool", "raid1", "mirror", "zero", "error"];

/// The kind of volume to create.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Kind {
    Linear,
    Mirrored(Mirroring),
    /// A snapshot of the volume with this name. If no size is given, it is a thin snapshot.
    Snapshot(String),
    Pool,
    /// A thin volume in the pool of this name.
    Thin(String),
}

impl Kind {
    /// Whether a new volume of this kind exposes the old data in its extents.
    #[must_use]
    pub fn has_old_data(&self) -> bool {
        matches!(self, Self::Linear | Self::Mirrored(_))
    }
}

#[derive(Debug, Clone, Copy)]
pub enum Size {
    Length(Length),
    /// A size that can hold this percentage of the snapshot's origin (`%ORIGIN`).
    OfOrigin(u64),
}

/// One volume to be created.
#[derive(Debug, Clone)]
pub struct Request {
    pub vg: String,
    pub kind: Kind,
    /// The `DEVICE[:EXTENTS]` arguments to allocate from, see [`ranges::named`](crate::changes::ranges::named).
    pub devices: Vec<String>,
    pub name: Option<String>,
    pub size: Option<Size>,
    /// The size of the chunks of a snapshot or a pool, in sectors.
    pub chunk: Option<u64>,
    /// The size of a pool's metadata, in sectors.
    pub metadata: Option<u64>,
    /// Whether a new pool gets a spare volume for the repair of its metadata.
    pub has_spare: bool,
    pub stripes: Stripes,
    pub tags: Vec<String>,
    pub properties: Properties,
    /// `None`: the volume stays inactive.
    pub activate: Option<LvMode>,
    /// Whether to overwrite the first 4 KiB with zeros.
    pub zero: bool,
    /// Whether to erase the signatures of old file systems.
    pub wipe: bool,
}

impl Request {
    /// The volumes that the command line asks for: one, or a pool and then a thin volume in it.
    ///
    /// # Errors
    /// The command line is wrong, or asks for a device that cannot be made.
    pub fn parse(session: &Session) -> Result<Vec<Self>> {
        let options = &session.options;
        values::alloc(options, &session.conf)?;
        let pool = options.value("thinpool").map(|text| in_group(session, text)).transpose()?;
        let given = options.value("type");
        let is_snapshot = options.has("snapshot") || given == Some("snapshot");
        let (group, devices) = match &pool {
            Some((Some(vg), _)) if options.args.first().is_none_or(|first| is_device(session, first, vg)) => {
                (Named { vg: vg.clone(), lv: None }, options.args.clone())
            }
            _ => group_and_devices(session, is_snapshot)?,
        };
        let size = length(options)?;
        let name = options.value("name").and_then(|name| name.rsplit('/').next());
        let name = name.map(str::to_owned);
        let thin_size = options.value("virtualsize").map(|text| bytes("virtualsize", text)).transpose()?;
        if given.is_some_and(|kind| !SUPPORTED_TYPES.contains(&kind)) {
            return Err(Stop::usage(
                "vg-tool makes linear, striped, mirrored and thin volumes, thin pools and snapshots; for other types use \
                 LVM2's lvcreate.",
            ));
        }
        let is_thin = options.has("thin") || pool.is_some() || matches!(given, Some("thin" | "thin-pool"));
        // The volume that the arguments name. Depending on the kind it is the pool, the origin, or the new volume.
        let pool = pool.map(|(_, pool)| pool).or_else(|| group.lv.clone());
        let one = |kind, name, size| Self::one(session, &group.vg, &devices, kind, name, size);
        let mirrored = mirroring(options)?.map(Kind::Mirrored);
        if mirrored.is_some() && (is_snapshot || is_thin || thin_size.is_some()) {
            return Err(no_such_syntax("lvcreate"));
        }
        match (is_snapshot, is_thin, size, thin_size, pool) {
            (true, false, _, None, Some(origin)) => Ok(vec![one(Kind::Snapshot(origin), name, size)?]),
            (false, false, Some(_), None, named) => {
                Ok(vec![one(mirrored.unwrap_or(Kind::Linear), name.or(named), size)?])
            }
            (false, true, Some(_), None, pool) => Ok(vec![one(Kind::Pool, pool.or(name), size)?]),
            (false, _, _, Some(bytes), Some(pool)) => {
                let thin = one(Kind::Thin(pool.clone()), name, Some(Size::Length(Length::Bytes(bytes))))?;
                if size.is_none() {
                    return Ok(vec![Self { devices: Vec::new(), ..thin }]);
                }
                let mut properties = thin.properties.clone();
                properties.is_writeable = None;
                properties.is_skipped = None;
                Ok(vec![Self { properties, tags: Vec::new(), ..one(Kind::Pool, Some(pool), size)? }, thin])
            }
            _ => Err(no_such_syntax("lvcreate")),
        }
    }

    /// The request for one volume of a known kind, with the settings from the remaining options.
    fn one(
        session: &Session,
        vg: &str,
        devices: &[String],
        kind: Kind,
        name: Option<String>,
        size: Option<Size>,
    ) -> Result<Self> {
        let options = &session.options;
        if matches!(size, Some(Size::OfOrigin(_))) && !matches!(kind, Kind::Snapshot(_)) {
            return Err(Stop::usage("%ORIGIN is for the size of a new snapshot."));
        }
        let has_mapper = session.activation_allowed()?;
        let mut activate = values::activation(options)?;
        if !has_mapper {
            activate = None;
            session.say.warning("Activation disabled. No device-mapper interaction will be attempted.");
        }
        let stripes = Stripes::parse(session)?;
        match kind {
            Kind::Linear => {}
            Kind::Pool | Kind::Thin(_) if !stripes.is_virtual() => {}
            _ if stripes.is_special() => {
                return Err(wrong_usage("lvcreate", "Mirrors and snapshots cannot be striped."));
            }
            _ => {}
        }
        let is_linear = kind.has_old_data() && !stripes.is_virtual();
        let zero = options.yes_no("zero")?;
        let wipe = options.yes_no("wipesignatures")?;
        let properties = Properties::parse(session)?;
        let stays_off =
            activate.is_none() || (properties.is_skipped == Some(true) && !options.has("ignoreactivationskip"));
        if is_linear && stays_off && (zero == Some(true) || wipe == Some(true)) {
            return Err(Stop::failed("Cannot zero or wipe inactive logical volume with option -Zy or -Wy."));
        }
        if let Some(name) = &name {
            check_new_volume("lvcreate", vg, name)?;
        }
        let metadata = options.value("poolmetadatasize").map(|text| bytes("poolmetadatasize", text)).transpose()?;
        let wipes_with_zeros = session.conf.flag("allocation", "wipe_signatures_when_zeroing_new_lvs", true);
        let request = Self {
            vg: vg.to_owned(),
            devices: devices.to_vec(),
            name,
            size,
            chunk: options.value("chunksize").map(|text| chunk(&kind, text)).transpose()?,
            metadata: metadata.map(|bytes| bytes.div_ceil(512)),
            has_spare: options.yes_no("poolmetadataspare")? != Some(false),
            tags: values::tags(options)?,
            properties,
            stripes,
            zero: is_linear && activate.is_some() && zero.unwrap_or(true),
            wipe: is_linear && activate.is_some() && wipe.unwrap_or(wipes_with_zeros && zero != Some(false)),
            activate,
            kind,
        };
        if !stays_off {
            // Check for device-mapper now. Otherwise the command would fail after it has written the metadata.
            session.need_mapper().map_err(|stop| stop.then("Use -an to make the volume without its device."))?;
        }
        Ok(request)
    }
}

/// Splits `VG/POOL` or `POOL` into the group's name, if there is one, and the pool's name.
fn in_group(session: &Session, text: &str) -> Result<(Option<String>, String)> {
    Ok(match Named::parse(&session.conf, text)? {
        Named { vg, lv: Some(lv) } => (Some(vg), lv),
        Named { vg: name, lv: None } => (None, name),
    })
}

/// Whether an argument is something other than the name of the group `vg`.
fn is_device(session: &Session, text: &str, vg: &str) -> bool {
    !Named::parse(&session.conf, text).is_ok_and(|named| named.vg == vg)
}

/// Reads `--size` or `--extents`. `None`: neither is given.
fn length(options: &Options) -> Result<Option<Size>> {
    let text = match (options.value("size"), options.value("extents")) {
        (Some(text), None) => return Ok(Some(Size::Length(Length::Bytes(bytes("size", text)?)))),
        (None, Some(text)) => text,
        (None, None) => return Ok(None),
        (Some(_), Some(_)) => return Err(no_such_syntax("lvcreate")),
    };
    let size = match text.to_ascii_uppercase().strip_suffix("%ORIGIN") {
        Some(percent) => Size::OfOrigin(percent.parse().map_err(|_| bad_value("extents", text))?),
        None => Size::Length(size::parse_extents(text)?),
    };
    match size {
        Size::OfOrigin(0) | Size::Length(Length::Extents(0)) => {
            Err(wrong_usage("lvcreate", "--extents may not be zero."))
        }
        size => Ok(Some(size)),
    }
}

fn bytes(option: &str, text: &str) -> Result<u64> {
    match size::parse(option, text.strip_prefix('+').unwrap_or(text))? {
        0 => Err(wrong_usage("lvcreate", format_args!("--{option} may not be zero."))),
        bytes => Ok(bytes),
    }
}

/// Reads `--chunksize`, and returns sectors.
fn chunk(kind: &Kind, text: &str) -> Result<u64> {
    let bytes = size::parse_default(text, 'k').ok_or_else(|| bad_value("chunksize", text))?;
    let rule = match kind {
        Kind::Snapshot(_) if !bytes.is_power_of_two() || !(4 << 10..=512 << 10).contains(&bytes) => {
            "Chunk size must be a power of 2 in the range 4K to 512K."
        }
        Kind::Pool if bytes % (64 << 10) != 0 || !(64 << 10..=1 << 30).contains(&bytes) => {
            "Thin pool chunk size must be a multiple of 64K in the range 64K to 1G."
        }
        Kind::Linear | Kind::Mirrored(_) => "--chunksize is for snapshots and thin pools.",
        _ => return Ok(bytes / 512),
    };
    Err(wrong_usage("lvcreate", rule))
}

/// Returns the group, from the first argument, `-n vg/name` or `$LVM_VG_NAME`, and the remaining arguments, which are
/// devices. For a snapshot, the first argument names the origin volume.
fn group_and_devices(session: &Session, is_snapshot: bool) -> Result<(Named, Vec<String>)> {
    let options = &session.options;
    let from_name = options.value("name").filter(|name| name.contains('/'));
    let from_name = from_name.map(|name| Named::parse(&session.conf, name)).transpose()?;
    let Some((first, rest)) = options.args.split_first() else {
        let group = from_name.or_else(|| default_group(&session.conf).map(|vg| Named { vg, lv: None }));
        return group.map(|group| (group, Vec::new())).ok_or_else(|| no_such_syntax("lvcreate"));
    };
    let named = if is_snapshot { Named::volume(&session.conf, first) } else { Named::parse(&session.conf, first) }?;
    if named.lv.as_deref() == Some("") {
        return Err(wrong_usage("lvcreate", "Volume group name expected (no slash)"));
    }
    if let Some(other) = from_name.filter(|other| other.vg != named.vg) {
        return Err(wrong_usage(
            "lvcreate",
            format_args!("Inconsistent volume group names given: \"{}\" and \"{}\"", other.vg, named.vg),
        ));
    }
    Ok((named, rest.to_vec()))
}
