//! Starts a domain's processes in a systemd scope of their own. Otherwise its xl and its qemu would end with the login
//! session or the service that has started the domain, at a shutdown even before node-drain could move it.

use std::fs;
use std::path::Path;
use std::time::Duration;

use nines_cli::log;

use crate::program::Program;

/// Without the default dependencies, a shutdown leaves the scope alone until all services have stopped.
const OPTIONS: [&str; 4] = ["--scope", "--quiet", "--collect", "--property=DefaultDependencies=no"];
/// systemd 254 and later may replace `$NAME` in a file's name. Earlier versions do not, and refuse this option.
const LITERALLY: &str = "--expand-environment=no";
const SYSTEMD_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns `xl` wrapped in `systemd-run`, so that the processes which it leaves behind for `domain` outlive the caller's
/// session. Returns `xl` unchanged where that is not needed, or does not work.
#[must_use]
pub fn around(xl: &Program, domain: &str) -> Program {
    // The keeper's unit ends no child, and a failover must not wait for systemd.
    let is_keeper = || fs::read_to_string("/proc/self/cgroup").is_ok_and(|it| it.contains("/xen-keeper.service\n"));
    if !Path::new("/run/systemd/system").exists() || is_keeper() {
        return xl.clone();
    }
    let runner = Program::named("systemd-run");
    let description = format!("--description=Xen domain {domain}");
    // Try each set of options with `true` first.
    for more in [&[LITERALLY, &description, "--"][..], &[&description, "--"]] {
        let options = [&OPTIONS, more].concat();
        if Program::named("true").run_by(&runner, &options).ask(&[], SYSTEMD_TIMEOUT).is_ok() {
            return xl.run_by(&runner, &options);
        }
    }
    log(format_args!("{domain}: systemd-run --scope fails, so the domain's xl and qemu end with this login session"));
    xl.clone()
}
