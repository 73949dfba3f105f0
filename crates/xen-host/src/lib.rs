//! A library for working with Xen on the local host: it reads domain files, runs xl, and keeps the host's records of its
//! running domains. `xen-domctl`, `xen-keeper` and other programs share it. It asks no other host.
//!
//! ```text
//! file        the syntax of domain files
//! domain      what a domain file means, and the configuration that xl gets
//! disk        one entry of `disk = [ ... ]`
//! needs       what each boot of a domain needs of its host
//! boot_files  the packages that those files belong to
//! bridges     makes the bridges of VLANs
//! notes       the stored configuration ("note") of each running domain, and its local lock ("guard")
//! identity    tells domains apart, whatever xl calls them
//! xl          runs xl; `row` reads its table, and `monitor` finds its process for a domain
//! stream      the records in the stream of `xl migrate`
//! pause       keeps the pause at the end of that stream short
//! transport   gets hold of that stream; `handshake` has the messages before and after it
//! blkfront    checks that a suspended Linux guest can safely resume
//! standby     how other programs deal with the hot standby of a guest
//! hotplug     attaches volumes and bridges without Xen's slow scripts
//! xenstore    reads and writes Xen's tree of keys
//! program     runs a program with a time limit
//! scope       keeps a domain's processes out of the login session
//! vnc         keeps a console without a password from other users
//! pygrub      has pygrub run without root
//! disk_limit  limits what a guest reads and writes
//! load        counts what a guest reads, writes and sends
//! memory      how much memory is free
//! arrivals    reserves memory for the domains that migrate to this host
//! processor   the CPU's features
//! presence    whether the daemons run, for `xend`
//! ```
#![forbid(unsafe_code)]

pub mod arrivals;
pub mod blkfront;
pub mod boot_files;
pub mod bridges;
pub mod disk;
pub mod disk_limit;
pub mod domain;
pub mod file;
pub mod handshake;
pub mod hotplug;
pub mod identity;
pub mod load;
pub mod memory;
pub mod monitor;
pub mod needs;
pub mod notes;
pub mod pause;
pub mod presence;
pub mod processor;
pub mod program;
pub mod pygrub;
pub mod row;
pub mod scope;
pub mod standby;
pub mod stream;
pub mod transport;
pub mod vnc;
pub mod xenstore;
pub mod xl;

/// Exit status of `xen-domctl create --kept` when xl could not build the domain.
pub const NOT_BUILT: u8 = 3;
