//! The options that set properties of groups and volumes. The commands that create them and those that change them
//! read the same options.

pub mod group;
pub mod volume;

use crate::args::options::{Opt, Options, bad_value, opt};
use crate::args::stop::{Result, Stop};

/// The options that [`profile`] reads.
pub const PROFILE_OPTIONS: &[Opt] = &[
    opt("metadataprofile", None, Some("NAME"), "attach the settings in /etc/lvm/profile/NAME.profile"),
    opt("detachprofile", None, None, "detach the profile"),
];

/// The new profile. `None`: the profile stays as it is. `Some(None)`: it is to be detached.
fn profile(options: &Options) -> Result<Option<Option<String>>> {
    match (options.value("metadataprofile").or(options.value("profile")), options.has("detachprofile")) {
        (Some(_), true) => Err(Stop::usage("Only one of --metadataprofile and --detachprofile permitted.")),
        (Some(name), false) if lvm2_format::name::check(name).is_err() => Err(bad_value("metadataprofile", name)),
        (Some(name), false) => Ok(Some(Some(name.to_owned()))),
        (None, is_detached) => Ok(is_detached.then_some(None)),
    }
}
