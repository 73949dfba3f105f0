//! The work of the commands that change something. A [`session`] locks and reads a group ([`opened`]), computes new
//! metadata with `lvm2_edit`, and writes it in one [`transaction`].

pub mod forecast;
pub mod forward;
pub mod guest_md;
pub mod in_use;
pub mod mirror;
pub mod moving;
pub mod opened;
pub mod properties;
pub mod ranges;
pub mod sectors;
pub mod session;
pub mod target;
pub mod transaction;
pub mod unflushed;
pub mod pv {
    pub mod inspect;
    pub mod label;
    pub mod layout;
    pub mod owner;
    pub mod replaced;
}
pub mod vg {
    pub mod online;
    pub mod regroup;
    pub mod restore;
    pub mod undo;
}
pub mod lv {
    pub mod create;
    pub mod erase;
    pub mod lost_snapshots;
    pub mod merge;
    pub mod pool_part;
    pub mod removal;
    pub mod resize;
    pub mod stripes;
    pub mod switch;
    pub mod thin_repair;
}
