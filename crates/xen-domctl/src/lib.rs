//! Starts, lists, stops and moves Xen domains. A cluster lock for each domain says which host runs it.
#![forbid(unsafe_code)]

mod conf;
mod create;
pub mod disk;
pub mod domain;
pub mod file;
mod identity;
mod kept;
mod keys;
mod late_writes;
mod list;
mod lock;
pub mod memory;
mod migrate;
mod mirror;
mod monitor;
pub mod needs;
mod paths;
mod program;
mod registry;
mod row;
mod seen;
mod state;
mod stop;
mod typed;
mod volume;
mod xendomains;
mod xl;

use std::net::IpAddr;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, Subcommand};
use nines_cli::Exit;
use nines_sys::proc::hangup::ignores_hangups;
use nines_sys::proc::unblock_signals;
use nix::sys::signal::Signal;
use nix::sys::signalfd::SignalFd;

pub use create::NOT_BUILT;
use identity::Identity;
use lock::Cluster;
pub use lock::situation;
pub use monitor::is_log;
use state::RunDir;
pub use state::noted_at;
use volume::VgTool;
use xen_plan::Wanted;
use xl::Xl;

/// Create, list, move and stop Xen domains in the cluster.
#[derive(Debug, Parser)]
#[command(name = "xen-domctl", version, about)]
pub struct Args {
    /// Control socket of cluster-join [default: $CLUSTER_SOCKET or /run/cluster/cluster-join.sock]
    #[arg(long, value_name = "PATH", global = true)]
    socket: Option<PathBuf>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Start a domain on this host
    Create {
        /// A domain file, or a NAME: /etc/xen/auto/NAME or /etc/xen/NAME, with or without .cfg
        #[arg(value_name = "FILE|NAME")]
        file: PathBuf,
        /// Attach to the domain's console once it runs
        #[arg(long)]
        console: bool,
        /// Ordered by xen-keeper: start it only if it is still to run
        #[arg(long, hide = true)]
        kept: bool,
        /// Start from an old copy of the data if no current one is here; what was written since is lost
        #[arg(long, value_name = "REASON")]
        accept_stale: Option<String>,
    },
    /// List the domains of this host, or of the cluster
    List {
        /// List the domains of all hosts of the cluster
        #[arg(long)]
        cluster: bool,
        /// Print one JSON object a line
        #[arg(long)]
        json: bool,
    },
    /// List the copies of the domains' data, and which ones are current
    Copies {
        domain: Option<String>,
        /// Remove the record of a deleted domain's copies
        #[arg(long, requires = "domain", conflicts_with = "json")]
        forget: bool,
        /// Print one JSON object a line
        #[arg(long)]
        json: bool,
    },
    /// Give a running domain its old copies back, so that the guest fills them
    Heal {
        domain: String,
        /// Give up what only this copy has, because it ran alone
        #[arg(long, value_name = "VG/LV")]
        overwrite: Option<String>,
        /// Ordered by vg-keeper: attach only one copy, and none that the guest has already
        #[arg(long, hide = true)]
        kept: bool,
    },
    /// Ask a domain to shut down, then free its volumes and its lock
    Shutdown {
        domain: String,
        /// How many seconds the guest may take
        #[arg(long, value_name = "SECS", default_value_t = 120)]
        wait: u64,
    },
    /// End a domain at once, and free its volumes and its lock
    Destroy { domain: String },
    /// Attach to a domain's console; Ctrl-] leaves it
    Console { domain: String },
    /// Move a running domain to another host
    Migrate {
        domain: String,
        /// The other host's name in cluster.conf
        node: String,
        /// Accepted for xm's users: a domain always runs on while its memory is copied
        #[arg(long)]
        live: bool,
        /// TCP port of the other host's `xen-domctl receive`
        #[arg(long, default_value_t = migrate::PORT)]
        port: u16,
        /// Ordered by xen-keeper: wait for another command that is at work on the domain
        #[arg(long, hide = true)]
        kept: bool,
        #[command(flatten)]
        session: Session,
    },
    /// Receive domains from other hosts, in the foreground
    Receive {
        /// Address to listen on [default: this host's address in the cluster]
        #[arg(long, value_name = "ADDR")]
        listen: Option<IpAddr>,
        /// TCP port to listen on
        #[arg(long, default_value_t = migrate::PORT)]
        port: u16,
        #[command(flatten)]
        session: Session,
        /// File descriptor that gets a newline when domains can arrive
        #[arg(long, value_name = "N")]
        ready_fd: Option<u32>,
    },
    /// Have the cluster keep a domain running
    Enroll {
        /// A domain file, or a NAME as for `create`
        #[arg(value_name = "FILE|NAME")]
        file: PathBuf,
        #[command(flatten)]
        options: kept::Options,
    },
    /// Keep a domain running no longer; it is not stopped
    Unenroll { domain: String },
    /// Say for each host why it can or cannot run an enrolled domain
    Explain { domain: String },
    /// Show which enrolled domains would be better placed on another host
    Balance {
        /// Only show the moves; required, because this command moves nothing
        #[arg(long, required = true)]
        dry_run: bool,
        /// Print one JSON object a line
        #[arg(long)]
        json: bool,
    },
    /// Move all domains away from a host, and back afterwards
    Maintenance {
        /// The host's name in cluster.conf
        node: String,
        /// Without it, show which domains are still there
        switch: Option<kept::Switch>,
    },
    /// Ordered by xen-keeper: free the volumes and the lock of a domain that has ended
    #[command(hide = true)]
    PutAway {
        domain: String,
        /// The domain's new state: stopped or given-up
        #[arg(long)]
        state: Option<String>,
        #[arg(long, default_value = "")]
        why: String,
    },
    /// The command that xl runs to reach `migrate`
    #[command(hide = true)]
    MigratePipe { socket: PathBuf },
}

