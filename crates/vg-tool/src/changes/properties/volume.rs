//! The properties of a volume, for lvcreate and lvchange.

use lvm2_edit::{Policy, VolumeProperty, set_discards, set_zeroing};
use lvm2_format::{Lv, Vg};

use crate::args::options::{Opt, bad_value, opt};
use crate::args::stop::{Context, Result, Stop};
use crate::args::{size, values};
use crate::changes::opened::Opened;
use crate::changes::session::Session;
use crate::changes::{guest_md, in_use, moving};
use crate::devices::{dm_uuid, limits, mappable};

pub const OPTIONS: &[Opt] = &[
    opt("permission", Some('p'), Some("r|rw"), "r: read-only; default rw"),
    opt("contiguous", Some('C'), Some("y|n"), "y: use only neighbouring extents"),
    opt("alloc", None, Some("POLICY"), "contiguous: as -C y; cling: on one disk; anywhere: parts may share disks"),
    opt("setactivationskip", Some('k'), Some("y|n"), "y: activate it only with -K"),
    opt("setautoactivation", None, Some("y|n"), "n: do not activate it when a host starts"),
    opt("readahead", Some('r'), Some("N|auto|none"), "how many sectors the kernel reads ahead"),
    opt("errorwhenfull", None, Some("y|n"), "y: writes to a full thin pool fail at once"),
    opt("discards", None, Some("MODE"), "what a thin pool does with them: passdown, nopassdown or ignore"),
];

/// What a thin pool can do with discards.
pub const DISCARDS: [&str; 3] = ["passdown", "nopassdown", "ignore"];

/// The properties that a command line sets. `None` keeps a property as it is.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Properties {
    pub is_writeable: Option<bool>,
    pub is_skipped: Option<bool>,
    autoactivation: Option<bool>,
    /// `Some(None)`: the volume inherits the group's allocation policy.
    policy: Option<Option<Policy>>,
    /// In sectors, as [`Lv::read_ahead`]. `Some(None)` is `auto`, and `Some(Some(-1))` is `none`.
    read_ahead: Option<Option<i64>>,
    /// `Some(None)` detaches the profile.
    pub profile: Option<Option<String>>,
    pool: Pool,
}

/// The properties that only a thin pool has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Pool {
    fails_when_full: Option<bool>,
    discards: Option<&'static str>,
    zeroes: Option<bool>,
}

