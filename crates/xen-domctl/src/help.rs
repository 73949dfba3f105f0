//! The first page of `--help`: examples, and the commands in groups.

use clap::Subcommand;

use crate::args::Command;

const EXAMPLES: &str = "Examples:
  xen-domctl list --cluster         where each domain runs
  xen-domctl console web            open its console; Ctrl-] leaves it
  xen-domctl enroll web.cfg         have the cluster start it, and restart it when its host dies
  xen-domctl restart web            with its new settings; also start and stop
  xen-domctl explain web            why it does not start
  xen-domctl migrate web node2      move it while it runs
  xen-domctl grow web +10g          make its disk larger
  xen-domctl maintenance node1 on   empty a host
See also: man fivenines-guide";

/// As in xen-domctl(8).
const GROUPS: [(&str, &str); 7] = [
    ("Look", "list load show history explain console consoles dump-core help"),
    ("Start and stop", "start stop restart create shutdown reboot destroy pause unpause save restore release remove"),
    ("Failover", "enroll unenroll"),
    ("Move", "migrate balance"),
    (
        "Change",
        "set grow rename mem-set mem-max vcpu-set block-attach block-detach network-attach network-detach cd-insert cd-eject",
    ),
    ("Snapshots and copies", "snapshot snapshots rollback backup copies heal scrub"),
    ("Hosts", "maintenance cpuid boot-files receive"),
];

/// The template for clap, which has no groups of commands.
pub fn template() -> String {
    let all = Command::augment_subcommands(clap::Command::default());
    let mut commands = String::new();
    for (group, verbs) in GROUPS {
        commands.extend([" ", group, "\n"]);
        for verb in verbs.split(' ').filter_map(|verb| all.find_subcommand(verb)) {
            commands += &format!("  {:<15} {}\n", verb.get_name(), verb.get_about().cloned().unwrap_or_default());
        }
    }
    format!(
        "{{about}}\n\n{EXAMPLES}\n\n{{usage-heading}} {{usage}}\n\nCommands:\n{commands}\nOptions:\n{{options}}{{after-help}}"
    )
}

#[test]
fn each_command_is_in_one_group() {
    let all = Command::augment_subcommands(clap::Command::default());
    for verb in all.get_subcommands() {
        let lines = template().matches(&format!("\n  {} ", verb.get_name())).count();
        assert_eq!(lines, usize::from(!verb.is_hide_set()), "{}", verb.get_name());
    }
}
