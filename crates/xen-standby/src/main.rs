//! `xen-standby`: keep paused twins of guests on other hosts.

use std::process::ExitCode;

fn main() -> ExitCode {
    xen_standby::main()
}
