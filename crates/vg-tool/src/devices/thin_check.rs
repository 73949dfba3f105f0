//! Runs `thin_check` on a pool's metadata before the kernel writes to it, if lvm.conf names that program. The kernel
//! notices damage only in the blocks that it reads, and a damaged pool can give one block to two volumes.

use std::fs::File;
use std::io::{ErrorKind, Read};
use std::process::Command;
use std::time::Duration;

use lvm2_format::Vg;
use lvm2_format::name::dm_name;

use super::Activation;
use super::settle::Work;
use super::stack::Layer;
use super::thin::TPOOL;
use crate::args::say::error;
use crate::args::stop::{Context, Result, Stop};

/// The timeout for `thin_check`. The group stays locked while it runs.
const CHECK_TIMEOUT: Duration = Duration::from_secs(30 * 60);

impl Activation<'_> {
    /// If `layers` start a thin pool, creates the pool's lower devices and runs `thin_check` on its metadata.
    pub(super) fn check_pool(&self, work: &mut Work<'_>, vg: &Vg, layers: &[Layer<'_>]) -> Result<()> {
        let Some(program) = self.conf.text("global", "thin_check_executable") else { return Ok(()) };
        let Some(at) = layers.iter().position(|layer| layer.uuid.ends_with(TPOOL)) else { return Ok(()) };
        let pool = layers[at].lv;
        let name = format!("{}/{}", vg.name, layers[at].lv.name);
        if self.mapper.status(&layers[at].uuid).at(&name)?.is_some_and(|info| info.live_table) {
            return Ok(());
        }
        work.build(vg, &layers[..at], |layer| self.own(layer))?;
        let path = self.nodes.mapper(&dm_name(&vg.name, pool.text("metadata").unwrap_or_default()));
        let mut start = [0; 64];
        File::open(&path).and_then(|mut file| file.read_exact(&mut start)).at(path.display())?;
        // The kernel has not formatted the metadata of a new pool yet.
        if start == [0; 64] {
            return Ok(());
        }
        let options = self.conf.list("global", "thin_check_options").unwrap_or_else(|| vec!["-q"]);
        let mut command = Command::new(program);
        command.args(options.into_iter().filter(|option| !option.is_empty())).arg(&path);
        let cause = match nines_sys::child::output(&mut command, 0, CHECK_TIMEOUT) {
            Ok(Some((status, _))) if status.success() => return Ok(()),
            Ok(Some((status, _))) => status.to_string(),
            Ok(None) => "timed out".into(),
            Err(cause) if cause.kind() == ErrorKind::NotFound => {
                error(format_args!("WARNING: Check is skipped, please install recommended missing binary {program}!"));
                return Ok(());
            }
            Err(cause) => cause.to_string(),
        };
        Err(Stop::failed(format_args!("Check of pool {name} failed ({program}: {cause}). Manual repair required!"))
            .then(format_args!("See lvconvert --repair {name}.")))
    }
}
