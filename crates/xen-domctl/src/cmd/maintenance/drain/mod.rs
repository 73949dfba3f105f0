//! The program `node-drain`: makes this host ready to be switched off. Its domains move to other hosts, and those that
//! cannot move are shut down. systemd runs it at each shutdown. The state machines in [`host`] and [`guest`] decide,
//! and [`driver`] carries their actions out.

mod driver;
mod guest;
mod host;
mod site;
mod steps;
#[cfg(test)]
mod tests;
mod turns;

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use nines_cli::{Exit, log, report};
use nines_sys::poll::Polling;
use xen_host::notes::{RunDir, remove};
use xen_host::presence::stop_file;
use xen_host::program::Program;

use super::Switch;
use crate::context::Context;
use crate::xend::{self, Verb};
use driver::{Driver, marker};
use host::{Drain, Limits};

/// Make this host ready to be switched off
///
/// Its domains move to other hosts, which then stop using its disks. Domains that cannot move are shut down, all at
/// once; enrolled ones start again as soon as a host can run them. With systemd, every shutdown does this.
#[derive(Debug, clap::Parser)]
#[command(name = "node-drain", version, verbatim_doc_comment, args_override_self = true)]
#[command(after_help = "Example:\n  node-drain && reboot")]
pub struct Args {
    /// How long all moves may take [default: 1200 if the host goes down, and otherwise no limit]
    #[arg(long = "move", value_name = "SECS")]
    moves: Option<u32>,
    /// How long a move may send nothing, before it is called off; a guest gets two seconds more for each GiB
    #[arg(long, value_name = "SECS", default_value_t = 120)]
    stall: u32,
    /// How long a guest may take to shut down, before it is destroyed
    #[arg(long, value_name = "SECS", default_value_t = 120)]
    stop: u32,
    /// Do nothing unless systemd is shutting the host down, or stopping fivenines.target
    #[arg(long)]
    if_going_down: bool,
    /// Let this host take domains again; init runs this when the host boots
    #[arg(long)]
    end: bool,
    /// Shut down the guests of all hosts, and switch all hosts off; enrolled guests start again after the next boot
    #[arg(long, conflicts_with_all = ["moves", "stall", "if_going_down", "end", "halt"])]
    poweroff_cluster: bool,
    /// For --poweroff-cluster: shut this host's guests down, and begin no maintenance until the next boot
    #[arg(long, hide = true)]
    halt: bool,
}

/// Runs the program.
///
/// # Errors
/// The user is not root, or the daemons do not start.
pub fn main(args: &Args) -> anyhow::Result<Exit> {
    anyhow::ensure!(nix::unistd::geteuid().is_root(), "only root can do that");
    let moves = args.moves.map(u64::from);
    let stall = args.stall.into();
    let stop = args.stop.into();
    if args.poweroff_cluster {
        return site::power_off(stop);
    }
    let limits = Limits { moves, stall, stop, is_going_down: args.if_going_down || args.halt };
    let driver = Driver { context: Context::new(None, &[])?, limits, halts: args.halt, node: OnceLock::new() };
    if args.end {
        return end(&driver).map(|()| Exit::Ok);
    }
    if args.if_going_down {
        if !is_going_down() {
            return Ok(Exit::Ok);
        }
        // An order between the units would make a restart of cluster-join wait for the backup. If this fails, each move
        // ends the backup of its own domain.
        let _ = Program::named("systemctl").command(&["stop", "domu-backup.service"]).output();
    }

    let mut drain = Drain::new(limits);
    let halted = halted_file();
    if args.halt {
        std::fs::write(halted?, "")?;
        drain.halt();
    } else if halted.is_ok_and(|file| file.exists()) {
        // The other hosts may be off by now, and a report of the volumes would wait for their disks.
        if args.if_going_down && driver.running().is_ok_and(|guests| guests.is_empty()) {
            return Ok(Exit::Ok);
        }
        drain.halt();
    }
    Ok(driver.run(|now, event| drain.step(now, event)))
}

/// Exists from `--halt` until the next boot, or `--end`.
fn halted_file() -> anyhow::Result<PathBuf> {
    Ok(RunDir::open()?.hidden("drain.halted"))
}

/// Whether systemd is shutting the host down, or is stopping cluster-join. Without cluster-join, a host that has guests
/// is fenced. A restart of the daemons needs no drain.
fn is_going_down() -> bool {
    let says = |words: &[&str], wanted: &str| {
        let output = Program::named("systemctl").command(words).output();
        output.is_ok_and(|output| String::from_utf8_lossy(&output.stdout).split_whitespace().any(|it| it == wanted))
    };
    says(&["is-system-running"], "stopping") || says(&["list-jobs", "cluster-join.service"], "stop")
}

/// `--end`: starts the daemons that a drain has stopped, and ends the maintenance that it has begun.
fn end(driver: &Driver) -> anyhow::Result<()> {
    remove(&halted_file()?)?;
    remove(Path::new(site::ALL_GOING_DOWN))?;
    if stop_file(&RunDir::open()?).exists() {
        xend::run(Verb::Start)?;
    }
    if !marker().exists() {
        return Ok(());
    }

    Polling::new(Duration::MAX, Duration::from_secs(1)).until(|| {
        let is_quorate = driver.quorum().is_some_and(|quorum| quorum.is_quorate);
        if !is_quorate {
            return false;
        }
        driver.order(Switch::Off).inspect_err(report).is_ok()
    });
    remove(&marker())?;
    let stays = driver.read_emptiness().is_ok_and(|seen| seen.on);
    let what = if stays {
        "stays in maintenance, because that was begun with xen-domctl maintenance"
    } else {
        "takes domains again"
    };
    log(format_args!("{}: {what}", driver.node()));
    Ok(())
}
