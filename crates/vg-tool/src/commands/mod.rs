//! The commands, one file each, with its options and its code. A command never uses another command's file. Shared code
//! is in the layers below, such as `changes`.

pub mod help;
mod lvmconfig;
pub mod selection;
mod pv {
    pub mod pvchange;
    pub mod pvck;
    pub mod pvcreate;
    pub mod pvdisplay;
    pub mod pvmove;
    pub mod pvremove;
    pub mod pvresize;
    pub mod pvs;
    pub mod pvscan;
}
mod vg {
    pub mod fullreport;
    pub mod vgcfgbackup;
    pub mod vgcfgrestore;
    pub mod vgchange;
    pub mod vgck;
    pub mod vgcreate;
    pub mod vgdisplay;
    pub mod vgexport;
    pub mod vgextend;
    pub mod vgimport;
    pub mod vgimportclone;
    pub mod vgmerge;
    pub mod vgmknodes;
    pub mod vgreduce;
    pub mod vgremove;
    pub mod vgrename;
    pub mod vgs;
    pub mod vgscan;
    pub mod vgsplit;
}
mod lv {
    pub mod clone;
    pub mod lvchange;
    pub mod lvconvert;
    pub mod lvcreate;
    pub mod lvdisplay;
    pub mod lvextend;
    pub mod lvreduce;
    pub mod lvremove;
    pub mod lvrename;
    pub mod lvresize;
    pub mod lvs;
    pub mod lvscan;
}

use crate::args::options::Opt;
use crate::args::stop::Result;
use crate::changes::session::Session;

/// One LVM command: its help texts, its options and its code.
#[derive(Debug)]
pub struct Command {
    pub name: &'static str,
    pub about: &'static str,
    /// The arguments, as the help shows them after the name.
    pub usage: &'static str,
    /// Each example is a command line, and what it does.
    pub examples: &'static [(&'static str, &'static str)],
    /// The command's options, in one or more lists. Some lists belong to several commands.
    pub options: &'static [&'static [Opt]],
    /// Runs the command, and returns its exit code.
    pub run: fn(&Session) -> Result<u8>,
}

/// All commands, in the order of the help: first for building a volume from a disk, then for removal, then for repair.
pub const COMMANDS: &[Command] = &[
    pv::pvcreate::COMMAND,
    pv::pvs::COMMAND,
    pv::pvdisplay::COMMAND,
    pv::pvscan::COMMAND,
    vg::vgcreate::COMMAND,
    vg::vgextend::COMMAND,
    vg::vgs::COMMAND,
    vg::vgdisplay::COMMAND,
    vg::vgscan::COMMAND,
    lv::lvcreate::COMMAND,
    lv::clone::COMMAND,
    lv::lvs::COMMAND,
    lv::lvdisplay::COMMAND,
    lv::lvscan::COMMAND,
    vg::fullreport::COMMAND,
    lvmconfig::COMMAND,
    lv::lvchange::COMMAND,
    vg::vgchange::COMMAND,
    lv::lvextend::COMMAND,
    lv::lvreduce::COMMAND,
    lv::lvresize::COMMAND,
    lv::lvconvert::COMMAND,
    pv::pvmove::COMMAND,
    pv::pvresize::COMMAND,
    pv::pvchange::COMMAND,
    lv::lvrename::COMMAND,
    vg::vgrename::COMMAND,
    vg::vgsplit::COMMAND,
    vg::vgmerge::COMMAND,
    vg::vgexport::COMMAND,
    vg::vgimport::COMMAND,
    vg::vgimportclone::COMMAND,
    lv::lvremove::COMMAND,
    vg::vgreduce::COMMAND,
    vg::vgremove::COMMAND,
    pv::pvremove::COMMAND,
    vg::vgcfgbackup::COMMAND,
    vg::vgcfgrestore::COMMAND,
    vg::vgck::COMMAND,
    pv::pvck::COMMAND,
    vg::vgmknodes::COMMAND,
];

#[must_use]
pub fn find(name: &str) -> Option<&'static Command> {
    let name = if matches!(name, "config" | "dumpconfig") { "lvmconfig" } else { name };
    COMMANDS.iter().find(|command| command.name == name)
}
