//! The commands, each in a file or folder of its name. `block` has those for disks and CDs, `sizes` those for memory
//! and CPUs, `stop` has `shutdown`, `destroy` and `release`, and `heal` is in `rebuild` and [`crate::guest_md`].
//! `pause` is in [`crate::pause`], `history` in [`crate::history`], and `wanted` has `start`, `stop` and `restart`.
//!
//! A change of a running domain is also made in the domain's note, because a migration and a save use the note. As with
//! xl, the change lasts until the domain is started from its file again. `set` changes the enrolled file too.

pub mod balance;
pub mod block;
pub mod boot_files;
pub mod console;
pub mod copies;
pub mod cpuid;
pub mod create;
pub mod enroll;
pub mod explain;
pub mod grow;
pub mod import;
pub mod list;
pub mod load;
pub mod maintenance;
pub mod migrate;
pub mod network;
pub mod passthrough;
pub mod reboot;
pub mod rebuild;
pub mod receive;
pub mod remove;
pub mod rename;
pub mod restore;
pub mod save;
pub mod scrub;
pub mod set;
pub mod show;
pub mod sizes;
pub mod snapshot;
pub mod stop;
pub mod tend;
pub mod wanted;

use std::io::Write;
use std::time::Duration;

use clap::Parser;
use nines_cli::{Exit, No, log};
use nines_proto::ctl::ClientError;
use nines_proto::records::Wanted;
use nines_proto::records::history::Happening;
use nix::sys::signal::Signal;
use xen_host::notes::RunDir;
use xen_host::presence::Daemon;
use xen_host::transport;
use xen_host::xl::Xl;

use crate::args::{Args, Command, Session};
use crate::context::{Context, ending_signals};
use crate::enrolled::strangers::Arrival;
use crate::guest_md::heal;
use crate::migrate::Options;
use crate::remote::client::{Host, Input, own_words};
use crate::{backup, enrolled, guest_md, history, image, names, pause};

/// Runs the program.
///
/// # Errors
/// What the command could not do.
pub fn main(args: Args) -> anyhow::Result<Exit> {
    let stoppable: &[Signal] = match args.command {
        // Any signal may kill these commands: they change at most one key, or order work that others finish.
        Command::List { .. }
        | Command::Load { .. }
        | Command::Show { .. }
        | Command::History { .. }
        | Command::Start(_)
        | Command::Stop(_)
        | Command::Restart(_)
        | Command::Snapshots { .. }
        | Command::Copies { .. }
        | Command::Console { .. }
        | Command::Consoles { .. }
        | Command::Explain { .. }
        | Command::Cpuid { .. }
        | Command::BootFiles
        | Command::NewMachine { .. }
        | Command::NewCard { .. }
        | Command::Scrub { .. }
        | Command::Maintenance(_)
        | Command::Balance { .. } => &[],
        _ => ending_signals(),
    };
    let is_for_keeper =
        matches!(args.command, Command::Create { kept: true, .. } | Command::Migrate { kept: true, .. });
    let is_lasting = matches!(
        args.command,
        Command::Set(_) | Command::Grow { .. } | Command::Backup { .. } | Command::Snapshot { .. }
    );
    let is_confirmed = args.command.is_confirmed();
    let is_best_effort = args.command.is_best_effort();
    let context =
        Context { is_for_keeper, is_lasting, is_confirmed, is_best_effort, ..Context::new(args.socket, stoppable)? };
    if let Command::Set(changes) = &args.command {
        set::refuse_missing_unit(&context, changes)?;
    }

    // A backup finds its domain's host by itself.
    let may_be_forwarded = !args.here && !matches!(args.command, Command::Backup { .. });
    if may_be_forwarded && let Some(exit) = on_its_host(&context, &args.command)? {
        return Ok(exit);
    }

    make_way(&context, &args.command);
    // Afterwards an id may name no domain.
    let noted = args.command.domain_to_note().and_then(|typed| match typed.parse::<u32>() {
        Ok(_) => names::resolve_domain(&RunDir::from_env(), &context.xl, typed).ok(),
        Err(_) => xen_host::domain::check_name(typed).ok().map(|()| typed.into()),
    });
    let done = run(&context, args.command, args.here);
    // A refusal has changed nothing, but a guest may still obey a command that has failed.
    let is_refused = done.as_ref().is_err_and(|error| error.is::<No>() || error.is::<ClientError>());
    if let Some(domain) = noted
        && !is_refused
    {
        if done.is_ok() {
            history::record_command(&context, &domain);
        } else {
            history::record_failed_command(&context, &domain);
        }
    }
    done
}

