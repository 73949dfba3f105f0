//! The columns with attributes, such as `wz--n-`. Each character stands for one property.

use lvm2_format::Lv;
use lvm2_format::roles::Role;
use nines_sys::dm::Usage;

use super::Row;
use crate::active::{TPOOL, dm_uuid};

fn policy(name: Option<&str>, default: char, locked: bool) -> char {
    let letter = match name {
        Some("contiguous") => 'c',
        Some("cling" | "cling_by_tags") => 'l',
        Some("normal") => 'n',
        Some("anywhere") => 'a',
        _ => default,
    };
    if locked { letter.to_ascii_uppercase() } else { letter }
}

/// The attributes of a physical volume, such as `a--`: allocatable (a), used (u) or duplicate (d); exported; missing.
pub fn pv(row: &Row<'_>) -> String {
    let Some(pv) = row.pv else { return String::new() };
    let record = row.pv_record();
    let exported = record.is_some_and(|record| record.status.has("EXPORTED"));
    let first = match record {
        _ if pv.duplicate => 'd',
        Some(record) if record.status.has("ALLOCATABLE") => 'a',
        Some(_) => 'u',
        None if pv.found.is_some_and(|found| found.label.is_used()) => 'u',
        None => '-',
    };
    let missing = row.view.zip(pv.index).is_some_and(|(view, index)| view.missing.contains(&index));
    [first, if exported { 'x' } else { '-' }, if missing { 'm' } else { '-' }].iter().collect()
}

/// The attributes of a group, such as `wz--n-`: permissions, resizeable, exported, partial, allocation policy, and
/// clustered or shared.
pub fn vg(row: &Row<'_>) -> String {
    let Some(view) = row.view else { return String::new() };
    let vg = &view.group.vg;
    let shared = vg.lock_type.as_deref().is_some_and(|kind| !matches!(kind, "" | "none"));
    [
        if vg.is_writeable() { 'w' } else { 'r' },
        if vg.status.has("RESIZEABLE") { 'z' } else { '-' },
        if vg.is_exported() { 'x' } else { '-' },
        if view.missing.is_empty() { '-' } else { 'p' },
        policy(vg.allocation_policy.as_deref(), 'n', false),
        match () {
            () if vg.is_clustered() => 'c',
            () if shared => 's',
            () => '-',
        },
    ]
    .iter()
    .collect()
}

/// The ten attribute characters of a logical volume, such as `-wi-a-----`.
pub fn lv(row: &Row<'_>) -> String {
    let (Some(view), Some(lv)) = (row.view, row.lv) else { return String::new() };
    let role = view.roles.role(lv);
    let group = family(row, lv);
    let partial = view.is_partial(lv);
    let (vg, info, usage) = (&*view.group.vg, row.info(), row.usage());
    let permission = match &info {
        _ if role == Role::Pvmove => '-',
        Some(Some(info)) if lv.is_writeable() && info.read_only && !lv.is_pool() => 'R',
        _ if lv.is_writeable() => 'w',
        _ => 'r',
    };
    let (active, open) = match &info {
        None => ('X', 'X'),
        Some(None) => ('-', '-'),
        Some(Some(info)) => {
            let state = match usage {
                Some(Usage::Invalid) if info.suspended => 'S',
                Some(Usage::Invalid) => 'I',
                Some(Usage::MergeFailed) if info.suspended => 'M',
                Some(Usage::MergeFailed) => 'm',
                _ if info.suspended => 's',
                _ if info.live_table => 'a',
                _ if info.inactive_table => 'i',
                _ => 'd',
            };
            // A pool counts as open when the device with its `thin-pool` target is open.
            let target =
                row.mapper.filter(|_| lv.is_pool()).and_then(|it| it.status(&(dm_uuid(vg, lv) + TPOOL)).ok()?);
            (state, if target.as_ref().unwrap_or(info).open_count > 0 { 'o' } else { '-' })
        }
    };
    let zeroes = vg.named_by(lv, "thin_pool").unwrap_or(lv).number("zero_new_blocks") == Some(1);
    let health = match () {
        () if partial => 'p',
        () if group == 'r' && row.switched_off => 'X',
        () if row.lacks_leg() => 'r',
        () => match usage {
            Some(Usage::Failed) => 'F',
            Some(Usage::Pool { is_read_only: true, .. }) => 'M',
            Some(Usage::Pool { data, .. }) if data.used == data.total => 'D',
            _ => '-',
        },
    };
    let is_merging =
        role == Role::Merging || (role == Role::Origin && vg.snapshots_of(lv).iter().any(|it| it.is_merging));
    let is_whole = role == Role::Image && row.leg_health() == Some(replica::host_raid::Health::Whole);
    let letter = if is_whole { 'i' } else { kind_letter(role, lv) };
    [
        if is_merging { letter.to_ascii_uppercase() } else { letter },
        permission,
        policy(lv.allocation_policy.as_deref(), 'i', lv.status.has("LOCKED")),
        if lv.status.has("FIXED_MINOR") { 'm' } else { '-' },
        active,
        open,
        group,
        if zeroes { 'z' } else { '-' },
        health,
        if lv.flags.has("ACTIVATION_SKIP") { 'k' } else { '-' },
    ]
    .iter()
    .collect()
}

fn kind_letter(role: Role, lv: &Lv) -> char {
    let unsynced = lv.status.has("NOTSYNCED");
    match role {
        Role::Pvmove => 'p',
        Role::Image => 'I',
        Role::MirrorLog => 'l',
        Role::RaidMeta | Role::PoolMeta | Role::Spare => 'e',
        Role::PoolData => 'T',
        Role::Origin => 'o',
        Role::Snapshot | Role::Merging => 's',
        Role::Plain | Role::Tie | Role::Component => match lv.kind() {
            "mirror" if unsynced => 'M',
            "mirror" => 'm',
            "thin-pool" => 't',
            "thin" => 'V',
            "error" | "zero" => 'v',
            kind if kind.starts_with("raid") && unsynced => 'R',
            kind if kind.starts_with("raid") => 'r',
            _ => '-',
        },
    }
}

/// The attribute letter for the target type. The parts of a mirror or RAID volume get the letter of that volume.
fn family(row: &Row<'_>, lv: &Lv) -> char {
    let Some(view) = row.view else { return '-' };
    let of = |kind: &str| match kind {
        "mirror" => 'm',
        "thin-pool" | "thin" => 't',
        kind if kind.starts_with("raid") => 'r',
        _ => '-',
    };
    match view.roles.role(lv) {
        Role::Origin | Role::Snapshot | Role::Merging if lv.kind() != "thin" => 's',
        Role::Image | Role::MirrorLog | Role::RaidMeta => {
            let uses = |segment: &lvm2_format::Segment| super::row::parts(segment).contains(&lv.name);
            let user = view.group.vg.lvs.iter().flat_map(|lv| &lv.segments).find(|segment| uses(segment));
            user.map_or('-', |segment| of(segment.kind()))
        }
        _ => of(lv.kind()),
    }
}
