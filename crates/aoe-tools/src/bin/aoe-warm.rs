//! Keep AoE devices open, so that the driver knows their round trip time.
#![forbid(unsafe_code)]

use std::process::ExitCode;

fn main() -> ExitCode {
    aoe_tools::main("aoe-warm", aoe_tools::warm::HELP, aoe_tools::warm::run)
}
