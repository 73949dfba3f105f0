//! The work of lvcreate: adds one volume to a group. A thin volume in a new pool takes two calls.

mod mirrored;
mod request;

pub use mirrored::MAX_LEGS;
pub use request::{Kind, Request};

use lvm2_edit::{
    NewPool, NewVolume, Policy, Refusal, Run, Shape, VolumeProperty, create_pool, create_snapshot, create_thin,
    create_volume, free, longest_store, set_volume, unused_name,
};
use lvm2_format::{Lv, Vg};

use self::request::Size;
use crate::args::host::Host;
use crate::args::size::{self, in_words};
use crate::args::stop::{Result, Stop, wrong_usage};
use crate::args::values;
use crate::changes::lv::erase::{self, Erased};
use crate::changes::lv::switch;
use crate::changes::opened::{Opened, Purpose};
use crate::changes::properties::volume::DISCARDS;
use crate::changes::ranges;
use crate::changes::session::Session;
use crate::changes::transaction::{Change, change_opened};
use crate::cluster::lock::resizing;
use crate::devices::{FirstActivation, mappable};

/// The default chunk size of a snapshot, in sectors.
const CHUNK: u64 = 8;

/// A volume that was just created.
pub struct Created {
    pub name: String,
    /// Whether at least its first 4 KiB hold zeros.
    pub is_zeroed: bool,
}

/// Creates the volume. If its extents are to be erased, that happens first, while the group is unlocked.
///
/// # Errors
/// There is no new volume.
pub fn create(session: &Session, request: &Request) -> Result<Created> {
    if session.options.has("erase") && !request.kind.has_old_data() {
        return Err(wrong_usage("lvcreate", "--erase is not for snapshots and thin volumes, which show no old data."));
    }
    let open = || Opened::lock_and_read(session, &request.vg, Purpose::Change);
    let opened = open()?;
    let name = request.name.clone().unwrap_or_else(|| unused_name(&opened.vg()));
    let erases = erase::is_wanted(session, &opened.vg(), request.kind.has_old_data())?;
    if !erases || session.is_test || request.stripes.is_virtual() {
        let created = make(session, opened, request, name, None)?;
        return Ok(Created { name: created.name, is_zeroed: created.is_zeroed || erases });
    }
    let plan = |opened: &mut Opened| Ok((edit(session, opened, request, &name)?, name.clone()));
    erase::before(session, opened, plan, |mut name, mut erased| {
        let opened = open()?;
        if opened.vg().lv(&name).is_some() {
            // Another command has taken the name while the group was unlocked.
            if request.name.is_some() {
                return Err(Refusal::VolumeExists { vg: request.vg.clone(), lv: name }.into());
            }
            let unused = unused_name(&opened.vg());
            if let Some(erased) = &mut erased {
                erased.rename(&name, &unused)?;
            }
            name = unused;
        }
        let created = make(session, opened, request, name, erased)?;
        Ok(Created { is_zeroed: true, ..created })
    })
}

/// Writes the group with the new volume, and activates the volume if that is wanted. `erased` has the planned metadata
/// if its extents were erased before.
fn make(session: &Session, opened: Opened, request: &Request, name: String, erased: Option<Erased>) -> Result<Created> {
    change_opened(session, opened, |opened| {
        let old = opened.vg();
        let is_erased = erased.is_some();
        let mut vg = match erased {
            Some(erased) => erased.hand_out(opened)?,
            None => edit(session, opened, request, &name)?,
        };
        let is_snapshot = matches!(request.kind, Kind::Snapshot(_));
        let is_thin_snapshot = is_snapshot && request.size.is_none();
        vg = set_volume(vg, &name, VolumeProperty::ActivationSkip, is_thin_snapshot)?;
        for lv in vg.lvs.iter_mut().filter(|lv| lv.name == name) {
            request.properties.apply(lv);
        }
        let has_device = match &request.kind {
            // A copy-on-write snapshot is active exactly when its origin is.
            Kind::Snapshot(origin) if !is_thin_snapshot => {
                session.is_active(&old, find_origin(&old, origin)?)?.is_some()
            }
            Kind::Linear | Kind::Mirrored(_) | Kind::Snapshot(_) | Kind::Pool | Kind::Thin(_) => {
                vg.lv(&name).is_some_and(|lv| !switch::is_skipped(session, &vg, lv))
            }
        };
        let mode = match request.activate {
            Some(mode) if has_device => mode,
            _ => return Ok((Change::Write(vg), Created { name, is_zeroed: false })),
        };
        let wipe = request.wipe;
        let zero = request.zero;
        let yes = session.options.has("yes");
        let first = FirstActivation { volume: name.clone(), mode, wipe, zero, is_erased, yes };
        Ok((Change::WriteAndActivate(vg, first), Created { name, is_zeroed: zero }))
    })
}

