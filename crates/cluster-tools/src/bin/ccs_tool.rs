//! `ccs_tool`: changes the cluster's configuration, like the ccsd tool of the same name.

use std::process::ExitCode;

fn main() -> ExitCode {
    cluster_tools::classic::ccs_tool::main()
}
