//! Starts, lists, stops and moves Xen domains. A cluster lock for each domain says which host runs it.
#![forbid(unsafe_code)]

mod args;
pub mod blkfront;
mod boot_files;
mod change;
mod conf;
mod console;
mod create;
mod image;
mod kept;
mod late_writes;
mod list;
mod lock;
mod migrate;
mod mirror;
mod passed;
mod paths;
mod pause;
mod progress;
mod reboot;
mod registry;
mod running;
mod saved;
mod seen;
mod stop;
mod tend;
mod typed;
mod unfinished;
mod volume;
mod write_cache;
pub mod xend;
mod xendomains;

use std::io::Write;
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;
use nines_cli::Exit;
use nines_proto::records::Wanted;
use nines_sys::proc::hangup::ignores_hangups;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::Signal;
use nix::sys::signalfd::SignalFd;
use xen_host::notes::RunDir;
use xen_host::presence::Daemon;
use xen_host::xl::Xl;

pub use args::Args;
use args::{Command, Session};
use change::{disks, network, rename, sizes};
use lock::Cluster;
pub use saved::trailer::Trailer;
use volume::VgTool;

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

    /// Whether a signal has asked this program to end.
    fn is_interrupted(&self) -> bool {
        poll(&mut [PollFd::new(self.signals.as_fd(), PollFlags::POLLIN)], PollTimeout::ZERO) == Ok(1)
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
        | Command::Consoles { .. }
        | Command::Explain { .. }
        | Command::Cpuid { .. }
        | Command::BootFiles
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
        Command::Create { file, console, losses, .. } => {
            let name = create::create(&context, &file, &losses)?;
            kept::started(&context, &name, &file);
            if console { console::attach(&context, &RunDir::open()?, &name) } else { Ok(Exit::Ok) }
        }
        Command::List { cluster: false, domains, json } => list::local(&context, &domains, json),
        Command::List { cluster: true, json, .. } => list::cluster(&context, json),
        Command::Copies { domain: Some(domain), forget: true, .. } => mirror::forget(&context, &domain),
        Command::Copies { domain: Some(domain), record: true, .. } => mirror::record(&context, &domain),
        Command::Copies { domain, json, .. } => mirror::show(&context, domain.as_deref(), json),
        Command::Heal { domain, overwrite, kept } => mirror::heal(&context, &domain, overwrite.as_deref(), kept),
        Command::Shutdown { domain, again, patience } => {
            stop::shutdown(&context, &domain, Duration::from_secs(patience.wait), again)
        }
        Command::Reboot { domain, patience } => reboot::reboot(&context, &domain, Duration::from_secs(patience.wait)),
        Command::Destroy { domain, again } => stop::destroy(&context, &domain, again),
        Command::Console { domain } => {
            let run = RunDir::open()?;
            console::attach(&context, &run, &typed::called(&run, &context.xl, &domain)?)
        }
        Command::Consoles { json } => console::list(&context, json),
        Command::Pause { domain } => pause::pause(&context, &domain),
        Command::Unpause { domain } => pause::unpause(&context, &domain),
        Command::Save { domain, file } => saved::save(&context, &domain, &file),
        Command::Restore { domain, file, paused } => saved::restore(&context, domain.as_deref(), &file, paused),
        Command::Release { domain } => stop::release(&context, &domain),
        Command::DumpCore { domain, file } => image::dump_core(&context, &domain, &file),
        Command::MemSet { domain, size } => sizes::mem_set(&context, &domain, size),
        Command::MemMax { domain, size } => sizes::mem_max(&context, &domain, size),
        Command::VcpuSet { domain, count, ignore_host } => sizes::vcpu_set(&context, &domain, count, ignore_host),
        Command::BlockAttach { domain, disk } => disks::attach(&context, &domain, &disk),
        Command::BlockDetach { domain, vdev, force } => disks::detach(&context, &domain, &vdev, force),
        Command::CdInsert { domain, vdev, file } => disks::change_cd(&context, &domain, &vdev, Some(&file)),
        Command::CdEject { domain, vdev } => disks::change_cd(&context, &domain, &vdev, None),
        Command::NetworkAttach { domain, vif } => network::attach(&context, &domain, &vif),
        Command::NetworkDetach { domain, card } => network::detach(&context, &domain, &card),
        Command::Rename { domain, name } => rename::rename(&context, &domain, &name),
        Command::Migrate { domain, node, live: _, kept: _, port, session: Session { conf, key } } => {
            move_to(&context, &domain, &node, &migrate::Migrate { port, conf, key })
        }
        Command::Receive { listen, port, session: Session { conf, key }, ready_fd } => {
            let Some(_presence) = Daemon::Receive.attend(&context.signals)? else { return Ok(Exit::Ok) };
            migrate::receive(&context, &migrate::Receive { listen, port, conf, key, ready_fd })
        }
        Command::Enroll { file, rules } => kept::enroll(&context, &file, &rules),
        Command::Unenroll { domain } => kept::unenroll(&context, &domain),
        Command::Explain { domain } => kept::explain(&context, &domain),
        Command::Balance { dry_run: _, json } => kept::balance(&context, json),
        Command::Cpuid { json } => kept::cpuid(&context, json),
        Command::BootFiles => boot_files::show(&context),
        Command::Maintenance(order) => kept::maintenance(&context, &order),
        Command::PutAway { domain, state, why } => {
            let state = match state.as_deref() {
                None => Wanted::Up,
                Some("stopped") => Wanted::Stopped,
                Some(_) => Wanted::GivenUp,
            };
            stop::put_away(&context, &domain, state, &why)
        }
        Command::Tend { domain } => tend::tend(&context, &domain),
        Command::Help { command } => help(&context.xl, command.as_deref()),
        Command::Passed(words) => Err(passed::pass(&context.xl, &words)),
        Command::MigratePipe { socket } => {
            migrate::pipe(&socket)?;
            Ok(Exit::Ok)
        }
    }
}

/// Moves a domain to the node that a person calls `typed`.
fn move_to(context: &Context, domain: &str, typed: &str, options: &migrate::Migrate) -> anyhow::Result<Exit> {
    let members = context.cluster()?.client.status()?.members;
    let nodes: Vec<_> = members.iter().map(|member| member.name.as_str()).collect();
    migrate::migrate(context, domain, typed::node(&nodes, typed), options)
}

fn help(xl: &Xl, command: Option<&str>) -> anyhow::Result<Exit> {
    if let Some(verb) = command.filter(|verb| passed::is_passed(verb)) {
        return Err(xl.exec(&["help", verb]));
    }
    let words = std::env::args_os().take(1).chain(command.map(Into::into)).chain(["--help".into()]);
    match Args::try_parse_from(words) {
        Err(help) => write!(nines_cli::stdout(), "{help}").map(|()| Exit::Ok).map_err(Into::into),
        Ok(_) => Err(passed::pass(xl, &[command.unwrap_or_default().into()])),
    }
}
