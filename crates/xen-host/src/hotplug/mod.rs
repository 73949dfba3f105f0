//! Does the work of Xen's hotplug scripts `block` and `vif-bridge`, for volumes and Linux bridges.
//!
//! xl runs a script for each disk and NIC, and ends it after 40 s. Each script starts dozens of programs, and `block` one more
//! for each disk of the host, under a global lock. On a busy or a full host, that is where a start fails.
//!
//! A script of our own would stay in the domain's configuration, and every host that gets the domain would need it. So this
//! uses bash's `BASH_ENV`, which names a file that runs before each script: the *prelude*. It calls `xen-domctl hotplug`, and
//! ends the script if that has done the work. In every other case the script runs as usual, and gives its own refusals.

mod disk;
mod nic;
mod scripts;

use std::env;
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::Context;
use nines_sys::file::replace;

pub use self::disk::connect_disk;
use self::scripts::{BLOCK, FOLDER, VIF_BRIDGE};
use crate::notes::RunDir;

/// The variable that names the prelude. bash ignores it if there is no such file.
pub const PRELUDE_VARIABLE: &str = "BASH_ENV";
/// The first argument of `xen-domctl` in [`PRELUDE`].
pub const VERB: &str = "hotplug";
/// libxl names the script that it runs in `$script`. So one of Xen's is left alone if an administrator's script calls it.
pub const PRELUDE: &str = r#"case $0 in /etc/xen/scripts/block | /etc/xen/scripts/vif-bridge)
    [ "$0" = "${script-}" ] && xen-domctl hotplug "$0" "$1" && exit 0 ;;
esac
"#;

/// Who does the work of one call of a hotplug script.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Done,
    LeftToScript,
}

#[must_use]
pub fn prelude_file(run: &RunDir) -> PathBuf {
    run.hidden("hotplug")
}

/// Writes the prelude. It stays, because xl's monitor runs the scripts again when a guest reboots or ends.
pub fn provide_prelude(run: &RunDir) -> anyhow::Result<()> {
    let file = prelude_file(run);
    replace(&file, 0o600, |file| file.write_all(PRELUDE.as_bytes())).with_context(|| file.display().to_string())
}

/// Does what xl asks of `script`. The `action` and the environment are libxl's (`tools/libs/light/libxl_linux.c`).
///
/// # Errors
/// The work may be half done. The script can still do it.
pub fn stand_in(script: &Path, action: &str) -> anyhow::Result<Outcome> {
    let is_called = |stock: &scripts::Stock| script == stock.path() && stock.is_unchanged(Path::new(FOLDER));
    let back_end = variable("XENBUS_PATH")?;
    if is_called(&BLOCK) {
        match action {
            "add" => disk::add(&back_end),
            "remove" => disk::remove(&back_end),
            _ => Ok(Outcome::LeftToScript),
        }
    } else if is_called(&VIF_BRIDGE) && !scripts::has_nic_hooks(Path::new(FOLDER)) {
        // A NIC of an HVM guest has a second interface, qemu's tap.
        match action {
            "online" => nic::online(&back_end, &variable("vif")?),
            "offline" => nic::unplug(&back_end, &variable("vif")?),
            "add" => nic::add_tap(&back_end, &variable("INTERFACE")?),
            "remove" => nic::unplug(&back_end, &variable("INTERFACE")?),
            _ => Ok(Outcome::LeftToScript),
        }
    } else {
        Ok(Outcome::LeftToScript)
    }
}

fn variable(name: &str) -> anyhow::Result<String> {
    env::var(name).with_context(|| format!("${name}, which xl sets for a hotplug script"))
}
