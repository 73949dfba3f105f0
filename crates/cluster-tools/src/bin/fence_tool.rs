//! `fence_tool`: starts and stops cluster-dlm and shows the fencing, with the commands of cman's tool.

use std::process::ExitCode;

fn main() -> ExitCode {
    cluster_tools::classic::fence_tool::main()
}
