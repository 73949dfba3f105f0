//! The shared code of lvextend, lvreduce and lvresize. They differ only in whether a volume may grow or shrink.

mod elsewhere;
mod filesystem;
mod request;
mod room;
mod shape;

pub use request::{GROW_OPTIONS, OPTIONS};

use std::cmp::Ordering;
use std::io::{IsTerminal, stdin};

use lvm2_edit::{Alloc, Amount, Length, Places, Shape, Sign, longest_useful, resize_mirror, resize_volume, volumes_on};
use lvm2_format::mirrored::Mirrored;
use lvm2_format::{Lv, Vg};
use nines_sys::dm::Info;

use self::filesystem::FileSystem;
use self::request::Request;
use self::room::Room;
use crate::args::say::{ask, ask_within, error};
use crate::args::size::in_words;
use crate::args::stop::{OK, Result, Stop};
use crate::changes::lv::erase::{self, Erased};
use crate::changes::mirror::hosts;
use crate::changes::opened::{Opened, Purpose};
use crate::changes::session::Session;
use crate::changes::transaction::{Change, change_group, change_opened, enrolled};
use crate::changes::{in_use, ranges};
use crate::cluster::legs::Record;
use crate::cluster::lock::resizing;
use crate::devices::mappable;
use crate::disks::missing;

/// Which changes of the size a command allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    Grow,
    Shrink,
    Either,
}

/// A resize that has passed all checks, and is not written yet.
struct Plan {
    /// The group's metadata after the change.
    vg: Vg,
    /// The volume before the change.
    lv: Lv,
    /// The volume's new length.
    extents: u64,
    /// The striping of the added extents. `None` unless the volume grows.
    shape: Option<Shape>,
    /// The volume's device, if it is active here.
    device: Option<Info>,
    /// The other hosts that have the volume active.
    hosts: Vec<String>,
}

impl Plan {
    fn shrinks(&self) -> bool {
        self.extents < self.lv.extents()
    }

    fn sectors(&self) -> u64 {
        self.extents.saturating_mul(self.vg.extent_size)
    }
}

/// Runs lvextend, lvreduce or lvresize, and returns the exit code.
///
/// # Errors
/// The command line is wrong, or the volume or its file system cannot be resized.
pub fn run(session: &Session, direction: Direction) -> Result<u8> {
    for request in Request::parse(session, direction)? {
        resize(session, &request, direction)?;
    }
    Ok(OK)
}

fn resize(session: &Session, request: &Request, direction: Direction) -> Result<()> {
    let first_plan = |opened: &mut Opened| {
        let extents = new_length(session, opened, request, direction)?;
        let extents = limit(session, opened, request, extents)?;
        let (extents, shape) = shape::fit(session, opened, request, extents)?;
        plan(session, opened, request, (extents, shape), None)
    };
    if request.has_file_system {
        let (_resizing, plan) = change_group(session, &request.vg, |opened| {
            // Lock the volume, so that no host starts a domain on it until the file system is resized.
            let vg = opened.vg();
            let lv = find(&vg, request)?;
            if vg.snapshot(lv).is_some() || vg.whole(lv).unwrap_or(lv).is_pool() {
                return Err(Stop::failed(
                    "--resizefs is not for snapshots and thin pools: no file system has their size.",
                ));
            }
            let lock = resizing::take(&session.conf, &vg, lv)?;
            if let Some(cluster) = &mut opened.cluster {
                cluster.check_exclusive(&vg, lv)?;
            }
            let plan = first_plan(opened)?;
            // The file system shrinks before the volume does.
            enrolled::confirm_change(session, &vg, &plan.vg)?;
            Ok((Change::Nothing, (lock, plan)))
        })?;
        with_file_system(session, request, &plan)
    } else {
        carry_out(session, request, |opened| {
            let plan = first_plan(opened)?;
            confirm(session, &plan)?;
            Ok(plan)
        })
    }
}

