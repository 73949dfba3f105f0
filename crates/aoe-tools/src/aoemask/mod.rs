//! A fence agent that takes away a host's access to AoE targets.
//!
//! The mask list of a target contains the Ethernet addresses that it serves. `off` deletes a host's addresses from the
//! list of every target and then reads the lists to verify this. It stops the host's writes, but not the host.

pub mod description;
pub mod goal;
mod local;
pub mod options;
pub mod vblade;
mod wire;
mod work;

use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use nines_cli::log;
use nines_proto::aoe::Address;
use nines_proto::aoe::control::FOLDER;
use nines_proto::mac::Mac;

use crate::exchange::{Port, USER_TAG};

use goal::Goal;
use options::{Action, Options};
use wire::Content;
use work::{Editor, State};

/// How long `list` waits for answers.
const LIST_TIMEOUT: Duration = Duration::from_secs(1);
/// The exit status of the action `status` if no target serves the host. Failures have the exit status 1.
const STATUS_OFF: u8 = 2;

/// Runs the program. It uses the exit statuses of fence agents, so 2 means "off" and not "error".
#[must_use]
pub fn main() -> ExitCode {
    nines_cli::set_program("fence_aoemask");
    let arguments: Vec<_> = std::env::args_os().collect();
    let arguments = nines_cli::as_help(&arguments).unwrap_or(arguments);
    let done = options::read(&arguments, io::stdin().lock()).and_then(|options| run(&options));
    done.unwrap_or_else(|error| match error.downcast_ref::<clap::Error>() {
        // Exit with 1 after a usage error, not with clap's 2: the caller of a fence agent reads 2 as "off".
        Some(usage) if nines_cli::print(usage) == ExitCode::SUCCESS => ExitCode::SUCCESS,
        Some(_) => ExitCode::FAILURE,
        None => {
            nines_cli::report(&error);
            ExitCode::FAILURE
        }
    })
}

fn run(options: &Options) -> anyhow::Result<ExitCode> {
    if options.action == Action::Metadata {
        io::stdout().write_all(description::METADATA.as_bytes())?;
        return Ok(ExitCode::SUCCESS);
    }

    let mut ports = Vec::new();
    let mut open_errors = Vec::new();
    for name in options.used_interfaces() {
        match wire::open(name) {
            Ok(port) => ports.push(port),
            Err(error) => open_errors.push(error),
        }
    }
    // `off` and `on` still edit the reachable targets if some of the interfaces cannot be used.
    let edits = matches!(options.action, Action::Off | Action::On);
    if !open_errors.is_empty() && (ports.is_empty() || !edits) {
        return Err(open_errors.remove(0));
    }

    let goal = match options.action {
        Action::Validate => return Ok(ExitCode::SUCCESS),
        Action::List => return list(&ports),
        Action::Off => Goal::Deny(options.victims.clone()),
        Action::On => Goal::Admit(options.victims.clone()),
        Action::Status | Action::Monitor | Action::Metadata => Goal::Read,
    };
    if options.action == Action::Off {
        if let Some(own) = options.victims.iter().find(|mac| ports.iter().any(|port| port.mac() == **mac)) {
            bail!("mac: {own} is this host's MAC address: a host cannot take away its own access");
        }
        thread::sleep(options.delay);
    }

    let mut tag = [0; 4];
    getrandom::fill(&mut tag).map_err(|error| anyhow::anyhow!("cannot get random numbers: {error}"))?;
    let until = Instant::now() + options.timeout;
    // Use a quarter of the timeout, so that a hung local target leaves time for the other targets.
    let exports = local::exports(Path::new(FOLDER), options.timeout / 4);
    let mut own = Vec::new();
    let mut others = Vec::new();
    for (port, address) in targets(options, &ports) {
        let name = address.to_string();
        let interface = &ports[port].name;
        match exports.iter().find(|local| local.export.export == name && local.export.interfaces.contains(interface)) {
            Some(local) => own.push((format!("{name} of this host"), local)),
            None => others.push((port, address)),
        }
    }

    let mut editor = Editor::new(&ports, &others, goal.clone(), options.verbose, u32::from_ne_bytes(tag));
    let own: Vec<(String, State)> = thread::scope(|scope| {
        let edit = move || own.into_iter().map(|(name, local)| (name, local.edit(&goal, until))).collect();
        let own = scope.spawn(edit);
        editor.run(until).context("AoE")?;
        own.join().map_err(|_| anyhow::anyhow!("internal error: editing this host's own targets has crashed"))
    })?;
    report(options, &editor, &own, open_errors.iter().map(|error| format!("{error:#}")).collect())
}

