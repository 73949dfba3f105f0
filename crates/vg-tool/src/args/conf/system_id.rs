//! This host's system id. A group with a system id belongs to that host alone.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use super::Conf;

/// The application id that LVM2 gives to systemd, to derive its own id from the machine id.
const APPLICATION: &str = "f64406832c2140e8ac5422d1089aae03";

/// How long systemd-id128 may take to print that id.
const SYSTEMD_TIMEOUT: Duration = Duration::from_secs(30);

impl Conf {
    /// This host's system id, from the source that `global/system_id_source` names.
    #[must_use]
    pub fn system_id(&self) -> Option<String> {
        let file = |path: &Path| first_line(&std::fs::read_to_string(path).ok()?);
        match self.text("global", "system_id_source")?.to_ascii_lowercase().as_str() {
            "uname" => nix::unistd::gethostname().ok().map(|name| name.to_string_lossy().into_owned()),
            "machineid" | "machine-id" => file(&self.path("global", "etc", "/etc").join("machine-id")),
            "appmachineid" => application_id(),
            "lvmlocal" => self.text("local", "system_id").map(str::to_owned),
            "file" => file(Path::new(self.text("global", "system_id_file")?)),
            _ => None,
        }
    }

    /// Whether this host may use a volume group with this system id. Every host may use a group without a system id.
    #[must_use]
    pub fn owns(&self, system_id: Option<&str>) -> bool {
        let Some(id) = system_id.filter(|id| !id.is_empty()) else { return true };
        self.system_id().as_deref() == Some(id)
            || self.list("local", "extra_system_ids").is_some_and(|extra| extra.contains(&id))
    }
}

fn first_line(text: &str) -> Option<String> {
    text.lines().map(str::trim).find(|line| !line.is_empty() && !line.starts_with('#')).map(str::to_owned)
}

fn application_id() -> Option<String> {
    let mut command = Command::new("systemd-id128");
    command.args(["machine-id", "--app-specific", APPLICATION]);
    let Ok(Some((status, output))) = nines_sys::child::output(&mut command, 256, SYSTEMD_TIMEOUT) else { return None };
    if !status.success() {
        return None;
    }
    first_line(&String::from_utf8_lossy(&output))
}