/// How two hosts prove to each other that they belong to the cluster.
#[derive(Debug, clap::Args)]
struct Session {
    /// The cluster's configuration [default: $CLUSTER_CONF or /etc/cluster/cluster.conf]
    #[arg(long, value_name = "FILE")]
    conf: Option<PathBuf>,
    /// The cluster's key [default: cluster.conf's keyfile or /etc/cluster/cluster.key]
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
}

/// What every command needs.
struct Context {
    socket: Option<PathBuf>,
    xl: Xl,
    vg_tool: VgTool,
    /// Readable when a signal asks this program to end.
    signals: SignalFd,
    /// xen-keeper has ordered this start or this migration, not a person.
    kept: bool,
}

impl Context {
    /// Says, for a message, where the domain is now and whether it runs.
    fn seen(&self, run: &RunDir, name: &str) -> String {
        seen::now(&self.xl, self.socket.as_deref(), run, name)
    }

    fn cluster(&self) -> Result<Cluster, nines_proto::ctl::ClientError> {
        Cluster::connect(self.socket.clone())
    }
}

/// Runs the program.
///
/// # Errors
/// What the command could not do.
pub fn main(args: Args) -> anyhow::Result<Exit> {
    let stoppable: &[Signal] = match args.command {
        // These commands change nothing, or one key at most. So any signal may end them at once.
        Command::List { .. }
        | Command::Copies { .. }
        | Command::Console { .. }
        | Command::Explain { .. }
        | Command::Balance { .. } => &[],
        // Under nohup(1), a command has to outlive its terminal. SIGHUP is left out, because a signalfd would report it
        // although it is ignored.
        _ if ignores_hangups() => &[Signal::SIGTERM, Signal::SIGINT],
        _ => &[Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP],
    };
    let signals = nines_sys::proc::signal_fd(stoppable)?;
    let kept = matches!(args.command, Command::Create { kept: true, .. } | Command::Migrate { kept: true, .. });
    let context = Context { socket: args.socket, xl: Xl::from_env(), vg_tool: VgTool::from_env(), signals, kept };
    match args.command {
        Command::Create { file, kept: true, .. } => create::create_for_keeper(&context, &file),
        Command::Create { file, console, accept_stale, .. } => {
            let name = create::create(&context, &file, accept_stale.as_deref())?;
            kept::started(&context, &name, &file);
            if console { attach(&context, &RunDir::open()?, &name) } else { Ok(Exit::Ok) }
        }
        Command::List { cluster: false, json } => list::local(&context, json),
        Command::List { cluster: true, json } => list::cluster(&context, json),
        Command::Copies { domain: Some(domain), forget: true, .. } => mirror::forget(&context, &domain),
        Command::Copies { domain, json, .. } => mirror::show(&context, domain.as_deref(), json),
        Command::Heal { domain, overwrite, kept } => mirror::heal(&context, &domain, overwrite.as_deref(), kept),
        Command::Shutdown { domain, wait } => stop::shutdown(&context, &domain, Duration::from_secs(wait)),
        Command::Destroy { domain } => stop::destroy(&context, &domain),
        Command::Console { domain } => {
            let run = RunDir::open()?;
            attach(&context, &run, &typed::called(&run, &context.xl, &domain)?)
        }
        Command::Migrate { domain, node, live: _, kept: _, port, session: Session { conf, key } } => {
            migrate::migrate(&context, &domain, &node, migrate::Migrate { port, conf, key })
        }
        Command::Receive { listen, port, session: Session { conf, key }, ready_fd } => {
            migrate::receive(&context, &migrate::Receive { listen, port, conf, key, ready_fd })
        }
        Command::Enroll { file, options } => kept::enroll(&context, &file, options),
        Command::Unenroll { domain } => kept::unenroll(&context, &domain),
        Command::Explain { domain } => kept::explain(&context, &domain),
        Command::Balance { dry_run: _, json } => kept::balance(&context, json),
        Command::Maintenance { node, switch } => kept::maintenance(&context, &node, switch),
        Command::PutAway { domain, state, why } => {
            let state = match state.as_deref() {
                None => Wanted::Up,
                Some("stopped") => Wanted::Stopped,
                Some(_) => Wanted::GivenUp,
            };
            stop::put_away(&context, &domain, state, &why)
        }
        Command::MigratePipe { socket } => {
            migrate::pipe(&socket)?;
            Ok(Exit::Ok)
        }
    }
}

/// Replaces this process by `xl console`.
fn attach(context: &Context, run: &RunDir, name: &str) -> anyhow::Result<Exit> {
    // `find` waits for a domain that reboots, so the id is that of the present run.
    let rows = context.xl.find(&Identity::of(run, name)?)?;
    let id = rows.first().map_or_else(|| name.to_owned(), |row| row.id.to_string());
    let mut command = context.xl.program.command(&["console", &id]);
    Err(anyhow::Error::from(unblock_signals(&mut command).exec()).context("xl console"))
}
