//! Changes of a running domain. Each one is also made in the domain's note, because a migration and a save go by the
//! note. As with xl, a change lasts until the domain is started from its file again.

pub mod disks;
pub mod network;
pub mod rename;
pub mod sizes;
