//! `xen-domctl copies`: shows, makes or removes the record of a domain's copies.

pub mod forget;
pub mod record;
pub mod show;
