//! Tests the answers that clients get, on clusters whose network and disks work.

mod cluster;
mod keys;
mod locks;
