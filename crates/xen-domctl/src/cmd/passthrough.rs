//! The xl commands that affect neither where a domain runs nor its disks. They are passed to xl unchanged.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;

use anyhow::anyhow;
use clap::CommandFactory;
use nines_cli::did_you_mean;
use nines_sys::proc::unblock_signals;
use xen_host::notes::RunDir;
use xen_host::program::Program;
use xen_host::vnc;
use xen_host::xl::Xl;

use crate::args::Args;

/// The commands that are passed to xl, grouped by subject for the help.
const PASSED: [(&str, &str); 8] = [
    ("host", "info top dmesg claims sharing debug-keys set-parameters getenforce setenforce loadpolicy"),
    ("domains", "uptime domid domname vm-list vncviewer sysrq trigger button-press soft-reset qemu-monitor-command"),
    ("processors", "vcpu-list vcpu-pin sched-credit sched-credit2 sched-rtds"),
    (
        "pools",
        "cpupool-create cpupool-list cpupool-destroy cpupool-rename cpupool-cpu-add cpupool-cpu-remove cpupool-migrate \
         cpupool-numa-split",
    ),
    (
        "caches",
        "psr-hwinfo psr-cmt-attach psr-cmt-detach psr-cmt-show psr-cat-set psr-cat-show psr-mba-set psr-mba-show",
    ),
    (
        "devices",
        "block-list network-list channel-list vtpm-attach vtpm-list vtpm-detach vkb-attach vkb-list vkb-detach \
         vdispl-attach vdispl-list vdispl-detach vsnd-attach vsnd-list vsnd-detach",
    ),
    ("PCI", "pci-attach pci-detach pci-list pci-assignable-add pci-assignable-remove pci-assignable-list"),
    ("USB", "usbctrl-attach usbctrl-detach usbdev-attach usbdev-detach usb-list"),
];

/// The xl commands that are refused because they would bypass the cluster, each with the reason.
const REFUSED: [(&str, &str); 4] = [
    (
        "config-update",
        "the next boot could get disks that the cluster does not know of; shut the domain down and create it",
    ),
    ("migrate-receive", "domains arrive through xen-domctl receive"),
    ("remus", "it runs a domain on two hosts; xen-domctl enroll has the cluster start a domain again"),
    ("devd", "it is for driver domains, not for hosts"),
];

/// Width of the help, in characters.
const WIDTH: usize = 100;

#[must_use]
pub fn is_passed(verb: &str) -> bool {
    PASSED.iter().any(|(_, verbs)| verbs.split(' ').any(|known| known == verb))
}

/// Replaces this process by xl. `words` begin with the command. Returns only with an error.
pub fn pass(xl: &Xl, words: &[OsString]) -> anyhow::Error {
    let verb = words.first().map(|verb| verb.to_string_lossy()).unwrap_or_default();
    match REFUSED.iter().find(|(refused, _)| *refused == verb) {
        Some((_, why)) => anyhow!("{verb}: is not offered: {why}"),
        None if verb == "vncviewer" => view(xl, words),
        None if is_passed(&verb) => xl.exec(words),
        None => {
            let ours = Args::command();
            let passed = PASSED.iter().flat_map(|(_, verbs)| verbs.split(' '));
            let hint = did_you_mean("", &verb, ours.get_subcommands().map(clap::Command::get_name).chain(passed));
            anyhow!("`{verb}' is not a command{}", if hint.is_empty() { "; see xen-domctl help" } else { &hint })
        }
    }
}

/// xl takes each console for a port, so the viewer of a socket is started here.
fn view(xl: &Xl, words: &[OsString]) -> anyhow::Error {
    let run = RunDir::from_env();
    let mut links = words.iter().skip(1).map(|word| vnc::link(&run, &word.to_string_lossy()));
    let Some(socket) = links.find(|link| vnc::is_socket(link)) else { return xl.exec(words) };
    let mut viewer = Program::from_env("VNCVIEWER", "vncviewer").command(&[]);
    anyhow::Error::from(unblock_signals(viewer.arg(socket)).exec()).context("vncviewer")
}

/// The end of `--help`.
#[must_use]
pub fn help() -> String {
    let mut text = String::from("Passed to xl as they are typed (help COMMAND shows xl's help):");
    for (subject, verbs) in PASSED {
        let mut line = format!("  {:<11}", format!("{subject}:"));
        for verb in verbs.split(' ') {
            if line.len() + verb.len() >= WIDTH {
                text.extend(["\n", &line]);
                line = " ".repeat(13);
            }
            line.extend([" ", verb]);
        }
        text.extend(["\n", &line]);
    }
    text
}
