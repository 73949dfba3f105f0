//! Computes the columns `pv_attr`, `vg_attr` and `lv_attr`, such as `wz--n-`. Each character stands for one property.
//! The letters are LVM2's, as pvs(8), vgs(8) and lvs(8) list them.

use lvm2_format::Lv;
use lvm2_format::roles::Role;
use nines_sys::dm::Usage;

use super::Row;
use super::row::Disk;

/// The letter for an allocation policy. It is upper case if the allocation is `locked`.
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
    let record = row.pv_record();
    let exported = record.is_some_and(|record| record.status.has("EXPORTED"));
    let first = match record {
        _ if matches!(row.disk, Some(Disk::Duplicate(_))) => 'd',
        Some(record) if record.status.has("ALLOCATABLE") => 'a',
        Some(_) => 'u',
        None if row.found().is_some_and(|found| found.label.is_used()) => 'u',
        None => '-',
    };
    let missing = match (row.view, row.pv_index()) {
        (Some(view), Some(index)) => view.missing.contains(&index),
        _ => false,
    };
    [first, if exported { 'x' } else { '-' }, if missing { 'm' } else { '-' }].iter().collect()
}

/// The attributes of a group, such as `wz--n-`: permissions, resizeable, exported, partial, allocation policy, and
/// clustered or shared.
pub fn vg(row: &Row<'_>) -> String {
    let Some(view) = row.view else { return String::new() };
    let vg = &view.group.vg;
    let is_shared = vg.lock_type.as_deref().is_some_and(|kind| !matches!(kind, "" | "none"));
    let locking = if vg.is_clustered() {
        'c'
    } else if is_shared {
        's'
    } else {
        '-'
    };
    [
        if vg.is_writeable() { 'w' } else { 'r' },
        if vg.status.has("RESIZEABLE") { 'z' } else { '-' },
        if vg.is_exported() { 'x' } else { '-' },
        if view.missing.is_empty() { '-' } else { 'p' },
        policy(vg.allocation_policy.as_deref(), 'n', false),
        locking,
    ]
    .iter()
    .collect()
}

/// The ten attribute characters of a logical volume, such as `-wi-a-----`.
pub fn lv(row: &Row<'_>) -> String {
    let Some(view) = row.view else { return String::new() };
    let Some(lv) = row.lv else { return String::new() };
    let role = view.roles.role(lv);
    let info = row.info();
    let permission = match &info {
        _ if role == Role::Pvmove => '-',
        Some(Some(info)) if lv.is_writeable() && info.read_only && !lv.is_pool() => 'R',
        _ if lv.is_writeable() => 'w',
        _ => 'r',
    };
    let (active, open) = match &info {
        // The state is unknown, because device-mapper cannot be asked.
        None => ('X', 'X'),
        // The volume is not active here.
        Some(None) => ('-', '-'),
        Some(Some(info)) => {
            let state = match row.usage() {
                Some(Usage::Invalid) if info.suspended => 'S',
                Some(Usage::Invalid) => 'I',
                Some(Usage::MergeFailed) if info.suspended => 'M',
                Some(Usage::MergeFailed) => 'm',
                _ if info.suspended => 's',
                _ if info.live_table => 'a',
                _ if info.inactive_table => 'i',
                _ => 'd',
            };
            (state, if row.is_open(info) { 'o' } else { '-' })
        }
    };
    let zeroes = row.thin_pool().is_some_and(|pool| pool.number("zero_new_blocks") == Some(1));
    [
        kind_letter(row, role, lv),
        permission,
        policy(lv.allocation_policy.as_deref(), 'i', lv.status.has("LOCKED")),
        if lv.status.has("FIXED_MINOR") { 'm' } else { '-' },
        active,
        open,
        target_letter(row, lv),
        if zeroes { 'z' } else { '-' },
        health(row).map_or('-', |(letter, _)| letter),
        if lv.flags.has("ACTIVATION_SKIP") { 'k' } else { '-' },
    ]
    .iter()
    .collect()
}

/// What is wrong with a volume, as a letter of `lv_attr` and as `lv_health_status`.
pub fn health(row: &Row<'_>) -> Option<(char, &'static str)> {
    let lv = row.lv?;
    if row.view?.is_partial(lv) {
        return Some(('p', "partial"));
    }
    if row.report.switched_off && target_letter(row, lv) == 'r' {
        return Some(('X', "unknown"));
    }
    if row.lacks_leg() {
        return Some(('r', "refresh needed"));
    }
    if row.raid().is_some_and(|top| top.mismatches > 0) {
        return Some(('m', "mismatches exist"));
    }
    if lv.status.has("WRITEMOSTLY") {
        return Some(('w', "writemostly"));
    }
    match row.usage()? {
        Usage::Failed => Some(('F', "failed")),
        Usage::Pool { is_read_only: true, .. } => Some(('M', "metadata_read_only")),
        Usage::Pool { data, .. } if data.used == data.total => Some(('D', "out_of_data")),
        _ => None,
    }
}

/// The first letter of `lv_attr`, for the type of the volume.
fn kind_letter(row: &Row<'_>, role: Role, lv: &Lv) -> char {
    let as_part = row.part().map_or('-', |(_, part)| part.letter);
    let unsynced = lv.status.has("NOTSYNCED");
    match (role, lv.kind()) {
        (Role::Pvmove, _) => 'p',
        (Role::Merging, _) => 'S',
        (_, "thin") if lv.text("merge").is_some() => 'S',
        (Role::Origin, _) | (_, "thin") if row.is_merging() => 'O',
        (Role::Origin, _) => 'o',
        (Role::Snapshot, _) => 's',
        (Role::Spare, _) => 'e',
        _ if matches!(as_part, 'e' | 'C') => as_part,
        (_, "cache" | "cache-pool" | "writecache") => 'C',
        (_, "integrity") => 'g',
        (_, "mirror") if unsynced => 'M',
        (_, "mirror") => 'm',
        (_, "thin-pool") => 't',
        (_, "thin") => 'V',
        (_, "vdo-pool") => 'd',
        (_, "error" | "zero" | "vdo") => 'v',
        (_, kind) if kind.starts_with("raid") && unsynced => 'R',
        (_, kind) if kind.starts_with("raid") => 'r',
        _ if row.is_synced_leg() => 'i',
        _ => as_part,
    }
}

/// The attribute letter for the target type. The parts of a mirror or a cache get the letter of that volume.
fn target_letter(row: &Row<'_>, lv: &Lv) -> char {
    match (lv.kind(), row.part().map_or('-', |(_, part)| part.target)) {
        ("thin-pool" | "thin", _) => 't',
        ("cache" | "cache-pool" | "writecache", _) | (_, 'C') => 'C',
        (kind, as_part) if kind.starts_with("raid") || as_part == 'r' => 'r',
        ("mirror", _) | (_, 'm') => 'm',
        _ if row.users().iter().any(|user| user.lv.kind() == "snapshot") => 's',
        ("error" | "zero" | "vdo", _) => 'v',
        ("striped" | "integrity" | "vdo-pool", _) => '-',
        _ => 'u',
    }
}
