//! `cman_tool`: joins, leaves and shows the cluster, like the cman tool of the same name.

use std::process::ExitCode;

fn main() -> ExitCode {
    cluster_tools::classic::cman_tool::main()
}