/// Lists each target with the index of its interface. A target without a named interface is expected at all of
/// `options.interfaces`.
fn targets(options: &Options, ports: &[Port]) -> Vec<(usize, Address)> {
    let mut targets = Vec::new();
    for plug in &options.plugs {
        for (at, port) in ports.iter().enumerate() {
            let named = match &plug.interface {
                Some(interface) => *interface == port.name,
                None => options.interfaces.contains(&port.name),
            };
            if named && !targets.contains(&(at, plug.address)) {
                targets.push((at, plug.address));
            }
        }
    }
    targets
}

/// Prints the result and returns the exit status. `failures` has the errors of interfaces that could not be opened.
fn report(
    options: &Options,
    editor: &Editor<'_>,
    own: &[(String, State)],
    mut failures: Vec<String>,
) -> anyhow::Result<ExitCode> {
    let mut states: Vec<(String, &State)> = own.iter().map(|(name, state)| (name.clone(), state)).collect();
    for target in &editor.targets {
        let name = format!("{} at {}", target.address, editor.ports[target.port].name);
        if target.servers.is_empty() {
            let seconds = options.timeout.as_secs_f32();
            failures.push(format!(
                "{name}: no answer within {seconds:.1} s: is it running, and is this host on its mask list? A target \
                 of this host needs its --control socket in {FOLDER}"
            ));
        }
        states.extend(target.servers.iter().map(|server| (format!("{name} ({})", server.mac), &server.state)));
    }

    let mut serving = 0;
    let mut everybody = Vec::new();
    for (name, state) in &states {
        match state {
            State::Done(list) if list.is_empty() => {
                everybody.push(format!("{name}: its mask list is empty: it serves everybody"));
                serving += 1;
            }
            State::Done(list) if options.victims.iter().any(|mac| list.contains(mac)) => serving += 1,
            State::Done(_) => {}
            State::Failed(why) => failures.push(format!("{name}: {why}")),
            State::Pending(why) if why.is_empty() => failures.push(format!("{name}: no answer")),
            State::Pending(why) => failures.push(format!("{name}: {why}")),
        }
    }
    if options.action == Action::Monitor {
        failures.append(&mut everybody);
    }
    for warning in failures.iter().chain(&everybody) {
        log(format_args!("{warning}"));
    }
    if !failures.is_empty() {
        return Ok(ExitCode::FAILURE);
    }

    let count = states.len();
    let (line, code) = match options.action {
        Action::Off => (format!("Success: denied at {count} targets"), ExitCode::SUCCESS),
        Action::On => (format!("Success: served at {count} targets"), ExitCode::SUCCESS),
        Action::Status if serving == 0 => ("Status: OFF".into(), ExitCode::from(STATUS_OFF)),
        Action::Status => (format!("Status: ON, served at {serving} of {count} targets"), ExitCode::SUCCESS),
        _ => (format!("{count} targets answer"), ExitCode::SUCCESS),
    };
    writeln!(io::stdout(), "{line}").context("stdout")?;
    Ok(code)
}

/// Prints every target that answers, as `shelf.slot@interface,Ethernet address`.
fn list(ports: &[Port]) -> anyhow::Result<ExitCode> {
    for port in ports {
        wire::ask_config(port, Mac::BROADCAST, Address::ALL, USER_TAG).with_context(|| port.name.clone())?;
    }
    let until = Instant::now() + LIST_TIMEOUT;
    let mut lines = Vec::new();
    while let Some(reply) = wire::receive(ports, until)? {
        let shelf = reply.address.shelf.0;
        let slot = reply.address.slot.0;
        let line = format!("{shelf}.{slot}@{},{}", ports[reply.port].name, reply.server);
        if matches!(reply.content, Content::Firmware(_)) && lines.len() < 65_536 && !lines.contains(&line) {
            lines.push(line);
        }
    }
    lines.sort();
    let mut out = io::stdout().lock();
    for line in lines {
        writeln!(out, "{line}")?;
    }
    Ok(ExitCode::SUCCESS)
}
