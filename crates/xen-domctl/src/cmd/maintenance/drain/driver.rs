//! The I/O of node-drain. Its state machines, [`super::host`] and [`super::guest`], decide what to do. This file
//! carries out each [`Action`], and returns the result as an [`Event`]. It prints failures, but leaves their
//! consequences to the machines.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::{Duration, Instant};
use std::{env, fs, io, process, thread};

use nines_cli::{Exit, No, clean, log, report};
use nines_sys::poll::Polling;
use nines_sys::proc::unblock_signals;
use nix::sys::signal::{SigSet, Signal, kill};
use nix::unistd::Pid;
use serde::Deserialize;
use xen_host::notes::{RunDir, remove};

use super::guest::Stop;
use super::host::Limits;
use super::steps::{Action, Event, Kind, Owned, Quorum, Running};
use super::turns::Turns;
use crate::cmd::list;
use crate::cmd::maintenance::emptiness::Emptiness;
use crate::cmd::maintenance::{Order, Switch, maintenance};
use crate::context::Context;
use crate::migrate::source::underway::migrations;
use crate::xend::{self, Verb};

pub struct Driver {
    pub context: Context,
    pub limits: Limits,
    /// The whole cluster is being switched off, so all hosts stop their guests now.
    pub halts: bool,
    /// This host's name, once cluster-join has answered.
    pub node: OnceLock<String>,
}

/// node-drain creates this file when it begins a maintenance. `--end` ends a maintenance only if the file exists, so an
/// admin's maintenance survives a boot.
pub fn marker() -> PathBuf {
    env::var_os("XEN_KEEPER_STATE").map_or_else(|| "/var/lib/xen-keeper".into(), PathBuf::from).join("drained")
}

impl Driver {
    /// Runs a state machine to its end. `step` gets the seconds since the start and the last event, and returns the
    /// next actions.
    pub fn run(&self, mut step: impl FnMut(u64, Event) -> Vec<Action>) -> Exit {
        let began = Instant::now();
        let mut event = Some(Event::Done);
        while let Some(last) = event.take() {
            for action in step(began.elapsed().as_secs(), last) {
                if let Action::End(exit) = action {
                    return exit;
                }
                event = Some(self.perform(action));
            }
        }
        Exit::Ok
    }

    fn perform(&self, action: Action) -> Event {
        self.try_to(action).unwrap_or_else(|error| {
            report(&error);
            if error.is::<No>() { Event::Refused } else { Event::Failed }
        })
    }

    fn try_to(&self, action: Action) -> anyhow::Result<Event> {
        let context = &self.context;
        match action {
            Action::Say(text) => log(format_args!("{}", clean(&text))),
            Action::Pause => thread::sleep(Duration::from_secs(1)),
            Action::AskQuorum => return Ok(Event::Quorum(self.quorum())),
            Action::Look => return Ok(Event::Looked(self.read_emptiness().inspect_err(report).ok())),
            Action::Mark(true) => self.mark(),
            Action::Mark(false) => remove(&marker())?,
            Action::Order => self.order(Switch::On)?,
            Action::StartKeeper => xend::run(Verb::Start).map(drop)?,
            Action::StopKeeper => xend::run(Verb::Stop).map(drop)?,
            Action::CallOff(only) => call_off_migrations(only.as_deref())?,
            Action::ListRunning => return Ok(Event::Running(self.running().inspect_err(report).ok())),
            Action::ListOwned => return Ok(Event::Owned(self.owned().inspect_err(report).ok())),
            Action::Stop(guests) => self.stop_guests(guests)?,
            Action::AwaitCommands(only) => self.await_commands(only)?,
            Action::Release(name) => return domctl(&["release", &name]),
            Action::Unpause(name) => return domctl(&["unpause", &name]),
            Action::Shutdown(name, limit) => {
                return domctl(&["shutdown", "--again", "--wait", &limit.to_string(), &name]);
            }
            Action::Destroy(name) => return domctl(&["destroy", "--again", &name]),
            Action::XlShutdown(id, seconds) => {
                let id = id.map(|id| id.to_string());
                let words = match &id {
                    Some(id) => ["shutdown", "-w", "-F", id.as_str()],
                    None => ["shutdown", "-a", "-w", "-F"],
                };
                context.xl.program.run(&words, Duration::from_secs(seconds.max(1)), None)?;
            }
            Action::XlDestroy(id) => return status(context.xl.program.command(&["destroy", &id.to_string()])),
            Action::Deactivate => self.deactivate()?,
            Action::End(_) => {}
        }
        Ok(Event::Done)
    }

    /// Stops the guests side by side, each in its turn.
    fn stop_guests(&self, mut guests: Vec<(String, Kind)>) -> anyhow::Result<()> {
        let context = &self.context;
        let situation =
            if self.halts { context.cluster().and_then(|mut cluster| cluster.situation()).ok() } else { None };
        let turns = Turns::new(situation, self.limits.stop);
        guests.sort_by_key(|(name, _)| turns.of(name));

        // Ctrl-C waits until this is done. A guest that powers off later would keep its lock and its volumes.
        let interrupt = SigSet::from(Signal::SIGINT);
        interrupt.thread_block()?;
        thread::scope(|scope| {
            for (name, kind) in guests {
                let seconds_left = turns.wait_for(context, &name);
                let mut machine = Stop::new(name, kind, seconds_left);
                scope.spawn(move || self.run(|now, event| machine.step(now, event)));
            }
        });
        Ok(interrupt.thread_unblock()?)
    }

