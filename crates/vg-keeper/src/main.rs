//! `vg-keeper`: keep the copies of running domains, and record which ones are in sync.

use std::process::ExitCode;

fn main() -> ExitCode {
    match nines_cli::parse::<vg_keeper::Args>() {
        Ok(args) => nines_cli::run("vg-keeper", || vg_keeper::main(&args)),
        Err(code) => code,
    }
}
