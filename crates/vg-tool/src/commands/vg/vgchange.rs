//! vgchange: activates and deactivates all volumes of groups, or changes properties of groups.

use lvm2_edit::{Retag, set_clustered};
use lvm2_format::Vg;

use crate::args::keep_going::{each, exit_code};
use crate::args::options::opt;
use crate::args::say::ask;
use crate::args::stop::{Result, Stop, no_such_syntax, wrong_usage};
use crate::args::values::{self, TAG_OPTIONS};
use crate::changes::lv::erase;
use crate::changes::lv::switch::{OPTIONS, refresh, switch_group};
use crate::changes::mirror::{fill, lost};
use crate::changes::opened::{Opened, Purpose};
use crate::changes::properties::PROFILE_OPTIONS;
use crate::changes::properties::group::{self, Properties};
use crate::changes::session::Session;
use crate::changes::transaction::{Change, change_opened};
use crate::changes::vg::regroup::renew_group_id;
use crate::changes::{in_use, moving, target};
use crate::cluster::reach::Reached;
use crate::commands::Command;
use crate::disks::backup::AUTOBACKUP;
use crate::disks::missing;

pub const COMMAND: Command = Command {
    name: "vgchange",
    about: "activate or deactivate all volumes of groups, or change groups",
    usage: "-a y|n|ey|sy|--refresh|--poll y|PROPERTY... [VG...], or -c y|n|--systemid ID VG...",
    examples: &[
        ("vgchange -ay local", "activate every volume of a group"),
        ("vgchange -an", "deactivate every volume on this host"),
        ("vgchange -cn pool", "take a group out of the cluster, for this host alone"),
        ("vgchange --addtag ssd pool", "give a group a tag"),
    ],
    options: &[
        OPTIONS,
        &[
            opt("clustered", Some('c'), Some("y|n"), "y: lock the group in the cluster; n: do not"),
            opt("resizeable", Some('x'), Some("y|n"), "n: no device can be added or removed"),
            opt("uuid", Some('u'), None, "give the group a new id; no volume may be active"),
            opt("logicalvolume", Some('l'), Some("N"), "maximum number of volumes; 0 is no limit"),
            opt("metadatacopies", None, Some("N|all"), "the same as --vgmetadatacopies"),
        ],
        group::OPTIONS,
        group::MORE_OPTIONS,
        PROFILE_OPTIONS,
        TAG_OPTIONS,
        AUTOBACKUP,
    ],
    run,
};

fn run(session: &Session) -> Result<u8> {
    let options = &session.options;
    let retag = values::retag(options)?;
    let clustered = options.yes_no("clustered")?;
    let properties = Properties::parse(session)?;
    let wanted = values::activation(options)?;
    let is_change = clustered.is_some() || !retag.is_empty() || !properties.is_empty() || options.has("uuid");
    let polls = options.yes_no("poll")?;
    let monitors = options.yes_no("monitor")?;
    // As in LVM2, only certain combinations of options are allowed.
    let is_for_boot = options.has("sysinit") || options.has("ignorelockingfailure");
    let is_allowed = match options.value("activate") {
        Some(how) if is_change => {
            return Err(Stop::usage(format_args!("Command does not accept option: --activate {how}.")));
        }
        Some(_) => !options.has("refresh") && (wanted.is_some() || ![polls, monitors].contains(&Some(true))),
        None if is_change => {
            !options.has("refresh")
                && polls.is_none()
                && (!is_for_boot || (properties.is_empty() && !options.has("uuid")))
        }
        None => options.has("refresh") || polls.is_some() || monitors.is_some(),
    };
    if !is_allowed || (options.has("sysinit") && polls == Some(true)) || (clustered.is_some() && options.has("uuid")) {
        return Err(no_such_syntax("vgchange"));
    }
    // Require a name. Otherwise the command would apply to all groups, and take this host's local groups from it.
    if let Some(option) = ["clustered", "systemid"].into_iter().find(|it| options.has(it) && options.args.is_empty()) {
        return Err(wrong_usage("vgchange", format_args!("--{option} needs the name of a volume group.")));
    }
    let _global = if options.has("uuid") { Some(session.lock_global()?) } else { None };
    let complete = each(target::groups_or_all(session)?, |name| {
        if is_change {
            change(session, &name, &retag, &properties, clustered).map(|()| true)
        } else if options.has("activate") {
            switch_group(session, &name, wanted)
        } else if options.has("refresh") {
            let mut opened = Opened::lock_and_read(session, &name, Purpose::Activate)?;
            Ok(each(&opened.vg().lvs, |lv| refresh(session, &mut opened, lv).map(|()| true)))
        } else if polls == Some(true) {
            poll(session, &name).map(|()| true)
        } else {
            session.read_disks()?.group(&name).map(|_| true)
        }
    });
    Ok(exit_code(complete))
}

