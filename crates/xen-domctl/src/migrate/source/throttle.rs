//! Slows a migrating guest with the cap of Xen's scheduler. The copy on the destination has the guest's own cap,
//! because xl has sent its configuration before. A mark keeps that cap, in case this process is killed.

use std::sync::Arc;
use std::sync::mpsc::{self, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use nines_cli::log;
use serde::{Deserialize, Serialize};
use xen_host::notes::{Mark, RunDir};
use xen_host::row::Row;
use xen_host::xl::Xl;

use crate::migrate::driver::Moving;

const LIMIT: Duration = Duration::from_secs(60);

/// How much processor time a domain may have, in percent of one processor. 0: any.
#[derive(Debug, Serialize, Deserialize)]
struct Cap {
    id: u32,
    /// xl's command for the domain's scheduler.
    verb: String,
    percent: u32,
}

impl Cap {
    fn of(xl: &Xl, id: u32) -> anyhow::Result<Self> {
        let read = |verb: &str| {
            let table = xl.program.ask(&[verb, "-d", &id.to_string()], LIMIT).ok()?;
            Some(Self { id, verb: verb.into(), percent: table.split_whitespace().last()?.parse().ok()? })
        };
        let cap = ["sched-credit2", "sched-credit"].into_iter().find_map(read);
        cap.ok_or_else(|| anyhow!("its scheduler is neither credit2 nor credit"))
    }

    fn set(&self, xl: &Xl, percent: u32) -> anyhow::Result<()> {
        xl.program.ask(&[&self.verb, "-d", &self.id.to_string(), "-c", &percent.to_string()], LIMIT).map(drop)
    }
}

/// Runs xl in a thread, so that the stream does not wait. Dropping this value gives the guest its own cap back.
pub struct Throttle(Option<(Sender<u32>, JoinHandle<()>)>);

impl Throttle {
    pub fn new(domain: Arc<Moving>, row: &Row) -> std::io::Result<Self> {
        let ((orders, ordered), id, vcpus) = (mpsc::channel(), row.id, row.vcpus);
        let thread = thread::Builder::new().name("throttle".into()).spawn(move || {
            let newest = ordered.iter().map(|divisor| ordered.try_iter().last().unwrap_or(divisor));
            if let Err(error) = slow(&domain, (id, vcpus), newest.take_while(|divisor| *divisor > 1)) {
                log(format_args!("{}: cannot be slowed: {error:#}", domain.name));
            }
            if let Err(error) = lift(&domain.xl, &domain.run, &domain.name) {
                log(format_args!("{error:#}"));
            }
        })?;
        Ok(Self(Some((orders, thread))))
    }

    /// Divides the guest's processor time by `divisor`. 1 ends the slowing for good.
    pub fn set(&self, divisor: u32) {
        if let Some((orders, _)) = &self.0 {
            let _ = orders.send(divisor);
        }
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        self.set(1);
        let _ = self.0.take().map(|(_, thread)| thread.join());
    }
}

fn slow(domain: &Moving, (id, vcpus): (u32, u32), divisors: impl Iterator<Item = u32>) -> anyhow::Result<()> {
    let mut divisors = divisors.peekable();
    if divisors.peek().is_none() {
        return Ok(());
    }
    let own = Cap::of(&domain.xl, id)?;
    domain.run.mark(&domain.name, Mark::Slowed, &serde_json::to_string(&own)?)?;
    let whole = if own.percent == 0 { 100 * vcpus } else { own.percent };
    for divisor in divisors {
        own.set(&domain.xl, (whole / divisor).max(1))?;
        let name = &domain.name;
        log(format_args!("{name}: changes its memory too fast: slowed to 1/{divisor} of its processor time"));
    }
    Ok(())
}

/// Gives a slowed guest its own cap back. The caller holds the domain's guard.
pub fn lift(xl: &Xl, run: &RunDir, name: &str) -> anyhow::Result<()> {
    let Some(mark) = run.marked(name, Mark::Slowed) else { return Ok(()) };
    if let Ok(own) = serde_json::from_str::<Cap>(&mark)
        && let Err(error) = own.set(xl, own.percent)
        && xl.list()?.iter().any(|row| row.id == own.id)
    {
        let Cap { id, verb, percent } = own;
        return Err(error).context(format!("{name}: is still slowed; try xl {verb} -d {id} -c {percent}"));
    }
    run.unmark(name, Mark::Slowed)
}
