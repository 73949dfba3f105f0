//! The command line.

use std::path::PathBuf;

use clap::{Parser, Subcommand};

/// Make sure that a node is off, or look at how nodes are fenced.
#[derive(Debug, Parser)]
#[command(
    name = "cluster-fence",
    version,
    about = "Make sure that a node is off",
    override_usage = "cluster-fence [--why TEXT] [--timeout SECS] NODE\n       \
                      cluster-fence --ack NODE [--operation N] [--incarnation N] [--yes] [--i-am-the-newest]\n       \
                      cluster-fence list | history | test NODE [--really] [--yes] | unfence NODE"
)]
pub struct Args {
    /// The node to fence, by its name in cluster.conf; write `-- NODE' if a command has the same name
    #[arg(value_name = "NODE")]
    pub operand: Option<String>,
    /// The same as NODE
    #[arg(long, value_name = "NODE", conflicts_with = "operand")]
    pub node: Option<String>,
    /// The reason, for the audit log
    #[arg(long, value_name = "TEXT")]
    pub why: Option<String>,
    /// Stop waiting after this many seconds, for a fencing or for the boot after a test; the cluster goes on trying
    #[arg(long, value_name = "SECS", conflicts_with = "ack")]
    pub timeout: Option<u64>,
    /// Confirm that this node, which waits to be fenced, is off; with --i-am-the-newest, repeat for each lost voter
    #[arg(long, value_name = "NODE", conflicts_with_all = ["operand", "node", "why"])]
    pub ack: Vec<String>,
    /// Acknowledge this fencing and no other
    #[arg(long, value_name = "N", requires = "ack")]
    pub operation: Option<u64>,
    /// Acknowledge the fencing of this run of the node and no other
    #[arg(long, value_name = "N", requires = "ack")]
    pub incarnation: Option<u64>,
    /// Do not ask for confirmation
    #[arg(long, global = true)]
    pub yes: bool,
    /// For a host that starts alone: confirm that no other host has newer data of the cluster
    #[arg(long, requires = "ack")]
    pub i_am_the_newest: bool,
    /// Print one JSON object a line
    #[arg(long, global = true)]
    pub json: bool,
    /// cluster-join's socket [default: $CLUSTER_SOCKET or /run/cluster/cluster-join.sock]
    #[arg(long, value_name = "PATH", global = true)]
    pub socket: Option<PathBuf>,
    #[command(subcommand)]
    pub command: Option<Command>,
}

/// The commands apart from fencing a node.
#[derive(Debug, Clone, PartialEq, Eq, Subcommand)]
pub enum Command {
    /// List the pending fencings, and the fence methods of each node
    List,
    /// List the past fencings, oldest first
    History,
    /// Ask a node's fence devices for its state
    Test {
        /// The node's name in cluster.conf
        node: String,
        /// Really switch the node off and on, and so prove a fence method
        #[arg(long)]
        really: bool,
    },
    /// Restore a node's power or access, and let it join again if it was kept out
    Unfence {
        /// The node's name in cluster.conf
        node: String,
    },
}

/// What the command line asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Task {
    Fence { node: String, why: String },
    Acknowledge { nodes: Vec<String> },
    Other(Command),
}

impl Args {
    /// The task that the command line names.
    ///
    /// # Errors
    /// It names no task, or two.
    pub fn task(&self) -> anyhow::Result<Task> {
        let node = self.operand.as_ref().or(self.node.as_ref());
        let mut tasks = Vec::new();
        if let Some(node) = node {
            tasks.push(Task::Fence { node: node.clone(), why: self.why.clone().unwrap_or_default() });
        }
        let has_numbers = self.operation.is_some() || self.incarnation.is_some();
        if self.ack.len() > 1 && (!self.i_am_the_newest || has_numbers) {
            anyhow::bail!(
                "several --ack need --i-am-the-newest, and cannot be combined with --operation or --incarnation"
            );
        }
        if !self.ack.is_empty() {
            tasks.push(Task::Acknowledge { nodes: self.ack.clone() });
        }
        tasks.extend(self.command.clone().map(Task::Other));
        // clap does not check `requires` if the required option would conflict with another one.
        if (has_numbers || self.i_am_the_newest) && self.ack.is_empty() {
            anyhow::bail!("--operation, --incarnation and --i-am-the-newest need --ack");
        }
        anyhow::ensure!(tasks.len() == 1, "name one node, or one of list, history, test and unfence: see --help");
        Ok(tasks.remove(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn task(words: &[&str]) -> Option<Task> {
        let words = std::iter::once("cluster-fence").chain(words.iter().copied());
        Args::try_parse_from(words).ok()?.task().ok()
    }

    #[test]
    fn a_node_with_the_name_of_a_command_can_be_fenced() {
        let fence = |node: &str| Some(Task::Fence { node: node.into(), why: String::new() });
        assert_eq!(task(&["xen1"]), fence("xen1"));
        assert_eq!(task(&["list"]), Some(Task::Other(Command::List)));
        assert_eq!(task(&["--socket", "x", "--json", "list"]), Some(Task::Other(Command::List)));
        assert_eq!(task(&["--", "list"]), fence("list"));
        assert_eq!(task(&["--node", "list"]), fence("list"));
        assert_eq!(task(&["--ack", "list"]), Some(Task::Acknowledge { nodes: vec!["list".into()] }));
        let test = Command::Test { node: "list".into(), really: true };
        assert_eq!(task(&["test", "--really", "list"]), Some(Task::Other(test)));
    }

    #[test]
    fn two_tasks_or_none_are_refused() {
        for words in [
            &[][..],
            &["xen1", "list"],
            &["xen1", "xen2"],
            &["--ack", "xen1", "xen2"],
            &["--node", "xen1", "history"],
            &["--ack", "xen1", "list"],
            &["--operation", "1", "xen1"],
            &["--i-am-the-newest", "xen1"],
        ] {
            assert_eq!(task(words), None, "{words:?}");
        }
    }
}
