//! Changes to a volume group: each function takes a group and returns the changed group.
//!
//! Nothing here reads a disk, a clock or a random number. The caller passes ids and times, and writes the result.
//!
//! ```text
//! space      find and allocate free extents
//! policy     which of the free extents a volume may get
//! shape      stripes, and segments without extents
//! length     how many extents a volume gets: bytes, extents or percent
//! volume     create and remove logical volumes
//! snapshot   create snapshots, and merge them
//! thin       create thin pools and their volumes
//! mirror     create, resize and repair mirrored volumes
//! legs       add and remove mirror legs
//! lost       keep the extents of a lost copy during its rebuild
//! reserve    keep new extents from a volume until they are erased
//! given_up   keep a leg whose newer writes were given up
//! moves      move the extents of volumes to other disks
//! new_size   how many extents a volume gets when it is resized
//! resize     make logical volumes longer and shorter
//! rename     give groups and volumes other names
//! member     add, resize and remove physical volumes
//! tail       keep volumes out of the last MiB of a disk
//! property   switch properties of groups and volumes on and off
//! dimensions the size of extents, and the limits of a group
//! regroup    move disks and their volumes to another group
//! tags       add and remove tags
//! earlier    what going back to earlier metadata would change
//! ```
#![forbid(unsafe_code)]

mod dimensions;
mod earlier;
mod given_up;
mod keys;
mod legs;
mod length;
mod lost;
mod member;
mod mirror;
mod moves;
mod new_size;
mod policy;
mod property;
mod refusal;
mod regroup;
mod rename;
mod reserve;
mod resize;
#[cfg(test)]
mod samples;
mod shape;
mod snapshot;
mod space;
mod tags;
mod tail;
mod thin;
mod volume;

pub use dimensions::{set_extent_size, set_limits};
pub use earlier::{changed_volumes, check_fit, moved_volumes};
pub use given_up::{
    given_up_name, has_overwritten, is_given_up, keep_former_leg, keep_leg, note_overwritten, reveal_given_up,
};
pub use keys::find;
pub use legs::{add_legs, renumber_legs, set_max_rate, take_legs};
pub use length::Length;
pub use lost::{Lost, forget_lost, keep_lost, take_back};
pub use member::{Disk, add_pv, check_resizeable, mark_missing, remove_pv, resize_pv, volumes_on};
pub use mirror::{Mirroring, Places, create_mirror, disks, longest_mirror, repair_copy, repair_mirror, resize_mirror};
pub use moves::{Leaving, Move, advance_move, begin_move, call_off_move, extents_on};
pub use new_size::{Amount, NewSize, Sign};
pub use policy::{Alloc, Policy};
pub use property::{GroupProperty, VolumeProperty, set_clustered, set_group, set_volume};
pub use refusal::Refusal;
pub use regroup::{inseparable, move_disks};
pub use rename::{rename_group, rename_volume};
pub use reserve::{hand_out, is_reserve, is_unerased, reserve, set_unerased};
pub use resize::{longest_useful, resize_volume};
pub use shape::Shape;
pub use snapshot::{INVALID, TRANSIENT, create_snapshot, invalidate_snapshots, longest_store, merge_snapshot};
pub use space::{Run, allocatable, free};
pub use tags::Retag;
pub use tail::without_tails;
pub use thin::{
    NewPool, create_pool, create_thin, forget_messages, merge_thin, renew_metadata, set_discards, set_zeroing,
};
pub use volume::{NewVolume, create_volume, remove_volumes, unused_name};
