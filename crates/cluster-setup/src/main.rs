//! `cluster-setup`: make a cluster over ssh, and add hosts and fence devices.

use std::process::ExitCode;

fn main() -> ExitCode {
    cluster_setup::main()
}
