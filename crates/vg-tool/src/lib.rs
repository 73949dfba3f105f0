//! Volume groups and logical volumes in LVM2's format, with locks in the cluster.
//!
//! One program with LVM2's commands. The name of the program, or else its first argument, selects the command.
//!
//! ```text
//! cmd            the commands, one file each
//! opts, values   the command line
//! target         the groups and volumes that the command line names
//! picked         turns @tag and --select into such names
//! ranges         the extents that the command line names
//! stripes        the shape that the command line gives to new extents
//! conf, limits   lvm.conf, and which volumes it lets this host activate
//! session        one run of a command
//! each           runs a command on several objects, and computes its exit code
//! dev, scan      disks, and what is on each
//! groups         assembles volume groups from the metadata on the disks
//! claims         disks that have shrunk, or have left the group that lists them
//! owner, label   whether a disk is free, and labelling it as a physical volume
//! layout         where a new physical volume has its metadata areas and its extents
//! change         one change of a group, in one transaction:
//!   opened         lock and read the group (lock)
//!   newest         refuse metadata that is older than the cluster's record
//!   partial        check that the change needs no missing disk
//!   reach          check that the other hosts do not need the missing disks
//!   inactive       check that no host uses the volumes that change
//!   removal        deactivate volumes that the change removes
//!   apart          check that the legs of a mirror are as far apart as lvm.conf says
//!   archive        keep the old metadata
//!   restack        prepare the devices of active volumes that change
//!   write          choose the disks that get the new metadata, and erase it on removed disks
//!   commit         write the new metadata
//!   active         activate volumes with device-mapper
//!   needed         note the volumes that enrolled domains have lost
//!   backup         keep a copy of the new metadata
//! create         lvcreate: linear volumes, snapshots, thin pools and their volumes
//! copy           clone: copies the data; `progress` shows the progress on a terminal
//! halves         copies in a guest's mirror: a change of only one copy is recorded first, or refused
//! merge          lvconvert: merges a snapshot into its origin
//! mirror         lvconvert and lvchange: the legs of mirrored volumes, and their records
//! forward        runs a command on the host that has the volume active
//! moving         pvmove: moves the data of volumes to other disks
//! sectors        bad sectors: takes their bytes from another copy, or gives them up
//! properties     what vgchange and lvchange set, also in new groups and volumes
//! regroup        vgsplit, vgmerge, vgimportclone, and new ids
//! inspect        pvck: reads and repairs a damaged disk
//! thin_repair    lvconvert --repair of a thin pool
//! pool_part      activates the metadata or the data of a thin pool by itself
//! online         pvscan --cache: activates a group when its last disk appears
//! resize         lvextend, lvreduce and lvresize
//! restore        vgcfgrestore: writes earlier metadata to the disks
//! undo           vgck --accept-stale: goes back to the older metadata that is in reach
//! switch         lvchange and vgchange: activate and deactivate, nothing else
//! report         pvs, vgs, lvs
//! display        the same reports as text: pvdisplay, vgdisplay, lvdisplay
//! ```
#![forbid(unsafe_code)]

mod active;
mod apart;
mod archive;
mod backup;
mod change;
mod claims;
mod cmd;
mod commit;
mod conf;
mod copy;
mod create;
mod dev;
mod display;
mod each;
mod forward;
mod groups;
mod halves;
mod help;
mod host;
mod inactive;
mod inspect;
mod label;
mod layout;
mod limits;
mod lock;
mod merge;
mod mirror;
mod moving;
mod needed;
mod newest;
mod online;
mod opened;
mod opts;
mod owner;
mod partial;
mod picked;
mod pool_part;
mod progress;
mod properties;
mod ranges;
mod reach;
mod regroup;
mod removal;
mod replaced;
mod report;
mod resize;
mod restack;
mod restore;
mod say;
mod scan;
mod sectors;
mod session;
mod size;
mod stop;
mod stripes;
mod switch;
mod target;
mod thin_repair;
mod undo;
mod values;
mod write;

use std::path::Path;

use nines_cli::Exit;

use crate::session::Session;
use crate::stop::{NO_COMMAND, OK, Result, Stop};

/// Runs the command.
///
/// # Errors
/// stdout is closed.
pub fn main() -> anyhow::Result<Exit> {
    let line: Vec<String> = std::env::args_os().map(|word| word.to_string_lossy().into_owned()).collect();
    let (program, args) = line.split_first().map_or(("vg-tool", &[][..]), |(program, args)| (program.as_str(), args));
    let called = Path::new(program).file_name().and_then(|name| name.to_str()).unwrap_or("vg-tool");
    let code = match dispatch(called, args) {
        Ok(code) => code,
        Err(stop) => {
            complain(&stop);
            stop.code
        }
    };
    Ok(if code == OK { Exit::Ok } else { Exit::Code(code) })
}

/// Prints the error that ended the command. As with LVM2, a line from getopt is not indented.
fn complain(stop: &Stop) {
    match stop.message.split_once('\n') {
        Some((first, rest)) if stop.code == stop::USAGE && cmd::is_getopt_line(first) => {
            eprintln!("{first}");
            say::error(rest);
        }
        _ => say::error(&stop.message),
    }
}

fn dispatch(called: &str, args: &[String]) -> Result<u8> {
    if let Some(command) = cmd::find(called) {
        return run(command, args);
    }
    let mut args = args;
    // Accept `vg-tool lvm lvs` as another form of `lvm lvs`.
    if called != "lvm" && args.first().is_some_and(|word| word == "lvm") {
        args = &args[1..];
    }
    let Some((word, rest)) = args.split_first() else {
        help::overview();
        return Ok(NO_COMMAND);
    };
    let word = Path::new(word).file_name().and_then(|name| name.to_str()).unwrap_or(word);
    let find = |name: &str| cmd::find(name).ok_or_else(|| no_such_command(name));
    match (word, rest.first()) {
        ("help" | "--help" | "-h", None) => help::overview(),
        ("help", Some(name)) => help::command(find(name)?),
        ("--version", _) if called != "lvm" => help::own_version(),
        ("version" | "--version", _) => help::version(),
        _ => return run(find(word)?, rest),
    }
    Ok(OK)
}

fn no_such_command(name: &str) -> Stop {
    let hint = say::hint("", name, cmd::COMMANDS.iter().map(|command| command.name));
    let end = if hint.is_empty() { ".  Try 'lvm help'." } else { &hint };
    Stop { code: NO_COMMAND, message: format!("No such command{end}") }
}

fn run(command: &'static cmd::Command, args: &[String]) -> Result<u8> {
    let options = opts::parse(command.name, &[command.options, &[picked::options(command.name)]].concat(), args)?;
    if options.has("help") {
        help::command(command);
        return Ok(OK);
    }
    if report::help(&options) {
        return Ok(OK);
    }
    if options.has("version") {
        help::version();
        return Ok(OK);
    }
    let line = std::iter::once(command.name).chain(args.iter().map(String::as_str)).collect::<Vec<_>>().join(" ");
    let session = Session::new(command.name, options, line)?;
    picked::run(command, session)
}
