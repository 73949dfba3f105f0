//! lvextend: makes a volume larger.

use crate::changes::lv::resize::{Direction, GROW_OPTIONS, OPTIONS, run};
use crate::changes::lv::{erase, stripes};
use crate::commands::Command;
use crate::disks::backup::AUTOBACKUP;

pub const COMMAND: Command = Command {
    name: "lvextend",
    about: "make a logical volume larger",
    usage: "-L [+]SIZE|-l [+]EXTENTS [-r] VG/LV [DEVICE[:EXTENTS]...]",
    examples: &[
        ("lvextend -L +1g pool/web-00 /dev/etherd/e0.1", "1 GiB more, on this disk"),
        ("lvextend -r -l +100%FREE local/home", "all free space, also for its file system"),
    ],
    options: &[OPTIONS, GROW_OPTIONS, erase::OPTIONS, stripes::OPTIONS, AUTOBACKUP],
    run: |session| run(session, Direction::Grow),
};
