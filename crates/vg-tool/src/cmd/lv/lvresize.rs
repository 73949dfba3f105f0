//! lvresize: makes a volume larger or smaller.

use crate::backup::AUTOBACKUP;
use crate::cmd::Command;
use crate::resize::{Direction, GROW_OPTIONS, OPTIONS, run};
use crate::stripes;

pub const COMMAND: Command = Command {
    name: "lvresize",
    about: "make a logical volume larger or smaller",
    usage: "-L [+|-]SIZE|-l [+|-]EXTENTS [-r] VG/LV [DEVICE[:EXTENTS]...]",
    examples: &[("lvresize -r -L 20g local/home", "the volume and its file system, whichever size they had")],
    options: &[OPTIONS, GROW_OPTIONS, stripes::OPTIONS, AUTOBACKUP],
    run: |session| run(session, Direction::Either),
};
