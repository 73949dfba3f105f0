//! `ccs_tool`: change the cluster's configuration, as with ccsd.

use std::process::ExitCode;

fn main() -> ExitCode {
    cluster_tools::classic::ccs_tool::main()
}
