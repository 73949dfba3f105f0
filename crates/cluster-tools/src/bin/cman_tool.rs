//! `cman_tool`: the commands of cman.

use std::process::ExitCode;

fn main() -> ExitCode {
    cluster_tools::classic::cman_tool::main()
}
