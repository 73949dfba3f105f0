//! Profiles: files with a few settings. A command profile changes the output of one command, and a metadata profile
//! belongs to a group or a volume.

use lvm2_format::Vg;
use lvm2_format::text::{Section, parse};

use super::{Conf, Tree, known, read};
use crate::args::options::Options;
use crate::args::stop::{Context, Result, Stop};

/// The settings that a command profile may have, as patterns.
const FOR_COMMANDS: &str = "report/* log/report_command_log log/command_log_* global/units global/suffix \
    global/si_unit_consistency global/lvdisplay_shows_full_device_path";
/// The settings that a metadata profile may have.
const FOR_METADATA: &str = "allocation/thin_pool_zero allocation/thin_pool_discards allocation/thin_pool_chunk_size* \
    allocation/zero_metadata allocation/cache_* allocation/vdo_* activation/thin_pool_autoextend_* activation/vdo_*";

pub fn is_for_commands(setting: &str) -> bool {
    FOR_COMMANDS.split(' ').any(|pattern| known::fits(pattern, setting))
}

pub fn is_for_metadata(setting: &str) -> bool {
    FOR_METADATA.split(' ').any(|pattern| known::fits(pattern, setting))
}

impl Conf {
    /// Reads a profile. `what` names it in messages.
    fn profile(&self, name: &str, what: &str) -> Result<Section<'static>> {
        lvm2_format::name::check(name).at(what)?;
        let dir = self.path("config", "profile_dir", &self.system_dir.join("profile").to_string_lossy());
        let file = dir.join(format!("{name}.profile"));
        let text = read(&file)?.ok_or_else(|| format!("the {what} is missing")).at(file.display())?;
        Ok(parse(&text).at(file.display())?.into_owned())
    }

    /// These settings combined with the group's profile. The profile overrides the files.
    ///
    /// # Errors
    /// The group has a profile that cannot be read.
    pub fn for_group(&self, vg: &Vg) -> Result<Self> {
        let mut conf = self.clone();
        if let Some(name) = &vg.profile {
            conf.files.insert(0, self.profile(name, &format!("profile of VG {}", vg.name))?);
        }
        Ok(conf)
    }

    /// Adds the command profile that the options or the environment name. Only `--config` overrides it.
    ///
    /// # Errors
    /// The profile cannot be read, or has a setting that is not about output.
    pub fn with_command_profile(mut self, command: &str, options: &Options) -> Result<Self> {
        // Our own programs read reports. So they get the default format: an admin's settings must not stop a failover.
        if ["VG_TOOL_PLAIN", replica::FOR_DOMAIN].iter().any(|name| std::env::var_os(name).is_some()) {
            self.overrides.push(self.defaults().filter(|path, _| is_for_commands(path)).0);
            return Ok(self);
        }
        // For these commands `--profile` names a metadata profile.
        let means_metadata = matches!(command, "vgcreate" | "lvcreate" | "vgchange" | "lvchange" | "lvconvert");
        let inherited = std::env::var("LVM_COMMAND_PROFILE").ok().filter(|name| !name.is_empty());
        let plain = if means_metadata { None } else { options.value("profile") };
        let named = options.value("commandprofile").or(plain);
        let Some(name) = named.or(inherited.as_deref()) else { return Ok(self) };
        let failed = |stop: Stop| stop.then(format_args!("Failed to apply command profile {name}."));
        let profile = self.profile(name, "command profile").map_err(failed)?;
        if let Some(setting) = Tree::of(&profile).paths().into_iter().find(|path| !is_for_commands(path)) {
            let why = if is_for_metadata(&setting) {
                "customizable by metadata profile only, not command profile"
            } else {
                "not customizable by a profile"
            };
            let explains = self.flag("config", "checks", true);
            let why = if explains { format!("Configuration setting \"{setting}\" is {why}.") } else { String::new() };
            let stop = Stop::failed(why);
            return Err(failed(stop.then(format_args!("Ignoring invalid command profile {name}."))));
        }
        self.overrides.push(profile);
        Ok(self)
    }
}
