//! Prints the list of commands, and the help for each of them.

use std::io::Write;

use crate::args::options::{COMMON, Opt};
use crate::commands::{COMMANDS, Command};

fn print(text: &str) {
    // Ignore the result: the write fails if the reader has closed the pipe, which is not an error.
    let _ = std::io::stdout().lock().write_all(text.as_bytes());
}

/// Scripts choose their options by the first line, so it has the version of LVM2 whose behaviour vg-tool follows.
pub fn version() {
    print("  LVM version:     2.03.16(2) (2022-05-18)\n  Library version: 1.02.185 (2022-05-18)\n  Configuration:   ");
    own_version();
}

pub fn own_version() {
    print(&format!("vg-tool {}, metadata as LVM2 2.03 writes it\n", env!("CARGO_PKG_VERSION")));
}

pub fn overview() {
    let mut text = String::from(
        "Usage: vg-tool COMMAND [OPTION...] [ARGUMENT...]\n\n\
         Volume groups and logical volumes in LVM2's format, cluster-locked.\n\nCommands:\n",
    );
    for command in COMMANDS {
        text.push_str(&format!("  {:12} {}\n", command.name, command.about));
    }
    text.push_str(
        "\nFrom two hosts' disks to a mirrored volume:\n\
         \x20 vg-tool pvcreate /dev/etherd/e0.1 /dev/etherd/e1.1\n\
         \x20 vg-tool vgcreate pool /dev/etherd/e0.1 /dev/etherd/e1.1\n\
         \x20 vg-tool lvcreate --type raid1 -m 1 -L 10g -n web-00 pool\n\
         \x20 vg-tool lvs pool\n\n\
         `vg-tool help COMMAND' explains one command. Called by a command's name (a symbolic link\n\
         lvs, or lvm), the program is that command.\n",
    );
    print(&text);
}

pub fn command(command: &Command) {
    let mut text =
        format!("{} - {}\n\nUsage: vg-tool {} {}\n", command.name, command.about, command.name, command.usage);
    if !command.examples.is_empty() {
        text.push_str("\nExamples:\n");
        for (line, what) in command.examples {
            text.push_str(&format!("  vg-tool {line}\n      {what}\n"));
        }
    }
    text.push_str("\nOptions:\n");
    for opt in
        command.options.iter().copied().flatten().chain(crate::commands::selection::options(command.name)).chain(COMMON)
    {
        text.push_str(&line(opt));
    }
    print(&text);
}

fn line(opt: &Opt) -> String {
    let short = opt.short.map_or_else(|| "    ".into(), |short| format!("-{short}, "));
    let value = opt.value.map(|value| format!(" {value}")).unwrap_or_default();
    format!("  {:28} {}\n", format!("{short}--{}{value}", opt.long), opt.help)
}
