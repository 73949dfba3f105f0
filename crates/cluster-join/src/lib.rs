//! The membership daemon. The crate `cluster-engine` decides what a node does. This crate has the daemon's network,
//! files, control socket and watchdog, and the loop around the engine.
#![forbid(unsafe_code)]

mod abandoned;
mod agents;
mod args;
mod clock;
mod conffile;
pub mod control;
pub mod count;
mod daemon;
mod deadline;
mod disk;
mod ending;
mod files;
pub mod holders;
mod late;
mod leftovers;
pub mod net;
mod notice;
mod perform;
mod pulses;
mod reserve;
mod seal;
mod seal_filter;
pub mod serve;
mod survivors;
mod watchdog;
mod writer;

pub use args::Args;

use std::process::ExitCode;

#[must_use]
pub fn main() -> ExitCode {
    if std::env::args_os().nth(1).is_some_and(|word| word == seal_filter::VERB) {
        let args: Vec<_> = std::env::args_os().skip(2).map(|word| word.to_string_lossy().into_owned()).collect();
        return nines_cli::run("cluster-join", || seal_filter::main(&args));
    }
    nines_cli::never_wait_for_stderr();
    nines_cli::run_parsed("cluster-join", |args: Args| serve::serve(&args))
}
