//! A slow disk: `slow-file FILE MIB MICROSECONDS` mounts a file over FILE, which must exist. Every read and write of
//! it takes this many microseconds. Prints its process id when it is ready, and ends when FILE is unmounted.
#![forbid(unsafe_code)]

use std::io::{self, Write};
use std::path::Path;
use std::process::{self, ExitCode};
use std::time::Duration;

use anyhow::{Context, bail};
use nines_cli::Exit;
use nines_testkit::slow::Slow;

fn main() -> ExitCode {
    nines_cli::run("slow-file", run)
}

fn run() -> anyhow::Result<Exit> {
    let operands: Vec<String> = std::env::args().skip(1).collect();
    let [file, mib, microseconds] = operands.as_slice() else {
        bail!("usage: slow-file FILE MIB MICROSECONDS");
    };
    let bytes = mib.parse::<usize>().ok().and_then(|mib| mib.checked_mul(1 << 20)).context("MIB")?;
    let delay = Duration::from_micros(microseconds.parse().context("MICROSECONDS")?);
    let mut slow = Slow::mount(Path::new(file), bytes, delay)?;
    writeln!(io::stdout(), "pid {}: {file}", process::id())?;
    slow.serve()?;
    Ok(Exit::Ok)
}
