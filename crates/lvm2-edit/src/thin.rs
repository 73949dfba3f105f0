//! Thin pools, and the volumes that get their blocks from them.
//!
//! A pool has metadata of its own, which only the kernel changes. So an edit that creates or removes a thin volume
//! raises the pool's transaction number, and leaves messages for the kernel. The edit drops the messages of the
//! previous transaction, so the caller must deliver those before it writes the edited group.

use lvm2_format::text::{Content, Node, Section};
use lvm2_format::{Id, Lv, Vg};

use crate::keys::{self, create_hidden, find, find_mut, number, text};
use crate::mirror::disks;
use crate::policy::Alloc;
use crate::refusal::Refusal;
use crate::space::Run;
use crate::volume::{NewVolume, check_room, create_volume, remove_volumes, unused_name};

/// The largest size of a pool's metadata that the kernel uses, in sectors.
pub const LONGEST_METADATA: u64 = 255 * ((1 << 14) - 64) * 8;
/// The number of possible thin device ids, which have 24 bits.
const DEVICE_IDS: u64 = 1 << 24;

/// The properties that a new pool has in addition to those of every volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NewPool {
    /// The chunk size in sectors. `None`: the smallest size of 64 KiB or more that needs at most 128 MiB of metadata.
    pub chunk: Option<u64>,
    /// The size of the metadata in sectors. `None`: 64 bytes for each chunk.
    pub metadata: Option<u64>,
    /// Whether a chunk is filled with zeros before a volume gets it.
    pub zeroes: bool,
    /// Whether the metadata must be on other disks than the data.
    pub is_apart: bool,
    /// What the pool does with discards: `passdown`, `nopassdown` or `ignore`.
    pub discards: &'static str,
    /// The ids of the hidden volumes for data and metadata.
    pub ids: [Id; 2],
    /// The id of the spare metadata, which reserves the space for a repair. `None`: the group gets none.
    pub spare: Option<Id>,
}

/// Creates a thin pool whose data volume is `new.extents` long.
///
/// # Errors
/// The name is taken, or too few extents are free.
pub fn create_pool(vg: Vg, new: NewVolume, pool: NewPool, within: &[Run]) -> Result<Vg, Refusal> {
    check_room(&vg, &new.name)?;
    let sectors = new.extents.saturating_mul(vg.extent_size);
    let chunk = pool.chunk.unwrap_or_else(|| (sectors >> 21).next_power_of_two().clamp(128, 1 << 21));
    if sectors < chunk {
        return Err(Refusal::unfit(&vg, &new.name, "would be smaller than one of its chunks"));
    }
    let metadata = pool.metadata.unwrap_or(sectors / chunk / 8).clamp(4096, LONGEST_METADATA).div_ceil(vg.extent_size);
    let data_name = format!("{}_tdata", new.name);
    let metadata_name = format!("{}_tmeta", new.name);
    let part = |name: &str, id, extents| NewVolume { id, extents, ..new.part(name.to_owned()) };
    let mut vg = create_hidden(vg, part(&data_name, pool.ids[0], new.extents), within)?;
    // Only the data is striped.
    let part = |name: &str, id, extents| NewVolume {
        alloc: Alloc { shape: None, ..new.alloc.clone() },
        ..part(name, id, extents)
    };
    let taken = if pool.is_apart { disks(&vg, find(&vg, &data_name)?) } else { Vec::new() };
    let others: Vec<Run> = within.iter().filter(|run| !taken.contains(&run.pv)).copied().collect();
    vg = create_hidden(vg, part(&metadata_name, pool.ids[1], metadata), &others)?;
    if let Some(id) = pool.spare
        && spare(&vg).is_none()
    {
        let name = format!("{}_pmspare", unused_name(&vg));
        vg = create_hidden(vg, part(&name, id, metadata), within)?;
    }
    let mut keys = vec![
        text("metadata", &metadata_name),
        text("pool", &data_name),
        number("transaction_id", 0),
        number("chunk_size", chunk),
        text("discards", pool.discards),
    ];
    if pool.zeroes {
        keys.push(number("zero_new_blocks", 1));
    }
    let segment = keys::segment("thin-pool", new.extents, keys)?;
    vg.insert_lv(new.into_lv(vec![segment]));
    Ok(vg)
}

/// Sets what a pool does with discards.
pub fn set_discards(pool: &mut Lv, word: &str) {
    set_key(pool, "discards", Some(&text("discards", word)));
}

/// Sets whether a pool fills a chunk with zeros before a volume gets it.
pub fn set_zeroing(pool: &mut Lv, on: bool) {
    set_key(pool, "zero_new_blocks", on.then_some(&number("zero_new_blocks", 1)));
}

/// Sets a key of the pool's segment, or removes it if `new` is `None`. A new key goes before the pool's messages.
fn set_key(pool: &mut Lv, key: &str, new: Option<&Node<'static>>) {
    keys::edit(pool, |keys| {
        let at = keys.iter().position(|node| node.key == key || node.key.starts_with("message")).unwrap_or(keys.len());
        keys.retain(|node| node.key != key);
        keys.splice(at..at, new.cloned());
    });
}

