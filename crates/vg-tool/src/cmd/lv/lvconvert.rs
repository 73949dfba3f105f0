//! lvconvert: merges snapshots into their origins, and moves the legs of mirrored volumes to other disks.

use crate::cmd::{Command, no_such_syntax, wrong_usage};
use crate::each::{each, exit_code};
use crate::merge::merge;
use crate::mirror::repair;
use crate::moving::{self, INTERVAL, Request};
use crate::opts::opt;
use crate::session::Session;
use crate::stop::{OK, Result};
use crate::target::Named;

pub const COMMAND: Command = Command {
    name: "lvconvert",
    about: "merge snapshots into their origins, or give a leg of a mirrored volume another disk",
    usage: "--merge [-b] VG/SNAPSHOT... | --repair VG/LV [DEVICE...] | --replace DEVICE VG/LV [DEVICE...]",
    examples: &[
        ("lvconvert --merge pool/before-upgrade", "its origin gets the snapshot's content, and the snapshot goes"),
        ("lvconvert --repair pool/web-00", "a leg whose disk is lost for good gets another disk"),
    ],
    options: &[&[
        opt("merge", None, None, "give the origin the content of the snapshot, and remove the snapshot"),
        opt("background", Some('b'), None, "do not wait for the end of the merge or of --replace"),
        opt("repair", None, None, "move the legs on missing disks to other disks; vg-keeper fills them"),
        opt("replace", None, Some("DEVICE"), "move the leg on this disk, which still works, as pvmove -n does"),
        opt("alloc", None, Some("POLICY"), "for the new leg: as for lvcreate; default: the policy of the volume"),
    ]],
    run,
};

fn run(session: &Session) -> Result<u8> {
    let options = &session.options;
    if ["merge", "repair", "replace"].into_iter().filter(|it| options.has(it)).count() != 1 || options.args.is_empty() {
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
    if options.has("replace") {
        let (group, lv) = name(&options.args[0])?;
        let request = |from| Request { group: &group, from, volume: Some(&lv), to: &options.args[1..] };
        return options
            .values("replace")
            .try_for_each(|from| moving::run(session, request(from), INTERVAL))
            .map(|()| OK);
    }
    let names = options.args.iter().map(name).collect::<Result<Vec<_>>>()?;
    Ok(exit_code(each(names, |(vg, lv)| merge(session, &vg, &lv).map(|()| true))))
}