/// Continues the group's pvmoves. Opening the group also updates returned disks, and finishes a killed command's work.
fn poll(session: &Session, name: &str) -> Result<()> {
    session.refuse_test()?;
    let open = || Opened::lock_and_read(session, name, Purpose::Activate);
    let opened = open()?;
    let vg = opened.vg();
    let unwritable = opened.group().unwritable.clone();
    // Only a host that may change the group continues its rebuilds.
    let rebuilds = vg.is_clustered() && Reached::of(&opened.world, &vg).lost_vote()?.is_none();
    drop(opened);
    let has_reserve = rebuilds && vg.lvs.iter().any(|lv| lvm2_edit::is_reserve(&lv));
    let tidied = if has_reserve { erase::free_abandoned(session, name) } else { Ok(()) };
    // Rebuilds come first, because their volumes lack a copy.
    let filled = if rebuilds { fill::fill_all(session, &vg, &unwritable) } else { Ok(()) };
    let erased = if rebuilds { erase::halves::erase_all(session, &vg) } else { Ok(()) };
    let freed = if rebuilds && lvm2_edit::Lost::all(&vg).next().is_some() {
        open().and_then(|it| lost::free(session, it))
    } else {
        Ok(())
    };
    let moved = moving::work(session, &vg, &|_| true, &mut |_| ());
    // Every job has been tried. Report one failure, if there was any.
    moved.map(drop).and(filled).and(erased).and(freed).and(tidied)
}

fn change(
    session: &Session,
    name: &str,
    retag: &Retag,
    properties: &Properties,
    clustered: Option<bool>,
) -> Result<()> {
    let has_new_id = session.options.has("uuid");
    let purpose = match clustered {
        Some(true) => Purpose::MakeClustered,
        None if properties.is_empty() && !has_new_id => Purpose::Repair,
        _ => Purpose::Change,
    };
    change_opened(session, Opened::lock_and_read(session, name, purpose)?, |opened| {
        let old = opened.vg();
        properties.check_new(&old)?;
        let mut vg = opened.with_missing(retag.group(Vg::clone(&old)));
        if let Some(on) = clustered {
            vg = recluster(session, opened, vg, on)?;
        }
        let vg = properties.apply(vg)?;
        if let Some(id) = &properties.system_id {
            confirm_owner(session, &old, id)?;
        }
        let change = if has_new_id {
            renew_group_id(session, opened, vg)?;
            Change::Nothing
        } else if vg.extent_size == old.extent_size {
            Change::Write(vg)
        } else {
            missing::check_whole(opened.group())?;
            moving::check_none(&old)?;
            Change::Recount(vg)
        };
        Ok((change, ()))
    })?;
    if clustered == Some(false) && session.conf.system_id().is_none() && properties.system_id.is_none() {
        session.say.warning(format_args!("Every host that sees the disks of VG {name} can now use it without a lock."));
    }
    session.say.result(format_args!("Volume group \"{name}\" successfully changed"));
    Ok(())
}

fn recluster(session: &Session, opened: &mut Opened, vg: Vg, on: bool) -> Result<Vg> {
    if on == vg.is_clustered() {
        let not = if on { "" } else { "not " };
        return Err(Stop::failed(format_args!("Volume group \"{}\" is already {not}clustered.", vg.name)));
    }
    if session.options.has("physicalextentsize") {
        return Err(Stop::failed("Change --clustered and --physicalextentsize with two commands."));
    }
    missing::check_whole(opened.group())?;
    moving::check_none(&vg)?;
    // The volumes must be inactive. Otherwise they would lack a lock in a group that becomes clustered, or keep
    // their lock for ever in a group that becomes local.
    in_use::check_inactive(session, opened.cluster.as_mut(), &vg, &vg.lvs.iter().collect::<Vec<_>>())?;
    Ok(set_clustered(vg, on, session.conf.system_id()))
}

/// Asks before the group gets a system id other than this host's.
fn confirm_owner(session: &Session, vg: &Vg, id: &str) -> Result<()> {
    let name = &vg.name;
    let question = if session.conf.system_id().as_deref() == Some(id) {
        return Ok(());
    } else if id.is_empty() {
        session.say.warning("Removing the system ID allows unsafe access from other hosts.");
        format!("Remove system ID {} from volume group {name}?", vg.system_id.as_deref().unwrap_or_default())
    } else {
        in_use::check_inactive(session, None, vg, &vg.lvs.iter().collect::<Vec<_>>())?;
        session.say.warning(format_args!("Volume group {name} might become inaccessible from this machine."));
        format!("Set foreign system ID {id} on volume group {name}?")
    };
    if session.options.has("yes") || ask(question) {
        return Ok(());
    }
    Err(Stop::failed(format_args!("Volume group {name} system ID not changed.")))
}