/// Resizes the volume and its file system. The group is not locked while the file system is checked or resized: that
/// can take hours, and no host could start a domain of the group meanwhile.
fn with_file_system(session: &Session, request: &Request, first: &Plan) -> Result<()> {
    let name = format!("{}/{}", request.vg, request.lv);
    let Some(device) = &first.device else {
        return Err(Stop::failed(format_args!("Logical volume {name} must be activated before resizing filesystem.")));
    };
    let file_system = FileSystem::on(&session.nodes.path(&request.vg, &request.lv), device)?;
    if session.is_test {
        return carry_out(session, request, |opened| {
            plan(session, opened, request, (first.extents, first.shape), None)
        });
    }
    if !session.options.has("nofsck") {
        file_system.check()?;
    }
    if first.shrinks() {
        file_system.shrink(first.sectors())?;
    }
    carry_out(session, request, |opened| {
        check_unchanged(opened, request, &first.lv)?;
        plan(session, opened, request, (first.extents, first.shape), None)
    })?;
    if first.shrinks() { Ok(()) } else { file_system.grow(first.sectors()) }
}

/// Locks the group, plans the resize with `make`, erases the new extents if that is wanted, and writes the metadata.
fn carry_out(session: &Session, request: &Request, make: impl FnOnce(&mut Opened) -> Result<Plan>) -> Result<()> {
    let open = || Opened::lock_and_read(session, &request.vg, Purpose::Change);
    let opened = open()?;
    let vg = opened.vg();
    let may_show_old_data = request.size.sign != Sign::Minus && shows_its_extents(&vg, find(&vg, request)?);
    if !erase::is_wanted(session, &vg, may_show_old_data)? {
        return commit(session, opened, request, make);
    }
    let first = |opened: &mut Opened| {
        let plan = make(opened)?;
        let vg = opened.vg();
        // Refuse now what would be refused after hours.
        if let Some(mirrored) = Mirrored::of(&vg, &plan.lv) {
            Record::read(&vg, &plan.lv, &mirrored)?.check_whole("change the size")?;
        }
        Ok((plan.vg, (plan.lv, (plan.extents, plan.shape))))
    };
    erase::before(session, opened, first, |(lv, size), erased| {
        commit(session, open()?, request, |opened| {
            check_unchanged(opened, request, &lv)?;
            plan(session, opened, request, size, erased)
        })
    })
}

/// Whether a user of the volume can read the old data in new extents. A snapshot or a thin pool shows only what it has
/// written. So vg-extender, which must extend those before they are full, never waits for an erasure.
fn shows_its_extents(vg: &Vg, lv: &Lv) -> bool {
    vg.snapshot(lv).is_none() && !vg.root(lv).is_pool()
}

fn check_unchanged(opened: &Opened, request: &Request, former: &Lv) -> Result<()> {
    let vg = opened.vg();
    let lv = find(&vg, request)?;
    if lv.id == former.id && lv.segments == former.segments {
        return Ok(());
    }
    Err(Stop::failed(format_args!("Another command has changed {}/{} meanwhile. Try again.", vg.name, lv.name)))
}

fn commit(
    session: &Session,
    opened: Opened,
    request: &Request,
    make: impl FnOnce(&mut Opened) -> Result<Plan>,
) -> Result<()> {
    let sizes = change_opened(session, opened, |opened| {
        let plan = make(opened)?;
        if plan.extents == plan.lv.extents() {
            return Ok((Change::Nothing, None));
        }
        if request.devices.is_empty() {
            warn_of_new_disks(session, opened, &plan);
        }
        let size = |extents: u64| format!("{} ({extents} extents)", in_words(extents * plan.vg.extent_size));
        // For a thin pool, the message names the pool's data volume, as in LVM2.
        let changed = plan.lv.text("pool").unwrap_or(&plan.lv.name);
        let sizes =
            format!("{}/{changed} changed from {} to {}", request.vg, size(plan.lv.extents()), size(plan.extents));
        let asked = elsewhere::Asked::ask(&plan.vg, &plan.lv, if session.is_test { &[] } else { &plan.hosts })?;
        Ok((Change::Write(plan.vg), Some((sizes, asked))))
    })?;
    let name = format!("{}/{}", request.vg, request.lv);
    let Some((sizes, asked)) = sizes else {
        session.say.result(format_args!("Size of logical volume {name} unchanged."));
        return Ok(());
    };
    session.say.result(format_args!("Size of logical volume {sizes}."));
    asked.wait()?;
    session.say.result(format_args!("Logical volume {name} successfully resized."));
    Ok(())
}