impl Properties {
    /// # Errors
    /// A value is not allowed.
    pub fn parse(session: &Session) -> Result<Self> {
        let options = &session.options;
        let discards =
            |text| DISCARDS.into_iter().find(|word| *word == text).ok_or_else(|| bad_value("discards", text));
        Ok(Self {
            is_writeable: match options.value("permission") {
                None => None,
                Some("rw" | "wr") => Some(true),
                Some("r") => Some(false),
                Some(other) => return Err(bad_value("permission", other)),
            },
            is_skipped: options.yes_no("setactivationskip")?,
            autoactivation: options.yes_no("setautoactivation")?,
            policy: (options.has("alloc") || options.has("contiguous"))
                .then_some(values::alloc(options, &session.conf)?.policy),
            read_ahead: options.value("readahead").map(|text| read_ahead(session, text)).transpose()?,
            profile: super::profile(options)?,
            pool: Pool {
                fails_when_full: options.yes_no("errorwhenfull")?,
                discards: options.value("discards").map(discards).transpose()?,
                zeroes: options.yes_no("zero")?,
            },
        })
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Gives the properties to a volume. Those of a pool are left out for any other volume.
    pub fn apply(&self, lv: &mut Lv) {
        let pool = if lv.is_pool() { self.pool } else { Pool::default() };
        for (property, on) in [
            (VolumeProperty::Writeable, self.is_writeable),
            (VolumeProperty::ActivationSkip, self.is_skipped),
            (VolumeProperty::AutoActivation, self.autoactivation),
            (VolumeProperty::ErrorWhenFull, pool.fails_when_full),
        ] {
            if let Some(on) = on {
                property.set(lv, on);
            }
        }
        if let Some(word) = pool.discards {
            set_discards(lv, word);
        }
        if let Some(on) = pool.zeroes {
            set_zeroing(lv, on);
        }
        if let Some(policy) = self.policy {
            lv.allocation_policy = policy.map(|policy| policy.word().to_owned());
        }
        lv.read_ahead = self.read_ahead.unwrap_or(lv.read_ahead);
        if let Some(profile) = &self.profile {
            lv.profile.clone_from(profile);
        }
    }

    /// Returns an existing volume with the properties, for the caller to write. Its device gets them at once.
    ///
    /// # Errors
    /// The volume has one of the values already, or cannot change while it is active.
    pub fn change(&self, session: &Session, opened: &mut Opened, lv: &Lv) -> Result<Lv> {
        let vg = opened.vg();
        let mut new = lv.clone();
        self.check_new(&vg, lv)?;
        self.apply(&mut new);
        // The kernel's own devices below a snapshot, a mirror or a pool would have to change together.
        let is_single = || {
            matches!(lv.kind(), "striped" | "thin") && vg.with_dependents(lv).len() == 1 && mappable(&vg, lv).is_ok()
        };
        let changes_pool = self.pool != Pool::default();
        let must_be_inactive =
            changes_pool || (self.is_writeable.is_some() && (!is_single() || guest_md::is_half(opened, lv)?));
        if must_be_inactive {
            in_use::check_inactive(session, opened.cluster.as_mut(), &vg, &[lv])?;
        } else if self.is_writeable.is_some() && !in_use::check_changeable(session, opened, &[lv])?.is_empty() {
            in_use::check_no_gate(session, &vg, lv)?;
            moving::check_none(&vg)?;
            reload(session, &vg, &new)?;
        }
        set_read_ahead(session, &vg, &new)?;
        Ok(new)
    }

    fn check_new(&self, vg: &Vg, lv: &Lv) -> Result<()> {
        let name = format!("{}/{}", vg.name, lv.name);
        let policy = lv.allocation_policy.as_deref();
        let fails = lv.flags.has("ERROR_WHEN_FULL");
        let zeroes = lv.number("zero_new_blocks") == Some(1);
        let message = if !lv.is_pool() && self.pool != Pool::default() {
            format!("Command on LV {name} uses options that require LV types thinpool.")
        } else if lv.is_pool() && self.is_writeable.is_some() {
            format!("Command on LV {name} uses options invalid with LV type thinpool.")
        } else if self.is_writeable == Some(true) && lv.is_writeable() {
            format!("Logical volume {name} is already writable.")
        } else if self.is_writeable == Some(false) && !lv.is_writeable() {
            format!("Logical volume \"{name}\" is already read only.")
        } else if self.policy.is_some_and(|new| new.map(Policy::word) == policy) {
            format!("Allocation policy of logical volume {name} is already {}.", policy.unwrap_or("inherit"))
        } else if self.read_ahead == Some(lv.read_ahead) {
            let sectors = lv.read_ahead.map_or("auto".into(), |sectors| sectors.max(0).to_string());
            format!("Read ahead is already {sectors} for {name}.")
        } else if self.pool.fails_when_full == Some(fails) {
            format!("Error when full is already {}set for {name}.", if fails { "" } else { "un" })
        } else if self.pool.zeroes == Some(zeroes) {
            format!("Logical volume {name} already {}zero new blocks.", if zeroes { "" } else { "does not " })
        } else if let Some(word) = self.pool.discards.filter(|word| lv.text("discards") == Some(word)) {
            format!("Logical volume {name} already uses --discards {word}.")
        } else {
            return Ok(());
        };
        Err(Stop::failed(message))
    }
}

/// Loads the table of an active volume again, read-only or not.
fn reload(session: &Session, vg: &Vg, lv: &Lv) -> Result<()> {
    if session.is_test {
        return Ok(());
    }
    let mapper = session.need_mapper()?;
    let uuid = dm_uuid(vg, lv);
    let loaded =
        mapper.table(&uuid).and_then(|table| mapper.load(&uuid, &table, limits::is_read_only(&session.conf, vg, lv)));
    loaded.and_then(|()| mapper.resume(&uuid, true)).map(drop).at(format_args!("{}/{}", vg.name, lv.name))
}

/// Gives a volume's device its read-ahead, if the volume has one and is active here.
///
/// # Errors
/// The kernel does not answer.
pub fn set_read_ahead(session: &Session, vg: &Vg, lv: &Lv) -> Result<()> {
    if session.is_test {
        return Ok(());
    }
    let Some(sectors) = lv.read_ahead else { return Ok(()) };
    let Some(device) = session.is_active(vg, lv)? else { return Ok(()) };
    let path = format!("/sys/dev/block/{}:{}/queue/read_ahead_kb", device.major, device.minor);
    // Only warn: the volume works without it, and a container's /sys is read-only.
    if let Err(cause) = std::fs::write(&path, (sectors.max(0) / 2).to_string()) {
        session.say.warning(format_args!("{path}: {cause}"));
    }
    Ok(())
}

fn read_ahead(session: &Session, text: &str) -> Result<Option<i64>> {
    let given = match text.to_ascii_lowercase().as_str() {
        "auto" => return Ok(None),
        "none" | "0" => return Ok(Some(-1)),
        _ => u32::try_from(size::parse_in("readahead", text, 's')? / 512).map_err(|_| bad_value("readahead", text))?,
    };
    let sectors = (given / 8).max(1) * 8;
    if sectors != given {
        session.say.warning(format_args!("Overriding readahead to {sectors} sectors, a multiple of 4K page size."));
    }
    Ok(Some(sectors.into()))
}
