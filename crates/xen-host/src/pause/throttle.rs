//! Slows a migrating guest that writes to its memory faster than xl can copy it, with the CPU cap of Xen's scheduler.
//!
//! The copy on the destination has the guest's original cap, because xl has sent its configuration before. On the source,
//! the file [`Mark::Slowed`] stores the original cap, in case this process is killed.

use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow};
use nines_cli::log;
use serde::{Deserialize, Serialize};

use crate::notes::{Mark, RunDir};
use crate::row::Row;
use crate::xl::Xl;

const XL_TIMEOUT: Duration = Duration::from_secs(60);
/// Time between two samples of the guest's CPU time, until it is slowed.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);

/// How much CPU time a domain may have, in percent of one CPU. 0: any.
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
            let table = xl.program.ask(&[verb, "-d", &id.to_string()], XL_TIMEOUT).ok()?;
            let percent = table.split_whitespace().last()?.parse().ok()?;
            Some(Self { id, verb: verb.into(), percent })
        };
        let cap = ["sched-credit2", "sched-credit"].into_iter().find_map(read);
        cap.ok_or_else(|| anyhow!("its scheduler is neither credit2 nor credit"))
    }

    fn set(&self, xl: &Xl, percent: u32) -> anyhow::Result<()> {
        xl.program.ask(&[&self.verb, "-d", &self.id.to_string(), "-c", &percent.to_string()], XL_TIMEOUT).map(drop)
    }
}

/// Runs xl in a thread, so that the stream does not wait. Dropping this value gives the guest its own cap back.
#[derive(Debug)]
pub struct Throttle {
    /// `None` only during the drop.
    worker: Option<Worker>,
}

#[derive(Debug)]
struct Worker {
    /// Takes the divisors to the thread.
    orders: Sender<u32>,
    thread: JoinHandle<()>,
}

impl Throttle {
    /// `row` is the domain in a fresh listing.
    pub fn new(xl: Xl, run: RunDir, name: String, row: &Row) -> std::io::Result<Self> {
        let (orders, ordered) = mpsc::channel();
        let first = Sample { at: Instant::now(), row: row.clone() };
        let thread = thread::Builder::new().name("throttle".into()).spawn(move || {
            if let Err(error) = slow(&xl, &run, &name, first, &ordered) {
                log(format_args!("{name}: cannot be slowed: {error:#}"));
            }
            if let Err(error) = lift(&xl, &run, &name) {
                log(format_args!("{error:#}"));
            }
        })?;
        Ok(Self { worker: Some(Worker { orders, thread }) })
    }

    /// Divides the guest's CPU time by `divisor`. 1 ends the slowing for good.
    pub fn set(&self, divisor: u32) {
        if let Some(worker) = &self.worker {
            let _ = worker.orders.send(divisor);
        }
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        self.set(1);
        if let Some(Worker { orders, thread }) = self.worker.take() {
            drop(orders);
            let _ = thread.join();
        }
    }
}

/// The guest's row of `xl list`, which has its CPU time, and when it was read.
#[derive(Clone)]
struct Sample {
    at: Instant,
    row: Row,
}

/// Samples the guest's CPU time until the first order to slow it, and then carries out the orders.
fn slow(xl: &Xl, run: &RunDir, name: &str, first: Sample, ordered: &Receiver<u32>) -> anyhow::Result<()> {
    let id = first.row.id;
    let sample = || {
        let rows = xl.list().ok()?;
        let row = rows.into_iter().find(|row| row.id == id)?;
        Some(Sample { at: Instant::now(), row })
    };
    let mut older = first.clone();
    let mut newer = first;
    let divisor = loop {
        match ordered.recv_timeout(SAMPLE_INTERVAL) {
            Ok(divisor @ 2..) => break divisor,
            Err(RecvTimeoutError::Timeout) => {
                if let Some(newest) = sample() {
                    older = newer;
                    newer = newest;
                }
            }
            _ => return Ok(()),
        }
    };

    let latest = sample().unwrap_or(newer);
    let used = used(&older, &latest);
    let own = Cap::of(xl, id)?;
    run.mark(name, Mark::Slowed, &serde_json::to_string(&own)?)?;
    let whole = if own.percent == 0 { used } else { used.min(own.percent) };

    for order in std::iter::once(divisor).chain(ordered) {
        // Only the newest order counts.
        let divisor = ordered.try_iter().last().unwrap_or(order);
        if divisor <= 1 {
            break;
        }
        own.set(xl, (whole / divisor).max(1))?;
        log(format_args!("{name}: changes its memory too fast: slowed to 1/{divisor} of its CPU time"));
    }
    Ok(())
}

/// The percentage of a CPU that the guest has used, and at least 100. Xen's cap is one budget for all CPUs of
/// a guest, so a share of their number would not touch a guest that leaves most of them idle.
fn used(before: &Sample, after: &Sample) -> u32 {
    // xl rounds to tenths of a second.
    let time = Duration::try_from_secs_f64(after.row.time - before.row.time - 0.1).unwrap_or_default();
    let percent = time.as_millis() * 100 / (after.at - before.at).as_millis().max(1);
    u32::try_from(percent).unwrap_or(u32::MAX).min(100 * after.row.vcpus).max(100)
}

/// Gives a slowed guest its own cap back. The caller holds the domain's guard, or feeds its twin.
pub fn lift(xl: &Xl, run: &RunDir, name: &str) -> anyhow::Result<()> {
    let Some(mark) = run.marked(name, Mark::Slowed) else { return Ok(()) };
    if let Ok(own) = serde_json::from_str::<Cap>(&mark)
        && let Err(error) = own.set(xl, own.percent)
        && xl.list()?.iter().any(|row| row.id == own.id)
    {
        let Cap { id, verb, percent } = own;
        return Err(error).context(format!(
            "{name}: is still slowed, because its CPU cap cannot be lifted; try xl {verb} -d {id} -c {percent}"
        ));
    }
    run.unmark(name, Mark::Slowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_busy_processors_count() {
        let then = Instant::now();
        let text = String::new;
        let row = |time| Row { name: text(), id: 1, memory: 0, vcpus: 16, state: text(), time, uuid: text() };
        let before = Sample { at: then, row: row(50.0) };
        let after = |time| used(&before, &Sample { at: then + SAMPLE_INTERVAL, row: row(time) });
        assert_eq!([0.0, 50.0, 60.0, 90.15, 999.0].map(after), [100, 100, 100, 400, 1600]);
    }
}
