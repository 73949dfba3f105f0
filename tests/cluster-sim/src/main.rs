//! cluster-sim: runs simulated histories, and prints what happened in them.
#![forbid(unsafe_code)]

use std::cell::Cell;
use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Instant;

use clap::Parser;
use cluster_sim::{Counts, Plan, Violation, World, Years};
use nines_cli::{Exit, log};

/// Simulate a cluster under faults, and check that it keeps its promises.
#[derive(Debug, Parser)]
struct Args {
    /// Number of histories to run
    #[arg(long, value_name = "N", default_value_t = 1000)]
    histories: u64,
    /// Seed of the first history; each further one has the next number
    #[arg(long, value_name = "N", default_value_t = 1)]
    first: u64,
    /// Run only the history with this seed
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Never change a cluster's configuration. Without this option, administrators add and remove nodes, change votes
    /// and make nodes leave in many of the histories
    #[arg(long, alias = "still")]
    fixed_configuration: bool,
    /// Run histories of enrolled domains and their keepers instead
    #[arg(long)]
    domains: bool,
    /// Run histories of years instead, in which hosts and disks die for good and copies are rebuilt
    #[arg(long, conflicts_with = "domains")]
    years: bool,
    /// Let the hosts of all histories seal themselves, and not only those of a quarter
    #[arg(long, conflicts_with_all = ["domains", "years"])]
    sealing: bool,
    /// Print everything that happens in the history of --seed
    #[arg(long, requires = "seed")]
    trace: bool,
    /// Number of threads [default: the number of processors]
    #[arg(long, value_name = "N")]
    threads: Option<usize>,
}

/// Events that must happen at least once in a thousand histories. If one does not, the histories test too little.
const EXPECTED: &[&str] = &[
    "grants",
    "conversions",
    "migrations",
    "elections",
    "daemon crashes",
    "power cuts",
    "old directories restored",
    "partitions",
    "daemon pauses",
    "long stalls",
    "silent nodes whose disk returned",
    "logs refused",
    "identities refused",
    "session grants",
    "ports opened",
    "ports closed",
    "false successes believed",
    "forced recoveries",
    "calls about keys",
    "changes watched",
    "cancelled requests",
    "links cut",
    "paths cut",
    "boots with leftovers",
    "watchdogs closed",
    "seals",
    "seals removed",
    "starts beside old clients",
    "fencings by the last two voters",
    "lost majorities given up",
];
/// Events that must also happen if the configuration may change.
const EXPECTED_CHANGES: &[&str] =
    &["configurations changed", "leaves", "nodes added", "new voters", "removed logs that came back"];

/// Events that must happen if all hosts seal themselves.
const EXPECTED_SEALING: &[&str] = &[
    "seals",
    "seals removed",
    "sealed hosts fenced",
    "watchdog resets",
    "forced recoveries",
    "held leaders split off",
    "hosts fenced behind filters alone",
    "leaders that count from reports",
];

/// Events that must happen in histories of enrolled domains.
const EXPECTED_DOMAINS: &[&str] = &[
    "domains started",
    "domains moved",
    "moves from a cable that is out",
    "moves from an odd host",
    "hosts outvoted",
    "guests ended",
    "copies let go",
    "copies dropped",
    "copies filled",
    "legs let go",
    "legs filled",
    "legs dropped without a majority",
    "bad sectors mended",
    "resyncs stopped by a bad sector",
    "slow legs dropped",
    "legs rebuilt",
    "crashes between the writes to two legs",
    "tables dropped that never ran",
    "guests paused",
    "guests resumed",
    "hosts emptied",
    "forced leaves",
    "power cuts",
    "partitions",
];

/// Events that must happen in histories of years.
const EXPECTED_YEARS: &[&str] = &[
    "hosts dead for good",
    "disks dead for good",
    "disks replaced",
    "hosts evacuated",
    "copies balanced",
    "copies resynced",
    "rebuilds",
    "rebuilds queued",
    "rebuilds without room",
];

/// How many lines of a failed history's trace are shown: the last ones.
const SHOWN: usize = 60;

thread_local! {
    /// The seed of the history that this thread runs.
    static SEED: Cell<u64> = const { Cell::new(0) };
}

fn main() -> ExitCode {
    nines_cli::set_program("cluster-sim");
    match nines_cli::parse::<Args>() {
        Ok(args) => nines_cli::run("cluster-sim", || run(&args)),
        Err(code) => code,
    }
}

