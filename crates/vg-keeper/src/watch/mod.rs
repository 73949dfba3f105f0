//! Reads the kernel's state and the disks, and changes neither.

pub mod dm_events;
pub mod guest_md;
pub mod io_counters;
pub mod kernel_log;
pub mod labels;
pub mod mirror_tables;
pub mod resync_gaps;
pub mod test_reads;
