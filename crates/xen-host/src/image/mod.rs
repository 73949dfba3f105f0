//! Disk images that people bring along. Their bytes are not trusted.

pub mod boot;
pub mod format;