fn run(args: &Args) -> anyhow::Result<Exit> {
    let usual = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        // The process may end right after this panic hook, so the hook prints the seed.
        log(format_args!("seed {0}: panic: replay it with the same options and --seed {0} --trace", SEED.get()));
        usual(panic);
    }));
    if let Some(seed) = args.seed {
        return replay(args, seed, args.trace);
    }
    let threads = args.threads.map_or_else(std::thread::available_parallelism, |threads| {
        threads.max(1).try_into().map_err(io::Error::other)
    })?;
    let next = AtomicU64::new(0);
    let total = Mutex::new(Counts::default());
    // The seed of the first history that broke a promise.
    let failed: OnceLock<u64> = OnceLock::new();
    let started = Instant::now();
    let shown = AtomicU64::new(0);
    let terminal = io::stderr().is_terminal();
    std::thread::scope(|scope| {
        for _ in 0..threads.get() {
            scope.spawn(|| {
                let mut counts = Counts::default();
                while failed.get().is_none() {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number >= args.histories {
                        break;
                    }
                    let seed = args.first + number;
                    SEED.set(seed);
                    let history = history(args, seed, false);
                    counts.merge(&history.counts);
                    let second = started.elapsed().as_secs();
                    if terminal && shown.fetch_max(second, Ordering::Relaxed) < second {
                        progress(number, args.histories, second);
                    }
                    if history.violation.is_some() {
                        // Only one failed history is shown: the first one that gets here.
                        let _ = failed.set(seed);
                    }
                }
                total.lock().unwrap_or_else(PoisonError::into_inner).merge(&counts);
            });
        }
    });
    if terminal {
        eprint!("\r\x1b[K");
    }
    if let Some(seed) = failed.get() {
        replay(args, *seed, false)?;
    }
    let total = total.into_inner().unwrap_or_else(PoisonError::into_inner);
    let seconds = started.elapsed().as_secs_f64();
    #[allow(clippy::cast_precision_loss)] // for people
    let rate = total.get("histories") as f64 / seconds;
    let printed = writeln!(nines_cli::stdout(), "{total}{rate:>12.0}  histories a second, on {threads} threads");
    // Printing the counts may have failed. The exit status still has to say that a promise was broken.
    if failed.get().is_some() {
        return Ok(Exit::No);
    }
    printed?;
    let (expected, changes) = match args {
        Args { domains: true, .. } => (EXPECTED_DOMAINS, &[][..]),
        Args { years: true, .. } => (EXPECTED_YEARS, &[][..]),
        Args { sealing: true, .. } => (EXPECTED_SEALING, &[][..]),
        Args { fixed_configuration: true, .. } => (EXPECTED, &[][..]),
        _ => (EXPECTED, EXPECTED_CHANGES),
    };
    let missing: Vec<&str> = expected.iter().chain(changes).filter(|what| total.get(what) == 0).copied().collect();
    anyhow::ensure!(
        args.histories < 1000 || missing.is_empty(),
        "{} histories prove too little, because these events never happened: {}",
        args.histories,
        missing.join(", ")
    );
    Ok(Exit::Ok)
}

/// Shows on the terminal's last line how many of the `of` histories are `done` after `seconds`.
fn progress(done: u64, of: u64, seconds: u64) {
    let left = (of - done).saturating_mul(seconds) / done.max(1);
    eprint!("\r{done} of {of} histories, {} a second, {} min left\x1b[K", done / seconds, left.div_ceil(60));
}

fn plan(args: &Args, seed: u64) -> Plan {
    if args.domains {
        return Plan::kept(seed);
    }
    let plan = Plan::from_seed(seed);
    let plan = if args.sealing { plan.sealing() } else { plan };
    // The seed's lowest bit chooses the grace.
    let has_filters = plan.seals && seed % 4 < 2;
    Plan { reconfigures: plan.reconfigures && !args.fixed_configuration, has_filters, ..plan }
}

/// The result of one history.
struct History {
    counts: Counts,
    violation: Option<Violation>,
    /// The lines of the trace. The first line describes the history's plan.
    trace: Vec<String>,
}

fn history(args: &Args, seed: u64, is_traced: bool) -> History {
    if args.years {
        let mut years = Years::new(seed);
        let violation = years.run().err();
        return History { counts: years.counts, violation, trace: [vec!["three years".into()], years.trace].concat() };
    }
    let plan = plan(args, seed);
    let mut trace = Vec::from_iter(is_traced.then(|| format!("{} nodes, {:?}", plan.conf.nodes.len(), plan.faults)));
    let mut world = World::new(plan, is_traced);
    world.run();
    trace.extend_from_slice(world.trace.lines());
    History { counts: world.counts, violation: world.check.violation, trace }
}

/// Runs one history again, and prints which promise it broke, with the last lines of the trace. With `all`, prints the
/// whole trace, even if no promise was broken.
fn replay(args: &Args, seed: u64, all: bool) -> anyhow::Result<Exit> {
    SEED.set(seed);
    let History { violation, mut trace, .. } = history(args, seed, true);
    let mut out = nines_cli::stdout();
    let Some(violation) = violation else {
        if all {
            writeln!(out, "{}", trace.join("\n"))?;
        }
        writeln!(out, "seed {seed}: every promise was kept")?;
        return Ok(Exit::Ok);
    };
    if !all {
        trace.drain(1..trace.len().saturating_sub(SHOWN).max(1));
    }
    // Ignore a write error, as after `| head`. The violation is still reported on stderr.
    let _ = writeln!(out, "{}", trace.join("\n"));
    log(format_args!("seed {seed}: {}: {}", violation.invariant, violation.what));
    log(format_args!("seed {seed}: replay it with the same options and --seed {seed} --trace"));
    Ok(Exit::No)
}
