//! Sends all memory of a guest to its new twin. xl does that as for a migration, so the guest is slowed and its pause is
//! limited in the same way.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use nines_cli::log;
use xen_host::pause::Pacer;
use xen_host::pause::throttle::Throttle;

use super::link::Link;
use super::record::quorate_client;
use super::remus::{Part, Remus};

/// A shorter pause of the guest is like that of any checkpoint, and is not recorded as downtime.
const MIN_BOOKED_PAUSE: Duration = Duration::from_secs(1);

/// Sends the first checkpoint, which has all memory, and waits until the twin has it. `limit` is the longest pause
/// that the guest may have.
pub fn send(
    name: &str,
    mut remus: Remus,
    link: &mut Link,
    throttle: Throttle,
    limit: Duration,
) -> anyhow::Result<Remus> {
    let mut pacer = Pacer::new(Some(limit), throttle);
    let mut copied = remus.checkpoint(|part| {
        let (Part::Memory(bytes) | Part::State(bytes)) = part;
        pacer.follow(bytes).map_err(anyhow::Error::msg)?;
        match part {
            Part::Memory(_) => link.send_first(bytes, pacer.deadline()),
            // The twin never runs from the first copy, so it needs no state of the CPUs yet.
            Part::State(_) => Ok(()),
        }
    });
    if copied.is_err() && pacer.deadline().is_some_and(|deadline| deadline <= Instant::now()) {
        copied = Err(anyhow::Error::msg(pacer.overdue()));
    }

    pacer.end_pause();
    if let Some(pause) = pacer.pause().filter(|pause| pause.length >= MIN_BOOKED_PAUSE) {
        log(format_args!("{name}: stood still for {:.2} s for a new twin", pause.length.as_secs_f64()));
        let name = name.to_owned();
        // A thread records the pause in the cluster. Otherwise the suspended guest would wait for the cluster's answer.
        thread::Builder::new().name("pause".into()).spawn(move || {
            let client = quorate_client().context("the cluster has no majority");
            let booked = client.and_then(|mut client| pause.book(&mut client, &name));
            if let Err(error) = booked {
                log(format_args!("{name}: this pause is not counted in its availability: {error:#}"));
            }
        })?;
    }

    copied?;
    confirm(link, limit)?;
    Ok(remus)
}

/// Waits at most `limit` until the twin has received the whole copy.
fn confirm(link: &mut Link, limit: Duration) -> anyhow::Result<()> {
    let deadline = Instant::now() + limit;
    match link.end_first(deadline) {
        Err(_) if deadline <= Instant::now() => bail!("its twin lags by more than --max-pause"),
        result => result,
    }
}
