//! Make the aoe driver read a device's size again.
#![forbid(unsafe_code)]

use std::process::ExitCode;

fn main() -> ExitCode {
    aoe_tools::main("aoe-revalidate", aoe_tools::revalidate::HELP, aoe_tools::revalidate::run)
}
