//! Find network problems that slow AoE devices down.
#![forbid(unsafe_code)]

use std::process::ExitCode;

fn main() -> ExitCode {
    aoe_tools::main("aoe-sancheck", aoe_tools::sancheck::HELP, aoe_tools::sancheck::run)
}
