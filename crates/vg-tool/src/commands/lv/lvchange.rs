//! lvchange: activates and deactivates volumes, changes their properties, and scrubs and resyncs mirrors.

use std::collections::HashMap;

use lvm2_edit::{Retag, TRANSIENT};
use lvm2_format::roles::Roles;
use lvm2_format::{Lv, Vg};
use replica::host_raid::parked;

use crate::args::keep_going::{each, exit_code};
use crate::args::options::{Opt, Options, opt};
use crate::args::stop::{Context, OK, Result, Stop, no_such_syntax, wrong_usage};
use crate::args::values::{self, LvMode, TAG_OPTIONS};
use crate::changes::guest_md::Alone;
use crate::changes::lv::switch::{OPTIONS, switch};
use crate::changes::lv::{lost_snapshots, pool_part};
use crate::changes::mirror::{differences, given_up, resync};
use crate::changes::opened::{Opened, Purpose};
use crate::changes::properties::PROFILE_OPTIONS;
use crate::changes::properties::volume::{self, Properties};
use crate::changes::session::Session;
use crate::changes::target::{Named, Selection};
use crate::changes::transaction::{Change, change_opened, enrolled};
use crate::cluster::legs;
use crate::cluster::lock::resizing;
use crate::commands::Command;
use crate::devices::{has_expired, mappable};
use crate::disks::backup::AUTOBACKUP;

pub const COMMAND: Command = Command {
    name: "lvchange",
    about: "activate or deactivate logical volumes, change their properties, or scrub and resync mirrors",
    usage: "-a y|n|ey|sy|--gate|--park|--refresh|PROPERTY... VG|VG/LV..., or --syncaction|--repair-from|--rebuild|--maxrecoveryrate VALUE VG/LV..., or --zero-unreadable|--mend-unreadable|--clear-unflushed VG/LV...",
    examples: &[
        ("lvchange -aey pool/web-00", "make /dev/pool/web-00, for this host alone"),
        ("lvchange -asy pool/web-00", "share it with other hosts, while a domain moves"),
        ("lvchange --gate pool/web-00", "hold its failed requests until vg-keeper decides"),
        ("lvchange -an pool/web-00", "remove its device, so that another host can activate it"),
        ("lvchange --addtag web pool/web-00", "give it a tag"),
        ("lvchange --maxrecoveryrate 20m pool/web-00", "its resyncs leave the disks more time for guests"),
    ],
    options: &[
        OPTIONS,
        DEVICE_OPTIONS,
        volume::OPTIONS,
        PROFILE_OPTIONS,
        TAG_OPTIONS,
        resync::OPTIONS,
        &[differences::KEEP],
        AUTOBACKUP,
    ],
    run,
};

const DEVICE_OPTIONS: &[Opt] = &[
    opt("gate", None, None, "put a gate in front of active volumes: failed requests wait there for vg-keeper"),
    opt("zero", Some('Z'), Some("y|n"), "y: a thin pool clears each chunk before a volume gets it"),
    opt("park", None, None, "deactivate a mirrored volume, but keep a device in which requests wait; for a move"),
    opt(
        "accept-stale",
        None,
        Some("REASON"),
        "with -a: go on with the leg in reach, or write to one half of a guest's mirror; the others are resynced",
    ),
];

/// What `--activate` asks for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Wanted {
    /// The option is absent.
    Unchanged,
    Inactive,
    Active(LvMode),
}

impl Wanted {
    fn parse(options: &Options) -> Result<Self> {
        if !options.has("activate") {
            return Ok(Self::Unchanged);
        }
        Ok(match values::activation(options)? {
            Some(mode) => Self::Active(mode),
            None => Self::Inactive,
        })
    }

    /// The mode in which to activate the volumes. `None`: they are not to be activated.
    fn mode(self) -> Option<LvMode> {
        match self {
            Self::Active(mode) => Some(mode),
            Self::Unchanged | Self::Inactive => None,
        }
    }
}

fn run(session: &Session) -> Result<u8> {
    let options = &session.options;
    let retag = values::retag(options)?;
    let properties = Properties::parse(session)?;
    let is_change = !retag.is_empty() || !properties.is_empty();
    let is_switch =
        ["activate", "gate", "park", "refresh", "monitor", "poll"].into_iter().any(|option| options.has(option));
    let resyncs = resync::OPTIONS.iter().filter(|option| options.has(option.long)).count();
    let is_keep_alone = options.has("keep") && !options.has("repair-from");
    // Each option of `resync` is a job of its own. Changes and switches together count as one.
    let jobs = resyncs + usize::from(is_change || is_switch);
    if options.args.is_empty() || is_keep_alone || jobs != 1 {
        return Err(no_such_syntax("lvchange"));
    }
    if resyncs == 1 {
        for text in &options.args {
            let Named { vg, lv: Some(lv) } = Named::volume(&session.conf, text)? else {
                return Err(wrong_usage("lvchange", "Please specify a logical volume path."));
            };
            resync::change(session, &vg, &lv)?;
        }
        return Ok(OK);
    }
    let wanted = Wanted::parse(options)?;
    let selections = Selection::parse(&session.conf, &options.args)?;
    if is_switch && is_change {
        session.say.warning("Combining activation change with other commands is not advised.");
    }
    Ok(exit_code(each(selections, |selection| {
        // Tags come first, because they can decide whether this host may activate a volume.
        let changed = !is_change || change(session, &selection, &retag, &properties)?;
        let switched = !is_switch || switch_all(session, &selection, wanted)?;
        Ok(changed && switched)
    })))
}

