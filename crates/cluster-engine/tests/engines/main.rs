//! Several engines that run as in the daemon, on a clock that the test controls.

mod departure;
mod early;
mod failing;
mod fencing;
mod growth;
mod keys;
mod locks;
mod newest;
mod pair;
mod way_back;
mod world;
