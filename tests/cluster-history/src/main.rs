//! `cluster-history`: run clients that record what they saw, or check such records.

use std::process::ExitCode;

fn main() -> ExitCode {
    cluster_history::main()
}
