//! `clustat`: show members and domains, as rgmanager did.

use std::process::ExitCode;

fn main() -> ExitCode {
    cluster_tools::classic::clustat::main()
}
