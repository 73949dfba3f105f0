//! `vg-extender`: extend snapshots and thin pools before they are full.

use std::process::ExitCode;

fn main() -> ExitCode {
    match nines_cli::parse::<vg_extender::Args>() {
        Ok(args) => nines_cli::run("vg-extender", || vg_extender::main(&args)),
        Err(code) => code,
    }
}