/// Changes the selected volumes of one group in one transaction. Returns whether all succeeded.
fn change(session: &Session, selection: &Selection, retag: &Retag, properties: &Properties) -> Result<bool> {
    let purpose = if properties.is_empty() { Purpose::Repair } else { Purpose::Change };
    let opened = Opened::lock_and_read(session, &selection.vg, purpose)?;
    let (changed, complete) = change_opened(session, opened, |opened| {
        let old = opened.vg();
        let mut changed = Vec::new();
        let mut new = HashMap::new();
        let complete = each_visible(&old, selection, false, |lv| {
            if let Some(snapshot) = old.snapshot(lv)
                && retag.remove.iter().any(|tag| tag == TRANSIENT)
                && has_expired(session.need_mapper()?, &old, snapshot).at(&lv.name)?
            {
                return Err(Stop::failed(format_args!(
                    "Snapshot {}/{} is invalid, so its tag {TRANSIENT} cannot be removed.",
                    old.name, lv.name
                )));
            }
            let with_properties = properties.change(session, opened, lv)?;
            retag.apply(new.entry(lv.id).or_insert(with_properties));
            changed.push(lv.name.clone());
            Ok(())
        });
        let mut vg = opened.with_missing(Vg::clone(&old));
        vg.lvs = vg.lvs.into_iter().map(|lv| new.remove(&lv.id).unwrap_or(lv)).collect();
        Ok((if changed.is_empty() { Change::Nothing } else { Change::Write(vg) }, (changed, complete)))
    })?;
    for name in changed {
        session.say.result(format_args!("Logical volume {}/{name} changed.", selection.vg));
    }
    Ok(complete)
}

/// Carries out `--activate` (its value is `wanted`), `--gate`, `--park` and `--refresh`. Returns whether all succeeded.
fn switch_all(session: &Session, selection: &Selection, wanted: Wanted) -> Result<bool> {
    let is_plain = !["gate", "park", "refresh"].into_iter().any(|it| session.options.has(it));
    let mode = wanted.mode();
    let is_off = wanted == Wanted::Inactive && is_plain;
    let with_parts = is_off || (is_plain && mode.is_some() && pool_part::is_confirmed(session));
    let purpose = if is_off { Purpose::Deactivate } else { Purpose::Activate };
    let mut opened = Opened::lock_and_read(session, &selection.vg, purpose)?;
    // No snapshot is given up for the activation of a whole group.
    if mode.is_some()
        && let Some(names) = &selection.lvs
    {
        opened = lost_snapshots::give_up_missing(session, opened, names)?;
    }
    if session.options.has("refresh") {
        let volumes: Vec<_> = selection.volumes(&opened.vg()).iter().map(|lv| lv.id).collect();
        opened = given_up::keep_returned(session, opened, &volumes)?;
    }
    let vg = opened.vg();
    let mut broken = Vec::new();
    if is_off || session.options.has("refresh") {
        broken = lost_snapshots::broken(session, &opened, &selection.volumes(&vg), is_off)?;
    }
    let complete = each_visible(&vg, selection, with_parts, |lv| {
        if wanted != Wanted::Unchanged {
            let switch = |opened: &mut Opened| switch(session, opened, lv, mode);
            // `--accept-stale` discards a mirror's other copies, so it applies only to explicitly named volumes.
            match session.options.value("accept-stale") {
                Some(reason) if mode.is_some() && selection.lvs.is_some() => {
                    enrolled::refuse_protected(&opened.vg(), lv)?;
                    Alone::for_writing(session, &mut opened, lv, reason, switch)?;
                }
                _ => switch(&mut opened)?,
            }
        }
        if session.options.has("gate") {
            resizing::check_free(&session.conf, &opened.vg(), lv)?;
            opened.activation(session)?.gate(lv)?;
        }
        if session.options.has("park") {
            resizing::check_free(&session.conf, &opened.vg(), lv)?;
            opened.activation(session)?.park(lv)?;
        }
        if session.options.has("refresh") {
            let vg = opened.vg();
            mappable(&vg, lv)?;
            let mut activation = opened.activation(session)?;
            if std::env::var_os(parked::STAYS).is_none() || !activation.is_parked(lv)? {
                activation.refresh(vg.root(lv))?;
            }
            if vg.is_clustered() && lv.kind() == "striped" {
                legs::delete(&vg, lv);
            }
        }
        Ok(())
    });
    // This comes last, because a guest may be waiting for the refresh.
    if !broken.is_empty() {
        drop(opened);
        lost_snapshots::invalidate(session, &selection.vg, |_| Ok(broken));
    }
    Ok(complete)
}

/// Does `work` for each selected volume. Returns whether all of them exist, none is hidden, and `work` never failed.
/// `with_parts`: the metadata and the data of a thin pool do not count as hidden.
fn each_visible(vg: &Vg, selection: &Selection, with_parts: bool, mut work: impl FnMut(&Lv) -> Result<()>) -> bool {
    let roles = Roles::of(vg);
    let done = each(selection.volumes(vg), |lv| {
        if !(roles.is_visible(lv) || (with_parts && pool_part::is_pool_part(vg, lv))) {
            return Err(Stop::failed(format_args!("Operation not permitted on hidden LV {}/{}.", vg.name, lv.name)));
        }
        work(lv).map(|()| true)
    });
    let found = selection.check_names(vg);
    done && found
}
