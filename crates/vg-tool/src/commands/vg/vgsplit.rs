//! vgsplit: moves disks and their volumes to another group, which may be new.

use lvm2_edit::{disks, find, inseparable};
use lvm2_format::{Id, Vg};
use nines_proto::ctl::Mode;

use crate::args::host::Host;
use crate::args::options::opt;
use crate::args::stop::{OK, Result, Stop, no_such_syntax};
use crate::changes::opened::Opened;
use crate::changes::properties::group::{NEW_OPTIONS, OPTIONS, Properties};
use crate::changes::session::Session;
use crate::changes::vg::regroup::{give_disks, give_to_group, open_source};
use crate::changes::{ranges, target};
use crate::cluster::lock::Kind;
use crate::commands::Command;
use crate::disks::backup::AUTOBACKUP;

pub const COMMAND: Command = Command {
    name: "vgsplit",
    about: "move devices and their volumes to another group, which may be new",
    usage: "VG OTHER DEVICE..., or -n LV VG OTHER",
    examples: &[(
        "vgsplit pool slow /dev/etherd/e2.1",
        "the volumes on that disk must be inactive, and on no other disk",
    )],
    options: &[
        &[opt("name", Some('n'), Some("LV"), "move the devices of this volume")],
        NEW_OPTIONS,
        OPTIONS,
        AUTOBACKUP,
    ],
    run,
};

fn run(session: &Session) -> Result<u8> {
    let options = &session.options;
    let (name, to, paths) = match options.args.as_slice() {
        [from, to, paths @ ..] if paths.is_empty() == options.has("name") => {
            (target::group(session, from)?, target::new_group(session, to)?, paths)
        }
        _ => return Err(no_such_syntax("vgsplit")),
    };
    let properties = Properties::parse(session)?;
    let _global = session.lock_global()?;
    let mut from = open_source(session, &name, &to)?;
    let ids = chosen(session, &from, paths)?;
    let kind = if from.world.groups.iter().all(|group| group.vg.name != to) {
        split_off(session, &mut from, &to, &properties, &ids)?;
        "New"
    } else if properties.is_empty() {
        give_to_group(session, &mut from, &to, &ids)?;
        "Existing"
    } else {
        return Err(Stop::failed(format_args!("Volume group \"{to}\" exists, but new VG option specified")));
    };
    session.say.result(format_args!("{kind} volume group \"{to}\" successfully split from \"{name}\""));
    Ok(OK)
}

/// The ids of the disks that are to move.
fn chosen(session: &Session, from: &Opened, paths: &[String]) -> Result<Vec<Id>> {
    let vg = from.vg();
    let mut indexes = paths.iter().map(|path| ranges::disk(from, path)).collect::<Result<Vec<_>>>()?;
    if let Some(name) = session.options.value("name") {
        let lv = find(&vg, name.rsplit('/').next().unwrap_or(name))?;
        indexes.extend(inseparable(&vg, std::slice::from_ref(&lv.name)).into_iter().flat_map(|lv| disks(&vg, lv)));
    }
    Ok(indexes.into_iter().map(|index| vg.pvs[index].id).collect())
}

/// Makes a new group, which has the properties of the old one unless the command line gives others.
fn split_off(session: &Session, from: &mut Opened, name: &str, properties: &Properties, ids: &[Id]) -> Result<()> {
    let dir = session.conf.dev_dir().join(name);
    if dir.exists() {
        return Err(Stop::failed(format_args!("{}: already exists in filesystem", dir.display())));
    }
    let lock = format!("V_{name}");
    if let Some(cluster) = &mut from.cluster {
        cluster.lock(&lock, Mode::Pw, session.command)?;
    }
    let _file = session.file_lock(&lock, Kind::Exclusive)?;
    let empty = Vg {
        name: name.to_owned(),
        id: Host::new_id()?,
        seqno: 0,
        tags: Vec::new(),
        pvs: Vec::new(),
        lvs: Default::default(),
        ..Vg::clone(&from.vg())
    };
    give_disks(session, from, properties.apply(empty)?, None, ids)
}
