//! Changes gates, tables, disks and targets, and runs vg-tool. A module with a function `start` has its own thread, and the
//! main loop calls the others.

pub mod bad_sectors;
pub mod dead_disks;
pub mod deny;
pub mod error_recovery;
pub mod error_table;
pub mod failed_flushes;
pub mod grown_volumes;
pub mod guest_md;
pub mod mirrors;
pub mod pending_moves;
pub mod reconnect;
pub mod remote_commands;
pub mod resync_speed;
mod vg_tool;
pub mod vouch;
