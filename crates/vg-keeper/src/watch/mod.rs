//! Reads the kernel's state and the disks, and changes neither.

pub mod dm_events;
pub mod failed_requests;
pub mod guest_md;
pub mod io_counters;
pub mod labels;
pub mod mirror_tables;
pub mod resync_gaps;
pub mod test_reads;