fn run(context: &Context, command: Command, is_here: bool) -> anyhow::Result<Exit> {
    match command {
        Command::Start(order) => wanted::want(context, &order, wanted::Wish::Start),
        Command::Stop(order) => wanted::want(context, &order, wanted::Wish::Stop),
        Command::Restart(order) => wanted::want(context, &order, wanted::Wish::Restart),
        Command::History { domain, json } => history::show(context, domain.as_deref(), json),
        Command::Create { file, kept: true, .. } => create::create_for_keeper(context, &file),
        Command::Create { file, console, losses, .. } => {
            let name = create::create(context, &file, &losses)?;
            enrolled::started(context, &name, &file);
            history::record_command(context, &name);
            if console { console::attach(context, &RunDir::open()?, &name) } else { Ok(Exit::Ok) }
        }
        Command::List { cluster: false, domains, json } => list::local(context, &domains, json),
        Command::List { cluster: true, json, .. } => list::cluster(context, json),
        Command::Load { domain, json } => load::load(context, domain.as_deref(), json),
        Command::Show { domain, file, json } => show::show(context, &domain, file, json),
        Command::Set(changes) => set::set(context, &changes),
        Command::Grow { domain, vdev, size, json } => grow::grow(context, &domain, vdev.as_deref(), size, json),
        Command::Snapshot { domain, label, remove, json } => snapshot::snapshot(context, &domain, &label, remove, json),
        Command::Snapshots { domain, json } => snapshot::list(context, &domain, json),
        Command::Rollback { domain, label, json, .. } => snapshot::rollback(context, &domain, &label, json),
        Command::Remove { removal, .. } => remove::remove(context, &removal),
        Command::Copies { domain: Some(domain), forget: true, .. } => guest_md::forget::forget(context, &domain),
        Command::Copies { domain: Some(domain), record: true, .. } => guest_md::record::record(context, &domain),
        Command::Copies { domain, json, .. } => copies::show(context, domain.as_deref(), json),
        Command::Heal { domain, rebuild: true, kept, .. } => rebuild::rebuild(context, &domain, !kept),
        Command::Scrub { domain: Some(domain), last: true, json } => scrub::show_last(context, &domain, json),
        Command::Scrub { domain, json, .. } => scrub::scrub(context, domain.as_deref(), json),
        Command::Heal { domain, overwrite, kept, .. } => heal::heal(context, &domain, overwrite.as_deref(), kept),
        Command::Shutdown { domain, again, patience } => {
            stop::shutdown(context, &domain, Duration::from_secs(patience.wait), again)
        }
        Command::Reboot { domain, patience } => reboot::reboot(context, &domain, Duration::from_secs(patience.wait)),
        Command::Destroy { domain, again } => stop::destroy(context, &domain, again),
        Command::Console { domain } => {
            let run = RunDir::open()?;
            console::attach(context, &run, &names::resolve_domain(&run, &context.xl, &domain)?)
        }
        Command::Consoles { json } => console::list(context, json),
        Command::Pause { domain } => pause::pause(context, &domain),
        Command::Unpause { domain } => pause::unpause(context, &domain),
        Command::Save { domain, file } => save::save(context, &domain, &file),
        Command::Restore { domain, file, paused, .. } => restore::restore(context, domain.as_deref(), &file, paused),
        Command::Release { domain } => stop::release(context, &domain),
        Command::DumpCore { domain, file } => image::dump_core(context, &domain, &file),
        Command::MemSet { domain, size, .. } => sizes::mem_set(context, &domain, size),
        Command::MemMax { domain, size } => sizes::mem_max(context, &domain, size),
        Command::VcpuSet { domain, count, ignore_host } => sizes::vcpu_set(context, &domain, count, ignore_host),
        Command::BlockAttach { domain, disk } => block::attach(context, &domain, &disk),
        Command::BlockDetach { domain, vdev, force } => block::detach(context, &domain, &vdev, force),
        Command::CdInsert { domain, vdev, file } => block::change_cd(context, &domain, &vdev, Some(&file)),
        Command::CdEject { domain, vdev } => block::change_cd(context, &domain, &vdev, None),
        Command::NetworkAttach { domain, vif } => network::attach(context, &domain, &vif),
        Command::NetworkDetach { domain, card } => network::detach(context, &domain, &card),
        Command::Rename { domain, name } => rename::rename(context, &domain, &name),
        Command::Migrate { domain, node, max_pause, port, session: Session { conf, key }, .. } => {
            move_to(context, &domain, &node, &Options { port, conf, key, max_pause })
        }
        Command::Receive(options) => {
            let Some(_presence) = Daemon::Receive.attend(&context.signals)? else { return Ok(Exit::Ok) };
            receive::receive(context, &options)
        }
        Command::Enroll { files, rules, .. } => enroll::enroll_all(context, &files, &rules),
        Command::Unenroll { domain, .. } => enroll::unenroll(context, &domain),
        Command::Explain { domain } => explain::explain(context, &domain),
        Command::Balance { data, dry_run, json } => balance::balance(context, data, dry_run, json),
        Command::Cpuid { json } => cpuid::cpuid(context, json),
        Command::NewMachine { look, work, images } => import::print_machine(&work, &images, look),
        Command::NewCard { name, values } => import::print_nic(&name, &values),
        Command::NewDomain { making, step } => import::make(context, &making, &step),
        Command::BootFiles => boot_files::show(context),
        Command::Maintenance(order) => maintenance::maintenance(context, &order),
        Command::PutAway { domain, state, why } => {
            let state = match state.as_deref() {
                None => Wanted::Up,
                Some("stopped") => Wanted::Stopped,
                Some(_) => Wanted::GivenUp,
            };
            stop::release_ended(context, &domain, state, &why)
        }
        Command::Tend { domain } => tend::tend(context, &domain),
        Command::EndHung { domain, id, silent } => enrolled::hangs::end_hung(context, &domain, id, silent),
        Command::Backup { domain, options } => backup::as_verb(context, &domain, &options, is_here),
        Command::Help { command } => help(&context.xl, command.as_deref()),
        Command::Passed(words) => Err(passthrough::pass(&context.xl, &words)),
        Command::MigratePipe { socket } => {
            transport::pipe(&socket)?;
            Ok(Exit::Ok)
        }
    }
}

