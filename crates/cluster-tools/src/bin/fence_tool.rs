//! `fence_tool`: the commands of cman's fence domain.

use std::process::ExitCode;

fn main() -> ExitCode {
    cluster_tools::classic::fence_tool::main()
}
