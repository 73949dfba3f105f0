//! Mirrored volumes, apart from their devices (see `devices/mirror.rs`).
//!
//! ```text
//! convert      adds, removes and splits off legs
//! last_leg     converts a degraded mirror of a local group to linear
//! repair       new extents for a copy whose disk is lost
//! lost         keeps that copy's former extents until the rebuild has ended
//! given_up     keeps a leg with the newer writes that --accept-stale gave up
//! fill         resyncs the new leg of a volume that is not active
//! resync       a scrub, a full resync of one copy, and the resync rate limit
//! differences  overwrites what differs from a chosen leg
//! hosts        which host has each disk
//! ```

pub mod convert;
pub mod differences;
pub mod fill;
pub mod given_up;
mod hosts;
mod last_leg;
pub mod lost;
mod repair;
pub mod resync;

use lvm2_format::{Lv, Vg};

use crate::args::say::ask;
use crate::args::stop::{Result, Stop};
use crate::changes::session::Session;
pub use hosts::{home_of, hosts, record_homes, warn_of_last_host, warn_of_one_host};
pub use repair::repair;

/// Finds the volume `name`. Fails unless the group is clustered, because only then are the in-sync legs recorded.
fn clustered<'a>(vg: &'a Vg, name: &str) -> Result<&'a Lv> {
    let lv = lvm2_edit::find(vg, name)?;
    if vg.is_clustered() {
        return Ok(lv);
    }
    Err(Stop::failed(format_args!(
        "vg-tool changes mirrors only in clustered groups. For {}/{name}, use LVM2.",
        vg.name
    )))
}

fn confirm(session: &Session, name: &str, what: &str) -> Result<()> {
    if session.options.has("yes") || ask(format_args!("Are you sure you want to {what}?")) {
        return Ok(());
    }
    Err(Stop::failed(format_args!("Logical volume {name} NOT converted.")))
}
