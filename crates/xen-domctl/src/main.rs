//! The entry point. One executable serves as several programs.

use std::path::Path;
use std::process::ExitCode;

use xen_domctl::backup;

/// The program is also installed as `xm`, `xend`, `node-drain`, `domu-backup` and `domu-restore`, and acts according
/// to the name it is called by.
fn main() -> ExitCode {
    let path = std::env::args_os().next().unwrap_or_default();
    let verb = std::env::args_os().nth(1).unwrap_or_default();
    let run = match Path::new(&path).file_name().and_then(|name| name.to_str()) {
        Some("xend") => nines_cli::parse().map(|args| nines_cli::run("xend", || xen_domctl::xend::main(&args))),
        Some("node-drain") => Ok(nines_cli::run_parsed("node-drain", |args| xen_domctl::drain::main(&args))),
        Some("domu-backup") => Ok(nines_cli::run_parsed("domu-backup", |args| backup::back_up(&args))),
        Some("domu-restore") => Ok(nines_cli::run_parsed("domu-restore", |args| backup::restore(&args))),
        Some(backup::READER) => Ok(nines_cli::run("domu-restore", backup::read_for_nbdkit)),
        Some(backup::EXTRACTOR) => Ok(nines_cli::run("domu-restore", backup::extract_unprivileged)),
        Some(backup::GUARDIAN) => Ok(nines_cli::run(backup::GUARDIAN, backup::guardian)),
        _ if verb == xen_host::hotplug::VERB => Ok(nines_cli::run("xen-domctl", xen_domctl::hotplug::main)),
        name => {
            let is_step = verb == "new-domain" || verb == "new-machine";
            let program = match name {
                _ if is_step => "domu-new",
                Some("xm") => "xm",
                _ => "xen-domctl",
            };
            nines_cli::parse().map(|args| nines_cli::run(program, || xen_domctl::main(args)))
        }
    };
    run.unwrap_or_else(|code| code)
}
