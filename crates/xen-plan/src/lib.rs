//! Decides which host runs which domain and has its data, and what each host does about it. `xen-keeper` and `xen-domctl` read the
//! situation and carry the decisions out. This crate has no clock, socket, file or thread.
//!
//! All hosts know the same keys and locks, so all come to the same decisions. A wrong decision costs time and never
//! data: a domain starts only under its cluster lock.
//!
//! [`Situation`] is what all hosts know. Most files add the methods for one question to it. [`Keeper`] turns a situation into
//! the [`Decision`]s of one host.
//!
//! Terms of this crate:
//! - An **enrolled** domain is one that the cluster keeps running. It is **wanted** unless it was stopped or given up.
//! - A **report** is the key in which a host's keeper tells the others about its host.
//! - A host's **room** is its memory for enrolled domains.
//! - A domain's **ledger** is the key that records its outages.
//! - The **home** of a copy of a mirror is the host on whose disks it is.
#![forbid(unsafe_code)]

mod balance;
mod cold;
mod exposure;
mod failovers;
mod forecast;
mod hung;
mod keeper;
mod place;
mod plan;
pub mod processor;
mod protection;
mod reach;
mod readiness;
mod rebuild;
mod retries;
mod scrubs;
mod situation;
mod spread;
mod standing;
mod twins;

pub use balance::Proposal;
pub use cold::COLD_START;
pub use exposure::{Exposure, Gap};
pub use forecast::{Forecast, Layout};
pub use keeper::{Cause, Change, Decision, Found, Here, Keeper, Outcome, Signs, Symptom};
pub use place::{Board, Hindrance};
pub use readiness::Fencing;
pub use rebuild::{Outlook, Rebuild};
pub use situation::{Holder, Node, Situation, UnreadableKey};
pub use spread::Transfer;
pub use standing::{Off, Standing, Wait};
