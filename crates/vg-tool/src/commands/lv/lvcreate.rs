//! lvcreate: creates a linear, striped or mirrored volume, a snapshot, a thin pool or a thin volume.

use crate::args::options::{Opt, opt};
use crate::args::stop::{OK, Result};
use crate::changes::lv::create::{Created, Request, create};
use crate::changes::lv::{erase, stripes};
use crate::changes::properties::{PROFILE_OPTIONS, volume};
use crate::changes::session::Session;
use crate::commands::Command;
use crate::disks::backup::AUTOBACKUP;

pub const COMMAND: Command = Command {
    name: "lvcreate",
    about: "create a logical volume",
    usage: "-L SIZE|-l EXTENTS [-n NAME] [OPTION...] VG [DEVICE[:EXTENTS]...]; with -s VG/ORIGIN, with -T VG/POOL",
    examples: &[
        ("lvcreate --type raid1 -m 1 -L 10g -n web-00 pool", "a guest's disk: mirrored over two hosts"),
        ("lvcreate -L 10g -n scratch pool /dev/etherd/e0.1", "not mirrored: 10 GiB on one disk of the group"),
        ("lvcreate -l 100%FREE -n rest pool", "as large as the free space"),
        ("lvcreate -an -L 1g -n later pool", "create it and do not activate it"),
        ("lvcreate -s -L 1g -n backup pool/web-00", "a snapshot with room for 1 GiB of changes"),
        ("lvcreate -T -L 100g pool/thin", "a thin pool"),
        ("lvcreate -T -V 10g -n web-01 pool/thin", "a thin volume, which gets space from the pool as it is written"),
        ("lvcreate -s -n copy pool/web-01", "a thin snapshot of a thin volume"),
    ],
    options: &[OPTIONS, erase::OPTIONS, stripes::OPTIONS, volume::OPTIONS, PROFILE_OPTIONS, AUTOBACKUP],
    run,
};

const OPTIONS: &[Opt] = &[
    opt("size", Some('L'), Some("SIZE"), "size in MiB, or with a unit: 10g"),
    opt("extents", Some('l'), Some("N"), "size in extents, or in percent: 50%VG, 100%FREE, 100%PVS, 20%ORIGIN"),
    opt("name", Some('n'), Some("NAME"), "name of the volume; default lvol0, lvol1, ..."),
    opt("activate", Some('a'), Some("y|n|ey|sy"), "y, ey: for this host alone; sy: shared; n: not activated"),
    opt("zero", Some('Z'), Some("y|n"), "y: clear the first 4 KiB, the default if it is activated; n: erase nothing"),
    opt("wipesignatures", Some('W'), Some("y|n"), "y: erase signatures of old file systems; default as --zero"),
    opt("addtag", None, Some("TAG"), "give the volume a tag; may be repeated"),
    opt("ignoreactivationskip", Some('K'), None, "activate a new thin snapshot"),
    opt("snapshot", Some('s'), None, "create a snapshot of VG/ORIGIN; without a size, a thin one"),
    opt("chunksize", Some('c'), Some("SIZE"), "in KiB; default 4 for a snapshot, and 64 or more for a pool"),
    opt("thin", Some('T'), None, "with a size: create the thin pool VG/POOL; with -V: a volume in it"),
    opt("thinpool", None, Some("POOL"), "as -T, with the pool's name"),
    opt("virtualsize", Some('V'), Some("SIZE"), "size of a thin volume"),
    opt("poolmetadatasize", None, Some("SIZE"), "size of a pool's metadata; default 64 bytes for each chunk"),
    opt("poolmetadataspare", None, Some("y|n"), "n: keep no space for a repair of the pool"),
    opt("type", None, Some("TYPE"), "linear, striped, raid1, mirror, snapshot, thin-pool, thin, zero or error"),
    opt("mirrors", Some('m'), Some("N"), "keep N more copies, each on another host; the type is raid1 unless given"),
    opt("mirrorlog", None, Some("disk|core"), "type mirror: with core, each activation copies everything again"),
    opt("corelog", None, None, "the same as --mirrorlog core"),
    opt("monitor", None, Some("y|n"), "accepted; vg-extender and vg-keeper watch all volumes"),
    opt("ignoremonitoring", None, None, "accepted, and without effect"),
];

fn run(session: &Session) -> Result<u8> {
    for request in Request::parse(session)? {
        let Created { name: volume, is_zeroed } = create(session, &request)?;
        if request.kind.has_old_data() && !request.stripes.is_virtual() && !is_zeroed {
            session.say.warning(format_args!("Logical volume {}/{volume} not zeroed.", request.vg));
        }
        session.say.result(format_args!("Logical volume \"{volume}\" created."));
    }
    Ok(OK)
}
