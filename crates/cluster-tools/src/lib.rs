//! The commands `cluster-conf`, `cluster-leave` and `cluster-stat`, which use cluster-join's control socket, and the names
//! that the cman suite had for them.
#![forbid(unsafe_code)]

pub mod classic;
pub mod conf;
mod given_up;
pub mod leave;
pub mod stat;
