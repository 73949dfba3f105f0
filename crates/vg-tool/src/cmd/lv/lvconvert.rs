//! lvconvert: merges snapshots into their origins, and repairs mirrored volumes.

use crate::cmd::{Command, no_such_syntax, wrong_usage};
use crate::each::{each, exit_code};
use crate::merge::merge;
use crate::mirror::repair;
use crate::opts::opt;
use crate::session::Session;
use crate::stop::{OK, Result};
use crate::target::Named;

pub const COMMAND: Command = Command {
    name: "lvconvert",
    about: "merge snapshots into their origins, or repair a mirrored volume",
    usage: "--merge [-b] VG/SNAPSHOT... | --repair VG/LV [DEVICE...]",
    examples: &[
        ("lvconvert --merge pool/before-upgrade", "its origin gets the snapshot's content, and the snapshot goes"),
        ("lvconvert --repair pool/web-00", "a leg whose disk is lost for good gets another disk"),
    ],
    options: &[&[
        opt("merge", None, None, "give the origin the content of the snapshot, and remove the snapshot"),
        opt("background", Some('b'), None, "do not wait; vg-extender or a second lvconvert --merge ends the merge"),
        opt("repair", None, None, "move the legs on missing disks to other disks; vg-keeper fills them"),
        opt("alloc", None, Some("POLICY"), "with --repair: as for lvcreate; default: the policy of the volume"),
    ]],
    run,
};

fn run(session: &Session) -> Result<u8> {
    let options = &session.options;
    if options.has("merge") == options.has("repair") || options.args.is_empty() {
        return Err(no_such_syntax("lvconvert"));
    }
    session.refuse_test()?;
    let name = |text: &String| match Named::volume(&session.conf, text)? {
        Named { vg, lv: Some(lv) } => Ok((vg, lv)),
        Named { .. } => Err(wrong_usage("lvconvert", "Please specify a logical volume path.")),
    };
    if options.has("repair") {
        let (vg, lv) = name(&options.args[0])?;
        return repair(session, &vg, &lv, &options.args[1..]).map(|()| OK);
    }
    let names = options.args.iter().map(name).collect::<Result<Vec<_>>>()?;
    Ok(exit_code(each(names, |(vg, lv)| merge(session, &vg, &lv).map(|()| true))))
}