/// Gives a pool's volume `metadata` new extents, for a repair. Its present extents become the visible volume `kept`,
/// which must be as long. The spare gives up its extents if no others are free.
///
/// # Errors
/// Too few extents are free, even without the spare.
pub fn renew_metadata(vg: Vg, metadata: &str, kept: NewVolume, within: &[Run]) -> Result<Vg, Refusal> {
    let name = kept.name.clone();
    let old = find(&vg, metadata)?.segments.clone();
    let spare: Vec<_> = spare(&vg).map(|lv| lv.name.clone()).into_iter().collect();
    let mut vg = create_volume(vg.clone(), kept.clone(), within)
        .or_else(|_| create_volume(remove_volumes(vg, &spare)?, kept, within))?;
    let new = std::mem::replace(&mut find_mut(&mut vg, &name)?.segments, old);
    find_mut(&mut vg, metadata)?.segments = new;
    Ok(vg)
}

/// The group's spare metadata volume, which reserves the space for the repair of a pool.
pub(crate) fn spare(vg: &Vg) -> Option<&Lv> {
    vg.lvs.iter().find(|lv| lv.name.ends_with("_pmspare"))
}

/// Creates a thin volume in `pool`. If `origin` names a thin volume of that pool, the new volume is its snapshot.
///
/// # Errors
/// The name is taken, or `pool` is no thin pool.
pub fn create_thin(mut vg: Vg, new: NewVolume, pool: &str, origin: Option<&str>) -> Result<Vg, Refusal> {
    check_room(&vg, &new.name)?;
    let found = find(&vg, pool)?;
    if !found.is_pool() {
        return Err(Refusal::unfit(&vg, pool, "is not a thin pool"));
    }
    let used: Vec<u64> = vg.thin_volumes(found).iter().filter_map(|lv| lv.number("device_id")).collect();
    let next = used.iter().max().map_or(1, |last| last + 1);
    let id = (next..DEVICE_IDS).chain(1..DEVICE_IDS).find(|id| !used.contains(id));
    let id = id.ok_or_else(|| Refusal::unfit(&vg, pool, "has no room for another thin volume"))?;
    let transaction = found.number("transaction_id").unwrap_or_default();
    let mut keys = vec![text("thin_pool", pool), number("transaction_id", transaction), number("device_id", id)];
    keys.extend(origin.map(|origin| text("origin", origin)));
    let segment = keys::segment("thin", new.extents, keys)?;
    begin_transaction(find_mut(&mut vg, pool)?, &[text("create", &new.name)]);
    vg.insert_lv(new.into_lv(vec![segment]));
    Ok(vg)
}

/// Merges a thin snapshot into its origin: the two swap their thin devices, and then the snapshot is removed.
///
/// # Errors
/// The volume is not a thin snapshot, or it or its origin has snapshots that are not thin.
pub fn merge_thin(mut vg: Vg, snapshot: &Lv) -> Result<Vg, Refusal> {
    let origin = vg.named_by(snapshot, "origin").filter(|origin| origin.kind() == "thin").cloned();
    let origin = origin.ok_or_else(|| Refusal::unfit(&vg, &snapshot.name, "is not a snapshot"))?;
    for (lv, other) in [(&origin, snapshot), (snapshot, &origin)] {
        if !vg.snapshots_of(lv).is_empty() {
            return Err(Refusal::unfit(&vg, &lv.name, "has snapshots that are not thin. Remove them first"));
        }
        let lv = find_mut(&mut vg, &lv.name)?;
        for key in ["transaction_id", "device_id"] {
            keys::replace(lv, key, &number(key, other.number(key).unwrap_or_default()));
        }
        lv.segments[0].count = other.segments[0].count;
    }
    remove_volumes(vg, std::slice::from_ref(&snapshot.name))
}

/// Removes a pool's pending messages from the metadata. Call this after they were delivered to the kernel.
///
/// # Errors
/// The group has no such volume.
pub fn forget_messages(mut vg: Vg, pool: &str) -> Result<Vg, Refusal> {
    drop_messages(find_mut(&mut vg, pool)?);
    Ok(vg)
}

fn drop_messages(pool: &mut Lv) {
    keys::edit(pool, |keys| keys.retain(|node| !node.key.starts_with("message")));
}

/// Raises the pool's transaction number, and replaces its messages for the kernel.
pub(crate) fn begin_transaction(pool: &mut Lv, messages: &[Node<'static>]) {
    let next = pool.number("transaction_id").unwrap_or_default() + 1;
    keys::replace(pool, "transaction_id", &number("transaction_id", next));
    drop_messages(pool);
    let node = |(number, message): (u32, &Node<'static>)| Node {
        key: format!("message{number}").into(),
        content: Content::Section(Section(vec![message.clone()])),
    };
    keys::edit(pool, |keys| keys.extend((1..).zip(messages).map(node)));
}
