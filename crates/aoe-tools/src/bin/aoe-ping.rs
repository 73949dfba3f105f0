//! Check whether an AoE target answers.
#![forbid(unsafe_code)]

use std::process::ExitCode;

use aoe_tools::ping;

fn main() -> ExitCode {
    let name = aoe_tools::called("aoe-ping", ping::ORIGINAL);
    aoe_tools::main(name, ping::HELP, |arguments| ping::run(name, arguments))
}
