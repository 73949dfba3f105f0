//! The properties of a group, for vgcreate, vgchange and vgsplit.

use lvm2_edit::{GroupProperty, Policy, set_extent_size, set_group, set_limits};
use lvm2_format::Vg;

use crate::args::options::{Opt, bad_value, opt};
use crate::args::say::error;
use crate::args::size::{self, in_words};
use crate::args::stop::{Result, Stop, wrong_usage};
use crate::args::values;
use crate::changes::session::Session;

/// The limit for a new group. vgchange has another long name for `-l`.
pub const NEW_OPTIONS: &[Opt] =
    &[opt("maxlogicalvolumes", Some('l'), Some("N"), "maximum number of volumes; default 0, no limit")];

/// The options that all three commands have.
pub const OPTIONS: &[Opt] = &[
    opt("maxphysicalvolumes", Some('p'), Some("N"), "maximum number of devices; default 0, no limit"),
    opt("alloc", None, Some("POLICY"), "for volumes that have none: contiguous, cling, normal or anywhere"),
    opt("vgmetadatacopies", None, Some("N|all"), "how many metadata areas a local group uses; or unmanaged"),
];

/// The further options of vgcreate and vgchange.
pub const MORE_OPTIONS: &[Opt] = &[
    opt("physicalextentsize", Some('s'), Some("SIZE"), "size of an extent; default 4m"),
    opt("setautoactivation", None, Some("y|n"), "n: do not activate its volumes when a host starts"),
    opt("systemid", None, Some("ID"), "the host that owns a local group; empty: every host may use it"),
];

/// The properties that a command line sets. `None` keeps a property as it is.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Properties {
    max_lv: Option<u32>,
    max_pv: Option<u32>,
    policy: Option<Policy>,
    /// The number of metadata copies. 0 means unmanaged, and `u32::MAX` all.
    copies: Option<u32>,
    is_resizeable: Option<bool>,
    autoactivation: Option<bool>,
    /// `Some(None)` detaches the profile.
    profile: Option<Option<String>>,
    /// In sectors.
    extent_size: Option<u64>,
    pub system_id: Option<String>,
}

impl Properties {
    /// # Errors
    /// A value is not allowed.
    pub fn parse(session: &Session) -> Result<Self> {
        let options = &session.options;
        let number = |name| options.value(name).map(|text| text.parse().map_err(|_| bad_value(name, text))).transpose();
        if options.value("alloc") == Some("inherit") {
            return Err(wrong_usage(session.command, "Volume Group allocation policy cannot inherit from anything"));
        }
        // vgcreate has `--metadatacopies` too, but for its devices.
        let uses_short_name = session.command == "vgchange" && options.has("metadatacopies");
        if uses_short_name && options.has("vgmetadatacopies") {
            return Err(Stop::usage("--metadatacopies and --vgmetadatacopies are synonyms. Please only supply one."));
        }
        let copies = if uses_short_name { "metadatacopies" } else { "vgmetadatacopies" };
        let system_id = options.value("systemid");
        if let Some(id) = system_id.filter(|id| !id.is_empty() && lvm2_format::name::check(id).is_err()) {
            return Err(bad_value("systemid", id));
        }
        Ok(Self {
            max_lv: number("maxlogicalvolumes")?.or(number("logicalvolume")?),
            max_pv: number("maxphysicalvolumes")?,
            policy: values::alloc(options, &session.conf)?.policy,
            copies: match options.value(copies) {
                Some("all") => Some(u32::MAX),
                Some("unmanaged") => Some(0),
                _ => number(copies)?,
            },
            is_resizeable: options.yes_no("resizeable")?,
            autoactivation: options.yes_no("setautoactivation")?,
            profile: if session.command == "vgsplit" { None } else { super::profile(options)? },
            extent_size: options.value("physicalextentsize").map(|text| extent_size(session, text)).transpose()?,
            system_id: system_id.map(str::to_owned),
        })
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Complains of values that the group has already. As with LVM2, that is an error only for some properties.
    ///
    /// # Errors
    /// The group has such a value.
    pub fn check_new(&self, vg: &Vg) -> Result<()> {
        let name = &vg.name;
        if self.extent_size == Some(vg.extent_size) {
            error(format_args!("Physical extent size of VG {name} is already {}.", in_words(vg.extent_size)));
        }
        if let Some(copies) = self.copies.filter(|copies| *copies == vg.metadata_copies) {
            let copies = if copies == 0 { "unmanaged".to_owned() } else { copies.to_string() };
            error(format_args!("Number of metadata copies for VG {name} is already {copies}."));
        }
        let policy = vg.allocation_policy.as_deref().unwrap_or("normal");
        let id = vg.system_id.as_deref().unwrap_or("");
        let is_resizeable = vg.status.has("RESIZEABLE");
        let autoactivation = !vg.flags.has("NOAUTOACTIVATE");
        let message = if self.policy.map(Policy::word) == Some(policy) {
            format!("Volume group allocation policy is already {policy}")
        } else if self.is_resizeable == Some(is_resizeable) {
            format!("Volume group \"{name}\" is already {}resizeable", if is_resizeable { "" } else { "not " })
        } else if self.autoactivation == Some(autoactivation) {
            format!("Volume group autoactivation is already {}.", if autoactivation { "yes" } else { "no" })
        } else if self.system_id.as_deref() == Some(id) {
            format!("Volume Group system ID is already \"{id}\".")
        } else {
            return Ok(());
        };
        Err(Stop::failed(message))
    }

    /// Gives the properties to a group.
    ///
    /// # Errors
    /// The group cannot have one of them.
    pub fn apply(&self, mut vg: Vg) -> Result<Vg> {
        if vg.is_clustered() && self.system_id.as_ref().is_some_and(|id| !id.is_empty()) {
            return Err(Stop::failed("A clustered group cannot have a system ID: it would lock the other hosts out."));
        }
        if vg.is_clustered() && self.copies.is_some_and(|copies| (1..u32::MAX).contains(&copies)) {
            return Err(Stop::failed(
                "A clustered group uses all its metadata areas, to survive the loss of any host.",
            )
            .then("To leave out a single device, use pvchange --metadataignore y."));
        }
        vg = set_limits(vg, self.max_lv, self.max_pv)?;
        if let Some(on) = self.is_resizeable {
            vg = set_group(vg, GroupProperty::Resizeable, on);
        }
        if let Some(on) = self.autoactivation {
            vg = set_group(vg, GroupProperty::AutoActivation, on);
        }
        if let Some(policy) = self.policy {
            vg.allocation_policy = (policy != Policy::Normal).then(|| policy.word().to_owned());
        }
        if let Some(id) = &self.system_id {
            vg.system_id = Some(id.clone()).filter(|id| !id.is_empty());
        }
        vg.metadata_copies = self.copies.unwrap_or(vg.metadata_copies);
        vg.profile = self.profile.clone().unwrap_or(vg.profile);
        if let Some(sectors) = self.extent_size {
            vg = set_extent_size(vg, sectors)?;
        }
        Ok(vg)
    }
}

fn extent_size(session: &Session, text: &str) -> Result<u64> {
    match size::parse("physicalextentsize", text)? / 512 {
        0 => Err(wrong_usage(session.command, "Physical extent size may not be zero.")),
        sectors if sectors <= u32::MAX.into() && (sectors.is_power_of_two() || sectors % 256 == 0) => Ok(sectors),
        _ => Err(Stop::usage("Physical extent size must be a multiple of 128.00 KiB when it is not a power of 2.")),
    }
}