/// Describes a new volume, with a new id, and with the current time and this host as its creation data.
///
/// # Errors
/// The kernel gives no random numbers.
pub fn new_volume(session: &Session, name: &str, extents: u64) -> Result<NewVolume> {
    let creation = (nines_cli::now(), session.host.name.clone());
    let alloc = values::alloc(&session.options, &session.conf)?;
    Ok(NewVolume { name: name.into(), id: Host::new_id()?, creation, extents, alloc, tags: Vec::new() })
}

/// Returns the group's metadata with the new volume in it. Nothing is written yet.
fn edit(session: &Session, opened: &mut Opened, request: &Request, name: &str) -> Result<Vg> {
    let old = opened.vg();
    let vg = Vg::clone(&old);
    let within = ranges::named(opened, &request.devices)?;
    let extents = match request.size {
        Some(Size::Length(length)) => size::in_extents(session.say, length, &vg, &within),
        Some(Size::OfOrigin(_)) | None => 0,
    };
    let new = NewVolume { tags: request.tags.clone(), ..new_volume(session, name, extents)? };
    match &request.kind {
        Kind::Linear => {
            let new = shaped(session, &old, request, new, &within)?;
            let mut runs = free(&old, &within);
            // As with LVM2, a volume that needs several runs gets the longest ones.
            if runs.iter().all(|run| u64::from(run.count) < new.extents) {
                runs.sort_by_key(|run| std::cmp::Reverse(run.count));
            }
            Ok(create_volume(vg, new, &runs)?)
        }
        Kind::Mirrored(how) => mirrored::create(session, opened, request, new, *how, &within),
        Kind::Pool => {
            let new = shaped(session, &old, request, new, &within)?;
            pool(session, vg, request, new, &within)
        }
        Kind::Thin(pool) => thin(session, opened, new, pool, None),
        Kind::Snapshot(origin) => {
            let origin = find_origin(&old, origin)?;
            match (request.size, origin.text("thin_pool")) {
                (None, Some(pool)) => {
                    thin(session, opened, NewVolume { extents: origin.extents(), ..new }, pool, Some(origin))
                }
                (None, None) => Err(Stop::failed("Please specify either size or extents with snapshots.")),
                (Some(_), _) => snapshot(session, opened, request, new, origin, &within),
            }
        }
    }
}

/// Gives a new volume its shape, and a length of whole stripes.
fn shaped(session: &Session, vg: &Vg, request: &Request, mut new: NewVolume, within: &[Run]) -> Result<NewVolume> {
    let shape = request.stripes.after(session, vg, Shape::Linear)?;
    let given = new.extents;
    let width = u64::from(shape.width());
    new.alloc.shape = Some(shape);
    new.extents = given.checked_next_multiple_of(width).unwrap_or(given);
    if width > 1 && matches!(request.size, Some(Size::Length(length)) if length.is_share()) {
        new.extents = new.extents.min(new.alloc.striped_room(vg, None, shape, within)).max(width);
    }
    let size = |extents: u64| format!("{} ({extents} extents)", in_words(extents.saturating_mul(vg.extent_size)));
    let say = session.say;
    let rounded = new.extents;
    if rounded > given {
        say.result(format_args!("Rounding size {} up to stripe boundary size {}.", size(given), size(rounded)));
    } else if rounded < given {
        say.result(format_args!("Rounding size ({given} extents) down to stripe boundary size ({rounded} extents)"));
    }
    Ok(new)
}

