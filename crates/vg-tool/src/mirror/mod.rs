//! Mirrored volumes, apart from their devices (see `active/mirror.rs`).

mod hosts;
pub mod record;
mod repair;

pub use hosts::{host_of, hosts, nodes_by_mac, warn_of_one_host};
pub use repair::repair;
