//! Simulates a cluster in one process, from its first start until all requests are answered. Such a run is called a
//! history, and each seed gives another one.
//!
//! The engines and the consensus library are the same as in the daemon. The rest is simulated: disks lose data that was
//! not synced, networks drop, delay, duplicate and reorder messages, and hosts crash, stop and lose power. Meanwhile
//! programs and domains use locks.
#![forbid(unsafe_code)]

mod backup;
pub mod check;
mod clients;
mod clock;
pub mod conffile;
mod count;
mod daemon;
mod disk;
mod domains;
mod faults;
mod filters;
mod heal;
mod hold_up;
mod host;
mod kept;
mod lost_majority;
mod net;
mod operator;
mod plan;
mod power;
mod programs;
mod random;
mod script;
mod seal;
mod sessions;
mod shutdown;
mod steering;
mod trace;
mod world;
mod writer;
mod years;

pub use check::Violation;
pub use count::Counts;
pub use hold_up::Point;
pub use plan::{Faults, Plan};
pub use world::World;
pub use years::Years;
