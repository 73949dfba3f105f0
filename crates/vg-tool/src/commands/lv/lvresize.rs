//! lvresize: makes a volume larger or smaller.

use crate::changes::lv::resize::{Direction, GROW_OPTIONS, OPTIONS, run};
use crate::changes::lv::{erase, stripes};
use crate::commands::Command;
use crate::disks::backup::AUTOBACKUP;

pub const COMMAND: Command = Command {
    name: "lvresize",
    about: "make a logical volume larger or smaller",
    usage: "-L [+|-]SIZE|-l [+|-]EXTENTS [-r] VG/LV [DEVICE[:EXTENTS]...]",
    examples: &[("lvresize -r -L 20g local/home", "the volume and its file system, whichever size they had")],
    options: &[OPTIONS, GROW_OPTIONS, erase::OPTIONS, stripes::OPTIONS, AUTOBACKUP],
    run: |session| run(session, Direction::Either),
};