fn find<'a>(vg: &'a Vg, request: &Request) -> Result<&'a Lv> {
    let absent = || Stop::failed(format_args!("Logical volume {} not found in volume group {}.", request.lv, vg.name));
    vg.lv(&request.lv).ok_or_else(absent)
}

/// The length in extents that the command line asks for. Tells the user if the size had to be rounded or limited.
fn new_length(session: &Session, opened: &Opened, request: &Request, direction: Direction) -> Result<u64> {
    let vg = opened.vg();
    let size = request.size;
    let say = session.say;
    let lv = find(&vg, request)?;
    let within = ranges::named(opened, &request.devices)?;
    let is_restricted = !request.devices.is_empty() || !opened.group().failed().is_empty();
    let named = if is_restricted { Some(within.as_slice()) } else { None };
    let words = |extents: u64| in_words(extents.saturating_mul(vg.extent_size));
    let amount = size.amount_in_extents(&vg, lv, named);
    if matches!(size.amount, Amount::Length(Length::Bytes(bytes)) if bytes % (vg.extent_size * 512) != 0) {
        say.result(format_args!("Rounding size to boundary between physical extents: {}.", words(amount)));
    }
    let new = size.in_extents(&vg, lv, named)?;
    let old = lv.extents();
    if let Amount::Length(Length::OfGroup(percent)) = size.amount
        && size.sign == Sign::None
        && new < amount
    {
        say.result(format_args!("Reducing {percent}%VG to remaining free space {} in VG.", words(new)));
    }
    let not = |than: &str| format!("New size given ({new} extents) not {than} than existing size ({old} extents)");
    match (new.cmp(&old), direction) {
        (Ordering::Equal | Ordering::Less, Direction::Grow) if session.options.has("or-less") => Ok(old),
        (Ordering::Equal, _) => Err(same_size(old)),
        (Ordering::Less, Direction::Grow) => Err(Stop::failed(not("larger"))),
        (Ordering::Greater, Direction::Shrink) => Err(Stop::failed(not("less"))),
        (Ordering::Less, _) if named.is_some() => {
            say.result("Ignoring PVs on command line when reducing.");
            Ok(new)
        }
        _ => Ok(new),
    }
}

fn same_size(extents: u64) -> Stop {
    Stop::failed(format_args!("New size ({extents} extents) matches existing size ({extents} extents)."))
}

/// Limits a new length to what the volume can use, and with `--or-less` to the free space.
fn limit(session: &Session, opened: &mut Opened, request: &Request, mut extents: u64) -> Result<u64> {
    let vg = opened.vg();
    let lv = find(&vg, request)?;
    let longest = longest_useful(&vg, lv).map(|longest| longest.max(lv.extents()));
    if let Some(longest) = longest
        && extents > longest
    {
        let what = if vg.snapshot(lv).is_some() { "COW" } else { "metadata" };
        let size = in_words(longest * vg.extent_size);
        session.say.result(format_args!("Reached maximum {what} size {size} ({longest} extents)."));
        extents = longest;
    }
    if session.options.has("or-less") && lv.kind() != "thin" {
        let runs = request.alloc.room(&vg, lv, &Room::of(opened, lv, request)?.within);
        extents = extents.min(lv.extents() + runs.iter().map(|run| u64::from(run.count)).sum::<u64>());
    }
    Ok(extents)
}

fn plan(
    session: &Session,
    opened: &mut Opened,
    request: &Request,
    (extents, shape): (u64, Option<Shape>),
    erased: Option<Erased>,
) -> Result<Plan> {
    let old = opened.vg();
    let lv = find(&old, request)?;
    missing::check_volume(opened.group(), &old, lv)?;
    mappable(&old, old.whole(lv).filter(|whole| whole.is_pool()).unwrap_or(lv))?;
    // A volume may grow while it is active on other hosts: their old, shorter table does no harm until they reload.
    let only_grows = extents > lv.extents() && !request.has_file_system;
    let others = if only_grows { opened.other_holders(lv)? } else { Vec::new() };
    let device = if others.is_empty() {
        in_use::check_changeable(session, opened, &[lv])?.pop().map(|(_, device)| device)
    } else {
        None
    };
    if extents < lv.extents() || request.has_file_system {
        in_use::check_no_gate(session, &old, lv)?;
    }
    if let Some(erased) = erased {
        return Ok(Plan { vg: erased.hand_out(opened)?, lv: lv.clone(), extents, shape, device, hosts: others });
    }
    let room = Room::of(opened, lv, request)?;
    let vg = match Mirrored::of(&old, lv) {
        Some(_) => {
            let places = Places { within: &room.within, hosts: &hosts(opened) };
            resize_mirror(&old, &lv.name, extents, places, &request.alloc)
        }
        None => {
            resize_volume(Vg::clone(&old), &lv.name, extents, &room.within, &Alloc { shape, ..request.alloc.clone() })
        }
    };
    let vg = vg.map_err(|refusal| room.explain(refusal))?;
    Ok(Plan { vg, lv: lv.clone(), extents, shape, device, hosts: others })
}