fn pool(session: &Session, vg: Vg, request: &Request, new: NewVolume, within: &[Run]) -> Result<Vg> {
    let profile = request.properties.profile.clone().flatten().or_else(|| vg.profile.clone());
    let conf = session.conf.for_group(&Vg { profile, ..vg.clone() })?;
    let name = new.name.clone();
    let given = conf.text("allocation", "thin_pool_discards").unwrap_or("passdown");
    let discards = DISCARDS.into_iter().find(|word| given.eq_ignore_ascii_case(word));
    let pool = NewPool {
        chunk: request.chunk,
        metadata: request.metadata,
        zeroes: session.options.yes_no("zero")? != Some(false),
        is_apart: conf.flag("allocation", "thin_pool_metadata_require_separate_pvs", false)
            && new.alloc.policy_for(&vg, None) != Policy::Anywhere,
        discards: discards
            .ok_or_else(|| Stop::failed(format_args!("Thin pool discards type \"{given}\" is unknown.")))?,
        ids: [Host::new_id()?, Host::new_id()?],
        spare: if request.has_spare { Some(Host::new_id()?) } else { None },
    };
    let fails_when_full = conf.flag("activation", "error_when_full", false);
    Ok(set_volume(create_pool(vg, new, pool, within)?, &name, VolumeProperty::ErrorWhenFull, fails_when_full)?)
}

fn find_origin<'a>(vg: &'a Vg, name: &str) -> Result<&'a Lv> {
    vg.lv(name)
        .ok_or_else(|| Stop::failed(format_args!("Snapshot origin LV {name} not found in Volume group {}.", vg.name)))
}

fn snapshot(
    session: &Session,
    opened: &mut Opened,
    request: &Request,
    new: NewVolume,
    origin: &Lv,
    within: &[Run],
) -> Result<Vg> {
    let old = opened.vg();
    let chunk = request.chunk.unwrap_or(CHUNK);
    let longest = longest_store(&old, old.sectors(origin), chunk);
    let extents = match request.size {
        Some(Size::OfOrigin(percent)) => longest_store(&old, old.sectors(origin).saturating_mul(percent) / 100, chunk),
        _ => new.extents,
    };
    if extents > longest {
        let [given, usable] = [extents, longest].map(|extents| in_words(extents.saturating_mul(old.extent_size)));
        session.say.result(format_args!("Reducing COW size {given} down to maximum usable size {usable}."));
    }
    let new = NewVolume { extents: extents.min(longest), ..new };
    let vg = create_snapshot(Vg::clone(&old), &origin.name, new, chunk, Host::new_id()?, within)?;
    mappable(&vg, find_origin(&vg, &origin.name)?)?;
    resizing::check_free(&session.conf, &old, origin)?;
    // Require device-mapper: otherwise an active origin would keep its old table, and bypass the new snapshot.
    session.need_mapper()?;
    opened.lock_alone(origin)?;
    Ok(vg)
}

/// Adds a thin volume to the group. With `origin` it is a snapshot.
///
/// # Errors
/// There is no such pool, or it is active on another host.
pub fn thin(session: &Session, opened: &mut Opened, new: NewVolume, pool: &str, origin: Option<&Lv>) -> Result<Vg> {
    let old = opened.vg();
    let absent = || Stop::failed(format_args!("Pool {pool} not found in Volume group {}.", old.name));
    let pool = old.lv(pool).ok_or_else(absent)?;
    let promised = old.thin_volumes(pool).iter().map(|lv| lv.extents()).fold(new.extents, u64::saturating_add);
    let vg = create_thin(Vg::clone(&old), new, &pool.name, origin.map(|origin| origin.name.as_str()))?;
    mappable(&old, pool)?;
    opened.lock_alone(pool)?;
    if promised > pool.extents() {
        let promised = in_words(promised.saturating_mul(old.extent_size));
        let size = in_words(old.sectors(pool));
        session.say.warning(format_args!(
            "Sum of all thin volume sizes ({promised}) exceeds the size of thin pool {}/{} ({size}).",
            old.name, pool.name
        ));
    }
    Ok(vg)
}
