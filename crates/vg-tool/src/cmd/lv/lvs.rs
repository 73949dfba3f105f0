//! lvs: lists logical volumes.

use crate::cmd::Command;
use crate::report::{OPTIONS, table};

pub const COMMAND: Command = Command {
    name: "lvs",
    about: "list logical volumes",
    usage: "[-a] [-o FIELDS] [VG|VG/LV...]",
    examples: &[
        ("lvs pool", "the volumes of one group; an a in the fifth place of Attr marks an active one"),
        ("lvs -o +devices", "where each volume lies"),
        ("lvs --noheadings -o lv_path,lv_active pool/web-00", "one volume, for a script"),
    ],
    options: &[OPTIONS],
    run: table::lvs,
};
