//! vgmknodes: makes the names in /dev agree with the active volumes.

use crate::cmd::Command;
use crate::each::exit_code;
use crate::opts::opt;
use crate::session::Session;
use crate::stop::Result;
use crate::switch::make_nodes;

pub const COMMAND: Command = Command {
    name: "vgmknodes",
    about: "create the missing names of active volumes in /dev, and remove those of inactive ones",
    usage: "[--refresh] [VG|VG/LV...]",
    examples: &[("vgmknodes", "in a container or a rescue system without udev")],
    options: &[&[
        opt("refresh", None, None, "first make the devices of active volumes agree with the metadata"),
        opt("ignorelockingfailure", None, None, "accepted, and without effect"),
    ]],
    run,
};

fn run(session: &Session) -> Result<u8> {
    make_nodes(session).map(exit_code)
}
