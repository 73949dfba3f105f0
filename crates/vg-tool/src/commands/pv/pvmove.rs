//! pvmove: moves the data of volumes to other disks.

use std::time::Duration;

use lvm2_edit::Move;
use lvm2_format::{Id, Vg};

use crate::args::keep_going::{each, exit_code};
use crate::args::options::{bad_value, opt};
use crate::args::stop::{OK, Result, Stop, no_more, no_such_syntax};
use crate::changes::moving::{Request, call_off, follow, run as move_data};
use crate::changes::opened::{Opened, Purpose};
use crate::changes::session::Session;
use crate::changes::{ranges, target};
use crate::commands::Command;
use crate::disks::backup::AUTOBACKUP;

pub const COMMAND: Command = Command {
    name: "pvmove",
    about: "move data to other disks, while its volumes are in use",
    usage: "[-n LV] [-b] DEVICE[:EXTENTS] [DEVICE[:EXTENTS]...], or --abort [DEVICE], or nothing",
    examples: &[
        ("pvmove /dev/etherd/e0.1", "empty a disk; no copy gets onto the host of its other copy"),
        ("pvmove -n web-00_mirror1 /dev/etherd/e1.1 /dev/etherd/e2.1", "one half of a guest's mirror"),
        ("pvmove", "go on with all moves, and show their progress"),
    ],
    options: &[
        &[
            opt("name", Some('n'), Some("LV"), "move only this volume, or the parts of it"),
            opt("background", Some('b'), None, "only record the move; vg-keeper or a second pvmove carries it out"),
            opt("interval", Some('i'), Some("SECONDS"), "time between two lines of progress; default 15"),
            opt("alloc", None, Some("POLICY"), "as for lvcreate; anywhere: also beside another copy"),
            opt("abort", None, None, "call moves off; the extents that have moved stay where they are"),
        ],
        AUTOBACKUP,
    ],
    run,
};

fn run(session: &Session) -> Result<u8> {
    let options = &session.options;
    let interval = match options.value("interval") {
        Some(text) => text.parse().map(Duration::from_secs).map_err(|_| bad_value("interval", text))?,
        None => crate::changes::moving::PROGRESS_INTERVAL,
    };
    if options.has("name") && (options.has("abort") || options.args.is_empty()) {
        return Err(no_such_syntax("pvmove"));
    }
    let Some((from, to)) = options.args.split_first() else {
        let world = session.read_disks()?;
        let moving = world.groups.iter().filter(|group| Move::all(&group.vg).next().is_some());
        return Ok(exit_code(each(moving, |group| {
            let name = &group.vg.name;
            if options.has("abort") {
                abort(session, name, None)?;
            } else {
                resume(session, name, interval)?;
            }
            Ok(true)
        })));
    };
    let (device, _) = ranges::split(from);
    let group = target::group_of(session, device)?;
    if options.has("abort") {
        no_more(to)?;
        return abort(session, &group, Some(from)).map(|()| OK);
    }
    let name = options.value("name").map(|text| target::below_dev(&session.conf, text));
    let volume = match name.and_then(|text| text.split_once('/')) {
        Some((vg, _)) if vg != group => return Err(Stop::usage("Named LV and old PV must be in the same VG")),
        Some((_, lv)) => Some(lv),
        None => name,
    };
    move_data(session, Request { group: &group, from, volume, to }, interval).map(|()| OK)
}

fn resume(session: &Session, group: &str, interval: Duration) -> Result<()> {
    session.refuse_test()?;
    let vg = Vg::clone(&Opened::lock_and_read(session, group, Purpose::Activate)?.vg());
    let reserves: Vec<Id> = Move::all(&vg).map(|going| going.reserve.id).collect();
    follow(session, &vg, &reserves, group, interval)?;
    session.say.result(format_args!("{group}: No move is left."));
    Ok(())
}

fn abort(session: &Session, group: &str, from: Option<&str>) -> Result<()> {
    session.refuse_test()?;
    let (vg, reserves) = call_off(session, group, from)?;
    follow(session, &vg, &reserves, group, Duration::MAX).map(drop)
}
