//! `cluster-dlm`: run the kernel's lock manager in the cluster.

use std::process::ExitCode;

fn main() -> ExitCode {
    nines_cli::run_parsed("cluster-dlm", |args: cluster_dlm::Args| cluster_dlm::main(&args))
}
