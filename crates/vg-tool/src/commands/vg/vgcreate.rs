//! vgcreate: creates a volume group.

use lvm2_edit::{GroupProperty, set_group};
use lvm2_format::Vg;
use lvm2_format::vg::{Flags, VG_STATUS};

use crate::args::host::Host;
use crate::args::options::opt;
use crate::args::stop::{OK, Result, Stop, no_such_syntax, wrong_usage};
use crate::args::values;
use crate::changes::properties::PROFILE_OPTIONS;
use crate::changes::properties::group::{self, Properties};
use crate::changes::pv::label::add_all;
use crate::changes::pv::layout::{Layout, OPTIONS};
use crate::changes::session::Session;
use crate::changes::target;
use crate::changes::transaction::create_group;
use crate::cluster::lock;
use crate::commands::Command;
use crate::disks::backup::AUTOBACKUP;

pub const COMMAND: Command = Command {
    name: "vgcreate",
    about: "create a volume group on one or more devices",
    usage: "[OPTION...] VG DEVICE...",
    examples: &[
        ("vgcreate pool /dev/etherd/e0.1 /dev/etherd/e1.1", "a group on two disks"),
        ("vgcreate -c n local /dev/md4", "a group for this host alone"),
        ("vgcreate -s 32m big /dev/md5", "extents of 32 MiB"),
    ],
    options: &[
        &[
            opt(
                "clustered",
                Some('c'),
                Some("y|n"),
                "y: lock the group in the cluster; default y if there is a cluster.conf",
            ),
            opt("addtag", None, Some("TAG"), "give the group a tag; may be repeated"),
        ],
        group::NEW_OPTIONS,
        group::OPTIONS,
        group::MORE_OPTIONS,
        PROFILE_OPTIONS,
        OPTIONS,
        AUTOBACKUP,
    ],
    run,
};

/// The default extent size, in bytes.
const EXTENT: u64 = 4 << 20;

fn run(session: &Session) -> Result<u8> {
    let options = &session.options;
    let Some((name, devices)) = options.args.split_first().filter(|(_, devices)| !devices.is_empty()) else {
        return Err(no_such_syntax("vgcreate"));
    };
    let empty = empty_group(session, name)?;
    let layout = Layout::parse(session)?;
    let name = empty.name.clone();
    let is_clustered = empty.is_clustered();
    let owner = empty.system_id.as_ref().map(|id| format!(" with system ID {id}")).unwrap_or_default();
    create_group(session, &name, is_clustered, |world| {
        let dir = session.conf.dev_dir().join(&name);
        if dir.exists() && !dir.is_dir() {
            return Err(Stop::failed(format_args!("{}: already exists in filesystem", dir.display()))
                .then(format_args!("New volume group name \"{name}\" is invalid.")));
        }
        add_all(session, world, empty, devices, &layout)
    })?;
    let kind = if is_clustered { "Clustered volume group" } else { "Volume group" };
    session.say.result(format_args!("{kind} \"{name}\" successfully created{owner}"));
    Ok(OK)
}

fn empty_group(session: &Session, name: &str) -> Result<Vg> {
    let options = &session.options;
    let name = target::new_group(session, name).map_err(|stop| wrong_usage("vgcreate", stop.message))?;
    let is_clustered = options.yes_no("clustered")?.unwrap_or_else(lock::configured);
    let vg = Vg {
        name,
        id: Host::new_id()?,
        seqno: 0,
        status: Flags::of(VG_STATUS, &["RESIZEABLE", "READ", "WRITE"]),
        flags: Flags::default(),
        tags: values::tags(options)?,
        system_id: if is_clustered { None } else { session.id_for_new_group() },
        lock_type: None,
        lock_args: None,
        extent_size: EXTENT / 512,
        max_lv: 0,
        max_pv: 0,
        allocation_policy: None,
        profile: None,
        metadata_copies: 0,
        pvs: Vec::new(),
        lvs: Default::default(),
        historical: None,
        unknown: Vec::new(),
    };
    Properties::parse(session)?.apply(set_group(vg, GroupProperty::Clustered, is_clustered))
}
