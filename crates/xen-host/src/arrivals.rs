//! Reserves memory for the domains that are migrating to this host. Xen gives such a domain each page only when it
//! arrives. Until then the memory looks free, and another domain could take it.
//!
//! A reservation is a small file ([`Mark::Arriving`]) with a number of MiB. The receiving process keeps the file locked. If
//! that process is killed, the lock goes, and the file no longer counts.

use std::fs::{self, File};
use std::io;
use std::path::PathBuf;

use anyhow::Context as _;
use nines_cli::No;
use nix::fcntl::{Flock, FlockArg};

use crate::memory::Memory;
use crate::notes::{Mark, RunDir};
use crate::row::incoming;
use crate::xl::Xl;

/// What is wrong with a host whose xl shrinks domain 0, and what helps.
pub const ONE_AT_A_TIME: &str = "xl starts and reboots no other domain meanwhile, because each start takes memory \
    from domain 0: boot Xen with dom0_mem, see node-setup(8)";

/// A domain that is migrating to this host. Sizes are in MiB.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Arrival {
    pub domain: String,
    pub reserved: u64,
    /// How much of that Xen has given to the domain so far.
    pub taken: u64,
}

/// The arrivals that are under way. Runs xl only if there are any.
pub fn under_way(run: &RunDir) -> anyhow::Result<Vec<Arrival>> {
    let marked = run.with_mark(Mark::Arriving).unwrap_or_default();
    let mut arrivals: Vec<_> = marked.into_iter().filter_map(|domain| read_reservation(run, domain)).collect();
    let rows = if arrivals.is_empty() { Vec::new() } else { Xl::from_env().list_with_twins()? };
    for arrival in &mut arrivals {
        let row = rows.iter().find(|row| row.name == incoming(&arrival.domain));
        arrival.taken = row.map_or(0, |row| row.memory.min(arrival.reserved));
    }
    Ok(arrivals)
}

/// `None`: the process that has made the reservation has ended.
fn read_reservation(run: &RunDir, domain: String) -> Option<Arrival> {
    let file = File::open(run.path_of(&domain, Mark::Arriving)).ok()?;
    // The reservation counts only if its process still has the lock, so that ours fails.
    let Err((file, _)) = Flock::lock(file, FlockArg::LockSharedNonblock) else { return None };
    let reserved = io::read_to_string(file).ok()?.parse().ok()?;
    Some(Arrival { domain, reserved, taken: 0 })
}

/// The least that a guest of `memory` MiB takes of its host: Xen needs a page for each MiB.
fn with_overhead(memory: u64) -> u64 {
    memory.saturating_add(memory / 256)
}

/// Refuses to give a guest `memory` more MiB if that would hinder an arrival, or would have to wait for one.
pub fn check_room(run: &RunDir, memory: u64) -> anyhow::Result<()> {
    let arrivals = under_way(run)?;
    if arrivals.is_empty() {
        return Ok(());
    }
    let host = Memory::of_host()?;
    Ok(check(&arrivals, host, memory)?)
}

fn check(arrivals: &[Arrival], host: Memory, memory: u64) -> Result<(), No> {
    let names = arrivals.iter().map(|arrival| arrival.domain.as_str()).collect::<Vec<_>>().join(", ");
    if host.balloons && !arrivals.is_empty() {
        return Err(No(format!("try again when {names} has arrived; {ONE_AT_A_TIME}")));
    }
    let free = arrivals.iter().fold(host.free, |free, arrival| free.saturating_sub(arrival.reserved - arrival.taken));
    let needed = with_overhead(memory);
    if needed <= free {
        return Ok(());
    }
    let beside = if names.is_empty() { names } else { format!(" beside what is reserved for the arrival of {names}") };
    Err(No(format!("needs {needed} MiB, and the host has {free} MiB free{beside}")))
}

/// Dropping this value ends the reservation.
#[derive(Debug)]
pub struct Reservation {
    path: PathBuf,
    _lock: Flock<File>,
}

impl Reservation {
    /// Reserves room for a guest of `memory` MiB. The caller holds the domain's guard.
    pub fn make(run: &RunDir, domain: &str, memory: u64) -> anyhow::Result<Self> {
        let _one_at_a_time = run.lock_hidden("arrivals.lock")?;
        // In this order, a page that arrives in between counts twice rather than not at all.
        let arrivals = under_way(run)?;
        let host = Memory::of_host()?;
        check(&arrivals, host, memory)?;
        if host.balloons {
            nines_cli::log(format_args!("{domain}: {ONE_AT_A_TIME}"));
        }
        run.mark(domain, Mark::Arriving, &with_overhead(memory).to_string())?;
        let path = run.path_of(domain, Mark::Arriving);
        let lock = |file| Flock::lock(file, FlockArg::LockExclusive).map_err(|(_, errno)| errno.into());
        let lock = File::open(&path).and_then(lock).with_context(|| path.display().to_string())?;
        Ok(Self { path, _lock: lock })
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}
