//! `cluster-dlm`: run the kernel's lock manager in the cluster.

use std::process::ExitCode;

fn main() -> ExitCode {
    match nines_cli::parse::<cluster_dlm::Args>() {
        Ok(args) => nines_cli::run("cluster-dlm", || cluster_dlm::main(&args)),
        Err(code) => code,
    }
}