    fn await_commands(&self, only: Option<String>) -> anyhow::Result<()> {
        let run = RunDir::open()?;
        let mut names = match only {
            Some(name) => vec![name],
            None => run.with_guard()?,
        };
        names.retain(|name| run.is_guarded(name));
        for name in &names {
            log(format_args!("{name}: waiting for xen-domctl to end its work on this domain"));
        }
        let polling = Polling::new(Duration::from_secs(self.limits.stop), Duration::from_millis(100));
        polling.until(|| !names.iter().any(|name| run.is_guarded(name)));
        Ok(())
    }

    pub fn node(&self) -> &str {
        self.node.get().map_or("", String::as_str)
    }

    /// This host's name, and whether the cluster has quorum. `None`: cluster-join does not answer.
    pub fn quorum(&self) -> Option<Quorum> {
        let status = self.context.cluster().and_then(|mut cluster| cluster.client.status()).ok()?;
        let node = self.node.get_or_init(|| status.node).clone();
        Some(Quorum { node, is_quorate: status.quorate })
    }

    pub fn read_emptiness(&self) -> anyhow::Result<Emptiness> {
        Emptiness::of(&mut self.context.cluster()?, self.node())
    }

    pub fn order(&self, switch: Switch) -> anyhow::Result<()> {
        let node = self.node().into();
        let going_down = self.limits.is_going_down;
        maintenance(&self.context, &Order { node, switch: Some(switch), drain: true, going_down, ..Order::default() })
            .map(drop)
    }

    /// Creates the [`marker`] file. A failure is only logged: a full disk is no reason to stop the guests.
    fn mark(&self) {
        let path = marker();
        let folder = fs::create_dir_all(path.parent().unwrap_or(&path));
        if let Err(error) = folder.and_then(|()| nines_sys::file::replace(&path, 0o644, |_| Ok(()))) {
            log(format_args!(
                "{}: {error}; so maintenance will not end by itself: after the boot, type: xen-domctl maintenance {} off",
                path.display(),
                self.node()
            ));
        }
    }

    pub fn running(&self) -> anyhow::Result<Vec<Running>> {
        if env::var_os("XL").is_none() && !is_domain_0()? {
            return Ok(Vec::new());
        }
        let guests = self.context.xl.list()?.into_iter().filter(|row| row.id > 0 && !row.is_zombie());
        Ok(guests.map(|row| Running { is_half_moved: row.is_half_moved(), id: row.id, name: row.name }).collect())
    }

    fn owned(&self) -> anyhow::Result<Vec<Owned>> {
        let owned = |entry: list::Entry| {
            let kind = match (entry.saved, entry.state) {
                (Some(_), _) => Kind::Saved,
                (None, Some(state)) if state.contains('p') => Kind::Paused,
                (None, _) => Kind::Runs,
            };
            Owned { name: entry.name, id: entry.id, kind }
        };
        Ok(list::entries(&self.context)?.into_iter().filter(|entry| entry.host == self.node()).map(owned).collect())
    }

    fn deactivate(&self) -> anyhow::Result<()> {
        #[derive(Deserialize)]
        struct Group {
            vg_name: String,
            vg_attr: String,
        }
        let groups: Vec<Group> = self.context.vg_tool.report("vgs", "vg_name,vg_attr")?;
        let clustered = groups.iter().filter(|group| group.vg_attr.ends_with('c'));
        // All groups are tried, and the first error counts.
        let mut result = Ok(());
        for group in clustered {
            let deactivated = self.context.vg_tool.run_shown(&["vgchange", "-q", "-an", &group.vg_name]);
            result = result.and(deactivated);
        }
        result
    }
}

fn call_off_migrations(only: Option<&str>) -> anyhow::Result<()> {
    for migration in migrations(&RunDir::open()?)? {
        if only.is_none_or(|name| name == migration.domain) {
            log(format_args!("{}: calling its move to {} off", migration.domain, migration.to));
            // It may just have ended.
            let _ = kill(Pid::from_raw(migration.pid.try_into()?), Signal::SIGTERM);
        }
    }
    Ok(())
}

/// A host that was booted without Xen, or is itself a guest, has no guests. Without xenfs that is left to xl.
fn is_domain_0() -> io::Result<bool> {
    match fs::read_to_string("/proc/xen/capabilities") {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Path::new("/proc/xen").exists()),
        capabilities => Ok(capabilities?.contains("control_d")),
    }
}

fn domctl(words: &[&str]) -> anyhow::Result<Event> {
    let mut command = process::Command::new(env::current_exe()?.with_file_name("xen-domctl"));
    command.args(words);
    status(command)
}

/// Runs a command where Ctrl-C does not reach it.
fn status(mut command: process::Command) -> anyhow::Result<Event> {
    let status = unblock_signals(&mut command).process_group(0).status()?;
    Ok(if status.success() { Event::Done } else { Event::Failed })
}
