//! `lvcreate -m`: a volume that its host mirrors.

use lvm2_edit::{Length, Mirroring, NewVolume, Places, Refusal, Run, create_mirror, longest_mirror};
use lvm2_format::Vg;
use lvm2_format::mirrored::Kind;
use lvm2_format::name::{MAX_NAME, dm_name};
use replica::gate::BEHIND;

use super::request::{Request, Size};
use crate::args::host::Host;
use crate::args::options::{Options, bad_value};
use crate::args::stop::{Result, wrong_usage};
use crate::changes::mirror::{hosts, warn_of_one_host};
use crate::changes::opened::Opened;
use crate::changes::session::Session;

/// The maximum number of legs. It is LVM2's limit for type `mirror`.
pub const MAX_LEGS: usize = 8;

/// Reads `--type`, `--mirrors` and the options of the log. `None`: the volume is not to be mirrored.
pub fn mirroring(options: &Options) -> Result<Option<Mirroring>> {
    let count =
        |text: &str| text.parse().ok().filter(|count| *count < MAX_LEGS).ok_or_else(|| bad_value("mirrors", text));
    let copies: Option<usize> = options.value("mirrors").map(count).transpose()?;
    let log = match options.value("mirrorlog") {
        None if options.has("corelog") => Some("core"),
        given => given,
    };
    let kind = match (options.value("type"), copies, log) {
        (Some("raid1" | "mirror"), Some(0), _) => return Err(wrong_usage("lvcreate", "--mirrors must be at least 1.")),
        (Some("mirror"), ..) | (None, Some(1..), Some(_)) => Kind::Mirror,
        (Some("raid1"), _, None) | (None, Some(1..), None) => Kind::Raid1,
        (_, None | Some(0), None) => return Ok(None),
        (_, _, Some(_)) => return Err(wrong_usage("lvcreate", "A log is only for --type mirror with --mirrors.")),
        (Some(_), ..) => return Err(wrong_usage("lvcreate", "--mirrors is for the types raid1 and mirror.")),
    };
    let has_log = match log {
        None | Some("disk") => kind == Kind::Mirror,
        Some("core") => false,
        Some(other) => return Err(bad_value("mirrorlog", other)),
    };
    Ok(Some(Mirroring { kind, legs: copies.unwrap_or(1) + 1, has_log }))
}

/// Adds the volume and its parts to the group.
pub fn create(
    session: &Session,
    opened: &Opened,
    request: &Request,
    mut new: NewVolume,
    how: Mirroring,
    within: &[Run],
) -> Result<Vg> {
    let old = opened.vg();
    let hosts = hosts(opened);
    let name = new.name.clone();
    let places = Places { within, hosts: &hosts };
    // A percentage stands for the space of all legs together, and is an upper limit.
    if !matches!(request.size, Some(Size::Length(Length::Bytes(_) | Length::Extents(_)))) {
        new.extents = (new.extents / how.legs as u64).min(longest_mirror(&old, how, places)).max(1);
    }
    // Enough ids for the data and the metadata of each leg, and for a log.
    let ids = (0..=2 * how.legs).map(|_| Host::new_id()).collect::<Result<Vec<_>>>()?;
    let vg = create_mirror(Vg::clone(&old), new, how, places, ids.into_iter())?;
    if dm_name(&vg.name, &format!("{name}_rimage_0")).len() + BEHIND.len() > MAX_NAME {
        return Err(Refusal::NamesTooLong { vg: vg.name, lv: name }.into());
    }
    warn_of_one_host(session, &vg, &name, &hosts);
    Ok(vg)
}
