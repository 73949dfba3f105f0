//! lvconvert: merges snapshots into their origins, repairs pools, and adds, moves and removes the copies of mirrored data.

use lvm2_format::Lv;

use crate::args::keep_going::{each, exit_code};
use crate::args::options::{bad_value, opt};
use crate::args::stop::{OK, Result, no_such_syntax, wrong_usage};
use crate::changes::lv::merge::merge;
use crate::changes::lv::thin_repair;
use crate::changes::mirror::{convert, repair};
use crate::changes::moving::{self, PROGRESS_INTERVAL, Request};
use crate::changes::session::Session;
use crate::changes::target::Named;
use crate::commands::Command;

pub const COMMAND: Command = Command {
    name: "lvconvert",
    about: "merge snapshots into their origins, or change the copies of a volume while it is in use",
    usage: "--merge [-b] VG/SNAPSHOT... | -m N|--repair|--replace DEVICE|--splitmirrors 1 -n NAME VG/LV [DEVICE...]",
    examples: &[
        ("lvconvert --merge pool/before-upgrade", "its origin gets the snapshot's content, and the snapshot goes"),
        ("lvconvert -m 1 pool/web-00", "a linear volume becomes a raid1, with its second leg on another host"),
        ("lvconvert --repair pool/web-00", "a leg whose disk is lost for good gets another disk"),
        ("lvconvert --splitmirrors 1 -n web-00-then pool/web-00", "one of three legs becomes a volume"),
    ],
    options: &[&[
        opt("merge", None, None, "give the origin the content of the snapshot, and remove the snapshot"),
        opt("background", Some('b'), None, "do not wait for the end of the merge or of --replace"),
        opt("mirrors", Some('m'), Some("[+|-]N"), "have N legs beside the first; DEVICE gets or loses a leg"),
        opt("type", None, Some("raid1|linear"), "the type that --mirrors leads to"),
        opt("splitmirrors", None, Some("1"), "make one leg a volume of its own"),
        opt("name", Some('n'), Some("NAME"), "the name of that volume"),
        opt("repair", None, None, "move legs or a half off missing disks, or rebuild a thin pool's metadata"),
        opt("replace", None, Some("DEVICE"), "move the leg on this disk, which still works, as pvmove -n does"),
        opt("alloc", None, Some("POLICY"), "for the new leg: as for lvcreate; default: the policy of the volume"),
    ]],
    run,
};

fn run(session: &Session) -> Result<u8> {
    let options = &session.options;
    let mirrors = match (options.value("type"), options.value("mirrors")) {
        (None, mirrors) => mirrors,
        (Some("linear"), None | Some("0")) => Some("0"),
        (Some("raid1"), Some(mirrors)) if mirrors != "0" => Some(mirrors),
        _ => return Err(wrong_usage("lvconvert", "Use --type raid1 with --mirrors 1 or more, or --type linear.")),
    };
    let jobs = ["merge", "repair", "replace", "splitmirrors"].into_iter().filter(|it| options.has(it)).count();
    if jobs + usize::from(mirrors.is_some()) != 1
        || options.args.is_empty()
        || options.has("name") != options.has("splitmirrors")
    {
        return Err(no_such_syntax("lvconvert"));
    }
    let name = |text: &String| match Named::volume(&session.conf, text)? {
        Named { vg, lv: Some(lv) } => Ok((vg, lv)),
        Named { .. } => Err(wrong_usage("lvconvert", "Please specify a logical volume path.")),
    };
    if options.has("merge") {
        session.refuse_test()?;
        let names = options.args.iter().map(name).collect::<Result<Vec<_>>>()?;
        return Ok(exit_code(each(names, |(vg, lv)| merge(session, &vg, &lv).map(|()| true))));
    }

    let (group, lv) = name(&options.args[0])?;
    let devices = &options.args[1..];
    if let Some(mirrors) = mirrors {
        convert::set_legs(session, (&group, &lv), mirrors, devices)?;
    } else if let Some(count) = options.value("splitmirrors")
        && let Some(new) = options.value("name")
    {
        if count != "1" {
            return Err(bad_value("splitmirrors", count));
        }
        let new = new.strip_prefix(&format!("{group}/")).unwrap_or(new);
        convert::split(session, (&group, &lv), new, devices)?;
    } else if options.has("repair") {
        let is_pool = session.read_disks()?.group(&group)?.vg.lv(&lv).is_some_and(Lv::is_pool);
        if is_pool {
            thin_repair::repair(session, &group, &lv, devices)?;
        } else {
            repair(session, &group, &lv, devices)?;
        }
    } else {
        for from in options.values("replace") {
            let request = Request { group: &group, from, volume: Some(&lv), to: devices };
            moving::run(session, request, PROGRESS_INTERVAL)?;
        }
    }
    Ok(OK)
}