/// Asks before an active volume shrinks, unless `--yes` or `--force` was given.
fn confirm(session: &Session, plan: &Plan) -> Result<()> {
    if !plan.shrinks() {
        return Ok(());
    }
    let Some(device) = &plan.device else { return confirm_inactive(session, plan) };
    let open = if device.open_count > 0 { " and open" } else { "" };
    session.say.warning(format_args!("Reducing active{open} logical volume to {}.", in_words(plan.sectors())));
    error("THIS MAY DESTROY YOUR DATA (filesystem etc.)");
    let name = format!("{}/{}", plan.vg.name, plan.lv.name);
    if session.options.has("yes")
        || session.options.has("force")
        || ask(format_args!("Do you really want to reduce {name}?"))
    {
        return Ok(());
    }
    Err(Stop::failed(format_args!("Logical volume {name} NOT reduced.")))
}

/// Warns before an inactive volume of a clustered group shrinks, and asks if stdin is a terminal.
///
/// LVM2 does not ask: whoever has typed `-L 1g` for `-L +1g` just grows the volume again. In a clustered group that
/// would erase the data that was cut off, so the warning has the right command.
fn confirm_inactive(session: &Session, plan: &Plan) -> Result<()> {
    let name = enrolled::full_name(&plan.vg, &plan.lv);
    // The transaction asks about the disk of an enrolled domain.
    if !plan.vg.is_clustered() || enrolled::disks(&plan.vg)?.iter().any(|disk| disk.volume == name) {
        return Ok(());
    }
    let size = in_words(plan.sectors());
    session.say.warning(format_args!("Reducing {name} to {size} cuts off its data. {}", way_back(plan, &name)));
    let is_answered = session.options.has("yes") || session.options.has("force");
    if is_answered || !stdin().is_terminal() {
        return Ok(());
    }
    if ask_within(format_args!("Do you really want to reduce {name}?"), enrolled::ANSWER_TIMEOUT) {
        return Ok(());
    }
    Err(Stop::failed(format_args!("Logical volume {name} NOT reduced.")))
}

/// The advice for undoing a reduction. lvextend takes the extents right after the volume's end first. If a whole
/// segment was cut off, only the former metadata knows where it was.
fn way_back(plan: &Plan, name: &str) -> String {
    let keeps_last_segment = plan.lv.segments.last().is_some_and(|last| u64::from(last.start) < plan.extents);
    if plan.lv.kind() == "striped" && keeps_last_segment {
        format!("The way back: vg-tool lvextend --no-erase -l {} {name}", plan.lv.extents())
    } else {
        format!("The way back is the former metadata: vg-tool vgcfgrestore --list {}", plan.vg.name)
    }
}

/// Warns if a volume of a clustered group grows onto another disk, because a failure of either disk then loses it.
fn warn_of_new_disks(session: &Session, opened: &Opened, plan: &Plan) {
    let old = opened.vg();
    if !old.is_clustered() {
        return;
    }
    for (index, pv) in old.pvs.iter().enumerate() {
        let is_used = |vg: &Vg| volumes_on(vg, &[pv.id]).contains(&plan.lv.name);
        if is_used(&plan.vg) && !is_used(&old) {
            let name = &plan.lv.name;
            let device = opened.group().device_name(&opened.world, index);
            session.say.warning(format_args!("{}/{name} grows onto {device}, and then needs that disk too.", old.name));
        }
    }
}
