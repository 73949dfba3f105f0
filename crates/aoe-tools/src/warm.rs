//! aoe-warm: keeps devices open, so that the driver knows their round trip time and sends a lost frame again within
//! milliseconds.
//!
//! The driver forgets its estimate when the last user closes a device, and starts again with 15 seconds. Each answered
//! frame corrects the estimate by only 1/256. So this program keeps the device open. It reads the device many times
//! until the estimate is small, and then at intervals, to check that the estimate is still small.
//!
//! When the driver fails a device on a busy host, it can stop the device's retransmit timer for good. The device comes
//! back and seems to work, but after the next lost frame its requests never end. So this program has each failed device
//! removed. The driver makes a new device, with a new timer, when the target answers again.

use std::ffi::OsString;
use std::fs::{File, OpenOptions};
use std::io::{self, PipeWriter, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Context;
use aoe_driver::{control, paths, sysfs};
use nines_cli::getopt::{self, Grammar};
use nines_cli::{Exit, Ready, log};
use nines_sys::blk::{Aligned, PAGE};
use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use crate::roundtrip::RoundTrip;
use crate::signals::Signals;

pub const HELP: &str = "usage: aoe-warm [--interval SECS] [--ready-fd N] eX.Y ...
       aoe-warm --once eX.Y ...

Keep these AoE devices open and read a sector now and then, so that the aoe
driver knows how long answers take, and sends a lost frame again within
milliseconds.

  --interval SECS  time between two reads [default: 1]
  --once           end when the estimates are small; for devices that other
                   programs keep open
  --ready-fd N     write a newline to this descriptor when they are small
  --help           print this
  --version        print the version
";

/// The driver's estimate counts as small if the retransmit timeout that results from it is below this.
const SMALL_TIMEOUT: Duration = Duration::from_millis(50);
/// On a slow network, the retransmit timeout also counts as small if it is below this many times the duration of a
/// read.
const READ_TIME_FACTOR: u32 = 10;
/// A retransmit timeout above this means that the driver has reset its estimate of the round trip time.
const RESET_TIMEOUT: Duration = Duration::from_secs(1);
/// The limit on reads in one burst. The estimate needs about 1,500 reads to fall from 15 seconds to 50 milliseconds.
const MAX_BURST_READS: usize = 3000;
/// The smallest possible read: one sector.
const READ_BYTES: usize = 512;
/// The shortest time between two error messages about one device.
const ERROR_LOG_INTERVAL: Duration = Duration::from_secs(600);
/// The most devices that one process keeps open.
const MAX_DEVICES: usize = 256;

/// Each thread reports once whether the driver's estimate of the round trip time is small (`WARM`) or not.
const WARM: u8 = 1;
const COLD: u8 = 0;

/// Runs the program.
///
/// # Errors
/// The command line is wrong, or a thread cannot be started.
pub fn run(arguments: &[OsString]) -> anyhow::Result<Exit> {
    let grammar = Grammar { letters: "", names: &["interval:", "once", "ready-fd:"] };
    let line = grammar.parse(arguments)?;
    let mut interval = Duration::from_secs(1);
    let mut once = false;
    let mut ready = None;
    for option in &line.options {
        match option.name.as_str() {
            "interval" => interval = getopt::seconds(&option.value).context("--interval")?,
            "once" => once = true,
            _ => ready = Some(getopt::number(&option.value, 0, 1 << 20).context("--ready-fd")?),
        }
    }
    let mut names: Vec<String> = line.operands.iter().map(|name| name.to_string_lossy().into_owned()).collect();
    names.sort_unstable();
    names.dedup();
    anyhow::ensure!(
        (1..=MAX_DEVICES).contains(&names.len()),
        "which devices? Name 1 to {MAX_DEVICES}, as in aoe-warm e0.1"
    );
    for name in &names {
        anyhow::ensure!(sysfs::address(name).is_some(), "`{name}': not a device such as e0.1");
    }

    let signals = Signals::hold()?;
    let (mut results, writer) = io::pipe().map_err(|error| anyhow::anyhow!("pipe: {error}"))?;
    for name in &names {
        let writer = writer.try_clone().map_err(|error| anyhow::anyhow!("pipe: {error}"))?;
        let warmer = Warmer { name: name.clone(), interval, once, result: Some(writer), logged: None };
        // The thread is never joined, because it may hang in a read of a dead target. It ends with the process.
        let thread = thread::Builder::new().name(name.clone()).spawn(move || warmer.run());
        thread.map_err(|error| anyhow::anyhow!("{name}: thread: {error}"))?;
    }
    drop(writer);

    let mut ready = Some(Ready::new(ready));
    let mut left = names.len();
    let mut warm = 0;
    loop {
        let mut polled =
            [PollFd::new(signals.as_fd(), PollFlags::POLLIN), PollFd::new(results.as_fd(), PollFlags::POLLIN)];
        // Stop polling the pipe after all threads have reported: it is closed then, and so always readable.
        let polled = if left == 0 { &mut polled[..1] } else { &mut polled[..] };
        match poll(polled, PollTimeout::NONE) {
            Ok(_) | Err(Errno::EINTR) => {}
            Err(error) => anyhow::bail!("poll: {}", error.desc()),
        }
        let readable = polled.get(1).is_some_and(|fd| fd.any().unwrap_or(false));
        if signals.take().is_some() {
            return Ok(if once { Exit::No } else { Exit::Ok });
        }
        if !readable {
            continue;
        }

        let mut states = [0; MAX_DEVICES];
        let count = results.read(&mut states).map_err(|error| anyhow::anyhow!("pipe: {error}"))?;
        // A count of 0 is end of file: no thread is left that could report.
        left = if count == 0 { 0 } else { left.saturating_sub(count) };
        warm += states[..count].iter().filter(|state| **state == WARM).count();
        if left == 0 {
            if let Some(ready) = ready.take() {
                ready.announce().map_err(|error| anyhow::anyhow!("ready: {error}"))?;
            }
            if once {
                return Ok(if warm == names.len() { Exit::Ok } else { Exit::No });
            }
        }
    }
}

/// Keeps one device open.
struct Warmer {
    name: String,
    interval: Duration,
    once: bool,
    /// The pipe for the first result of this device, `WARM` or `COLD`. `None` once that has been reported.
    result: Option<PipeWriter>,
    /// When the last error was logged. Logging is limited, because a broken disk fails every read.
    logged: Option<Instant>,
}

impl Warmer {
    fn run(mut self) {
        let mut waiting = false;
        let mut held = None;
        loop {
            if sysfs::is_up(&self.name) {
                waiting = false;
                if let Err(error) = self.keep_open(&mut held) {
                    self.log_error(&error);
                }
            } else if !waiting {
                waiting = true;
                self.logged = None;
                let state = sysfs::state(&self.name);
                let state = if state.is_empty() { "no such device" } else { &state };
                log(format_args!("{}: {state}: waiting until it is up", self.name));
            }
            // Close a device that is down: the driver revives it only after its last user has closed it. A device that
            // is up stays open even if its disk is broken, because the target's host may still die.
            if !sysfs::is_up(&self.name) {
                held = None;
            }
            self.report(COLD);
            let was_closed = self.is_down_and_closed();
            thread::sleep(self.interval);
            // At the last close the driver asks the target. Remove the device only if no answer has come, because the
            // driver would free a device that comes up during the removal, even if somebody has opened it by then.
            if was_closed
                && self.is_down_and_closed()
                && let Err(error) = control::flush(control::DOWN)
            {
                self.log_error(&error);
            }
        }
    }

    fn is_down_and_closed(&self) -> bool {
        let state = sysfs::state(&self.name);
        state.starts_with("down") && !state.ends_with("closewait")
    }

    fn log_error(&mut self, error: &anyhow::Error) {
        if self.logged.is_none_or(|logged| logged.elapsed() >= ERROR_LOG_INTERVAL) {
            self.logged = Some(Instant::now());
            log(format_args!("{}: {error:#}", self.name));
        }
    }

    fn report(&mut self, state: u8) {
        if let Some(mut result) = self.result.take() {
            // The write fails only if the main thread has closed the pipe, and then the process is ending anyway.
            let _ = result.write_all(&[state]);
        }
    }

    /// Opens the device, and reads it until a read fails. The old file in `held` stays open until the new one is open.
    fn keep_open(&mut self, held: &mut Option<File>) -> anyhow::Result<()> {
        let path = paths::etherd().join(&self.name);
        let mut options = OpenOptions::new();
        options.read(true).custom_flags(OFlag::O_DIRECT.bits());
        let device = options.open(&path).map_err(|error| anyhow::anyhow!("{}: {error}", path.display()))?;
        let device = &*held.insert(device);
        let mut buffer = Aligned::new(0, PAGE);
        if RoundTrip::of(&self.name).is_none() {
            let file = paths::debug(&self.name);
            log(format_args!(
                "{}: cannot be read, so the round trip of {} is unknown: reading the device {MAX_BURST_READS} times; is debugfs \
                 mounted?",
                file.display(),
                self.name
            ));
        }
        self.burst(device, &mut buffer)?;
        loop {
            if self.once {
                return Ok(());
            }
            thread::sleep(self.interval);
            read(device, &mut buffer)?;
            if RoundTrip::of(&self.name).is_some_and(|estimate| estimate.retransmit_timeout() >= RESET_TIMEOUT) {
                self.burst(device, &mut buffer)?;
            }
        }
    }

    /// Reads the device again and again, until the driver's estimate of the round trip time is small.
    fn burst(&mut self, device: &File, buffer: &mut Aligned) -> anyhow::Result<()> {
        let mut usual = Duration::ZERO;
        for _ in 0..MAX_BURST_READS {
            let small = SMALL_TIMEOUT.max(usual * READ_TIME_FACTOR).min(RESET_TIMEOUT / 2);
            if RoundTrip::of(&self.name).is_some_and(|estimate| estimate.retransmit_timeout() < small) {
                break;
            }
            let begun = Instant::now();
            read(device, buffer)?;
            usual = (usual * 15 + begun.elapsed()) / 16;
        }
        let estimate = RoundTrip::of(&self.name);
        if let Some(estimate) = &estimate {
            let mean = estimate.mean.as_micros();
            let timeout = estimate.retransmit_timeout().as_micros().div_ceil(1000);
            log(format_args!("{}: round trip {mean} us, a lost frame is sent again after {timeout} ms", self.name));
        }
        // Without debugfs the estimate cannot be read. Assume that it is small after `MAX_BURST_READS` reads.
        let is_warm = estimate.is_none_or(|estimate| estimate.retransmit_timeout() < RESET_TIMEOUT);
        self.report(if is_warm { WARM } else { COLD });
        Ok(())
    }
}

fn read(device: &File, buffer: &mut Aligned) -> anyhow::Result<()> {
    match device.read_at(&mut buffer[..READ_BYTES], 0) {
        Ok(0) => anyhow::bail!("cannot read the device: its size is 0"),
        Ok(_) => Ok(()),
        Err(error) => anyhow::bail!("read: {}", nines_cli::cause(&error)),
    }
}