/// Runs the command on another host if that has its domain. `None`: the command is to run on this host.
fn on_its_host(context: &Context, command: &Command) -> anyhow::Result<Option<Exit>> {
    let Some(host) = command.domain_for_its_host().and_then(|domain| Host::of(context, domain)) else {
        return Ok(None);
    };
    let options = match command {
        // The domain is at its destination already, which is what the local refusal says.
        Command::Migrate { node, .. } if names::node(&[&host.member.name], node) == host.member.name => {
            return Ok(None);
        }
        Command::Migrate { port, session: Session { conf, key }, .. } => {
            Options { port: *port, conf: conf.clone(), key: key.clone(), max_pause: None }
        }
        _ => Options::default(),
    };
    let session = match host.connect(&options) {
        Err(error) if matches!(command, Command::Show { .. }) => {
            log(format_args!(
                "the running domain is not compared with its file, because its host cannot be asked: {error:#}"
            ));
            return Ok(None);
        }
        session => session?,
    };
    if let Command::Set(changes) = command {
        set::hand_over(context, changes)?;
    }
    let signals = nines_sys::proc::signal_fd(ending_signals())?;
    let input = if matches!(command, Command::Console { .. }) { Input::Terminal } else { Input::None };
    host.run(session, own_words(), input, &signals).map(Some)
}

/// Migrates a domain. `typed` is the destination's name as the user gave it.
fn move_to(context: &Context, domain: &str, typed: &str, options: &Options) -> anyhow::Result<Exit> {
    let status = context.cluster()?.client.status()?;
    let nodes: Vec<_> = status.members.iter().map(|member| member.name.as_str()).collect();
    let node = names::node(&nodes, typed);
    // A migration that will be refused calls no backup off.
    let name = names::resolve_domain(&RunDir::from_env(), &context.xl, domain).unwrap_or_default();
    let crowding = match RunDir::from_env().read(&name) {
        Ok(Some(note)) => {
            Arrival { name: &name, host: Some(node), memory: note.memory() }.admit(context, &mut context.cluster()?)?
        }
        // The migration itself says what is wrong.
        _ => None,
    };
    if migrate::destination(&status.members, &status.node, node).is_ok()
        && !context.cluster()?.situation()?.is_asked_to_end(&name)
    {
        backup::lock::call_off(context, "migrate", domain);
    }

    let exit = migrate::migrate(context, domain, node, options)?;
    if let Some(crowding) = crowding
        && exit == Exit::Ok
    {
        crowding.publish(&mut context.cluster()?);
    }
    if context.is_for_keeper {
        history::record_keeper_event(context, domain, Happening::Moved { to: node.into() });
    }
    Ok(exit)
}

fn help(xl: &Xl, command: Option<&str>) -> anyhow::Result<Exit> {
    if let Some(verb) = command.filter(|verb| passthrough::is_passed(verb)) {
        return Err(xl.exec(&["help", verb]));
    }
    let words = std::env::args_os().take(1).chain(command.map(Into::into)).chain(["--help".into()]);
    match Args::try_parse_from(words) {
        Err(help) => {
            write!(nines_cli::stdout(), "{help}")?;
            Ok(Exit::Ok)
        }
        Ok(_) => Err(passthrough::pass(xl, &[command.unwrap_or_default().into()])),
    }
}

/// Calls off a backup that is in the command's way. Commands that may find nothing to do call it off later, by themselves.
fn make_way(context: &Context, command: &Command) {
    let (verb, domain) = match command {
        Command::Shutdown { domain, .. } => ("shutdown", domain),
        Command::Destroy { domain, .. } => ("destroy", domain),
        Command::PutAway { domain, .. } => ("put-away", domain),
        Command::Save { domain, .. } => ("save", domain),
        Command::Rename { domain, .. } => ("rename", domain),
        Command::BlockDetach { domain, .. } => ("block-detach", domain),
        _ => return,
    };
    backup::lock::call_off(context, verb, domain);
}
