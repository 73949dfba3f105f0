//! Measures an AoE target under load: `aoe-load [OPTIONS] INTERFACE SHELF SLOT` prints one JSON object. The exit
//! status is 1 if a request failed or returned wrong data. Defaults are in parentheses.
//!
//!   --depth N         number of requests at the same time (1)
//!   --size BYTES      size of a request (4096); it is divided into as many frames as necessary
//!   --writes N        percentage of writes (0)
//!   --sequential      access the disk in order (at random places)
//!   --unaligned       start requests at any sector (at multiples of the size)
//!   --seconds S       duration of the measurement (2); a tenth of that is added before it to warm up
//!   --span N          number of sectors to use (the whole disk)
//!   --seed N          seed of the random numbers (1)
//!   --verify          write numbered sectors, check every read, and read everything again at the end
//!   --duplicates N    percentage of writes that are sent twice (0)
//!   --window N        number of frames at the same time (as many as the target can queue)
//!   --timeout MS      time until a frame is sent again, doubled each time (100)
//!   --pid PID         the target's process, to measure its processor time
#![forbid(unsafe_code)]

use std::io::{self, Write};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use nines_cli::Exit;
use nines_proto::aoe::{Address, Shelf, Slot};
use nines_testkit::load::{Load, Plan};

fn main() -> ExitCode {
    nines_cli::run("aoe-load", run)
}

fn run() -> anyhow::Result<Exit> {
    let mut plan = Plan {
        address: Address { shelf: Shelf(0), slot: Slot(0) },
        depth: 1,
        sectors: 8,
        writes: 0,
        sequential: false,
        unaligned: false,
        time: Duration::from_secs(2),
        span: None,
        seed: 1,
        verify: false,
        duplicates: 0,
        window: None,
        timeout: Duration::from_millis(100),
        process: None,
    };
    let mut operands = Vec::new();
    let mut arguments = std::env::args().skip(1);
    while let Some(argument) = arguments.next() {
        let mut value = || arguments.next().with_context(|| format!("{argument} needs a value"));
        match argument.as_str() {
            "--depth" => plan.depth = number(&argument, &value()?, 65536)?,
            "--size" => {
                let bytes: u32 = number(&argument, &value()?, 1 << 24)?;
                ensure!(bytes.is_multiple_of(512) && bytes > 0, "--size `{bytes}': not whole sectors");
                plan.sectors = bytes / 512;
            }
            "--writes" => plan.writes = number(&argument, &value()?, 100)?,
            "--sequential" => plan.sequential = true,
            "--unaligned" => plan.unaligned = true,
            "--seconds" => {
                plan.time = Duration::try_from_secs_f64(value()?.parse().context("--seconds")?).context("--seconds")?;
            }
            "--span" => plan.span = Some(number(&argument, &value()?, u64::MAX)?),
            "--seed" => plan.seed = number(&argument, &value()?, u64::MAX)?,
            "--verify" => plan.verify = true,
            "--duplicates" => plan.duplicates = number(&argument, &value()?, 100)?,
            "--window" => plan.window = Some(number(&argument, &value()?, 4096)?),
            "--timeout" => plan.timeout = Duration::from_millis(number(&argument, &value()?, 60_000)?),
            "--pid" => plan.process = Some(number::<u32>(&argument, &value()?, u32::MAX)?.to_string()),
            _ => operands.push(argument),
        }
    }
    let [interface, shelf, slot] = operands.as_slice() else {
        bail!("usage: aoe-load [OPTIONS] INTERFACE SHELF SLOT");
    };
    plan.address = Address { shelf: Shelf(shelf.parse().context("SHELF")?), slot: Slot(slot.parse().context("SLOT")?) };
    let outcome = Load::find(interface, plan.clone())?.run()?;
    writeln!(io::stdout(), "{}", outcome.json(&plan))?;
    Ok(if outcome.errors + outcome.mismatches == 0 { Exit::Ok } else { Exit::No })
}

fn number<N: std::str::FromStr + PartialOrd + Copy>(option: &str, text: &str, most: N) -> anyhow::Result<N> {
    text.parse().ok().filter(|number| *number <= most).with_context(|| format!("{option} `{text}': not such a number"))
}
