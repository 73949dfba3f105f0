//! Runs xl(1), which controls the hypervisor.

use std::ffi::OsStr;
use std::io::Write;
use std::os::fd::BorrowedFd;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail};
use nines_cli::log;
use nines_sys::file::replace;
use nines_sys::proc::unblock_signals;
use serde::Deserialize;

use crate::domain::Domain;
use crate::identity::Identity;
use crate::memory::allowance;
use crate::notes::{Guard, RunDir};
use crate::program::Program;
use crate::row::{Row, incoming, parse_list};
use crate::{hotplug, monitor, pygrub, scope, vnc};

/// Timeout for a query to xl, which takes seconds on an emulated machine under load.
const QUERY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long xl may take to build or remove a small domain. Each hotplug script alone may take 40 s.
const BUILD_TIMEOUT: Duration = Duration::from_secs(300);
/// How long xl may take to copy a domain's memory. This is practically unlimited, because sizes and disks vary.
const COPY_TIMEOUT: Duration = Duration::from_secs(7 * 24 * 3600);
/// How often `xl list` is polled while a domain ends or reboots. xl sends no event for either.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(100);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How long a rebooting domain may be missing from `xl list`. The gap is longer while other domains are being built.
const REBOOT_TIMEOUT: Duration = Duration::from_secs(60);
/// After this time, a person at a terminal is told what the command waits for.
const NOTICE_DELAY: Duration = Duration::from_secs(4);
/// How long a destroyed domain may still be listed.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(30);

/// A part of what `xl list -l` says of a domain. xl leaves out what has its default value.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Devices {
    pub disks: Vec<BlockDevice>,
    pub nics: Vec<Nic>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct BlockDevice {
    pub vdev: String,
    pub pdev_path: PathBuf,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Nic {
    pub devid: u32,
    pub mac: String,
}

pub fn utf8(path: &Path) -> anyhow::Result<&str> {
    path.to_str().ok_or_else(|| anyhow!("{}: the path is not UTF-8", path.display()))
}

/// Sleeps between two polls. On a busy host a poll is slow, and would take the CPU from the hotplug scripts that are
/// waited for, which xl kills after 40 s. So polling gets a quarter of the time.
fn sleep_after_poll(polled: Instant) {
    std::thread::sleep((3 * polled.elapsed()).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL));
}

/// xl, or the program that `$XL` names.
#[derive(Debug, Clone)]
pub struct Xl {
    pub program: Program,
}

impl Xl {
    #[must_use]
    pub fn from_env() -> Self {
        let prelude = hotplug::prelude_file(&RunDir::from_env());
        Self { program: Program::from_env("XL", "xl").with_variable(hotplug::PRELUDE_VARIABLE, prelude) }
    }

    /// Replaces this process by xl. Returns only if that fails.
    pub fn exec(&self, arguments: &[impl AsRef<OsStr>]) -> anyhow::Error {
        let mut command = self.program.command(&[]);
        command.args(arguments);
        let error = unblock_signals(&mut command).exec();
        anyhow::Error::from(error).context("xl")
    }

    /// All domains of this host, and the host itself. The twins of xen-standby are left out.
    pub fn list(&self) -> anyhow::Result<Vec<Row>> {
        let mut rows = self.list_with_twins()?;
        crate::standby::hide(&mut rows);
        Ok(rows)
    }

    /// As [`Self::list`], but with the twins, and with guests that are suspended for a checkpoint shown as such.
    pub fn list_with_twins(&self) -> anyhow::Result<Vec<Row>> {
        let output = self.program.run(&["list", "-v"], QUERY_TIMEOUT, None)?;
        parse_list(&String::from_utf8_lossy(&output)).context("cannot parse the output of xl list")
    }

    /// Finds the domain's copies on this host. During a migration a copy may have a temporary name. Waits for a
    /// domain that reboots, because xl does not list it meanwhile.
    pub fn find(&self, identity: &Identity) -> anyhow::Result<Vec<Row>> {
        Ok(identity.among(&self.list_with(identity)?))
    }

    /// All domains of this host. If the domain `identity` is rebooting, first waits until xl lists it again.
    pub fn list_with(&self, identity: &Identity) -> anyhow::Result<Vec<Row>> {
        let (rows, _) = self.list_after_reboot(identity)?;
        Ok(rows)
    }

    /// As [`Self::list_with`], and when the last poll began.
    fn list_after_reboot(&self, identity: &Identity) -> anyhow::Result<(Vec<Row>, Instant)> {
        let name = &identity.name;
        let asked = Instant::now();
        let mut told = false;
        loop {
            let polled = Instant::now();
            // Look for xl's monitor process before listing. If there is none, an unlisted domain will not come back.
            let monitor = monitor::of(name)?;
            let mut rows = self.list_with_twins()?;
            // A twin has a monitor process too, once it has its devices.
            let twins = crate::standby::hide(&mut rows);
            let has_twin = twins.iter().any(|twin| twin.name == incoming(name));
            match monitor {
                Some(pid) if !has_twin && identity.among(&rows).is_empty() => {
                    if asked.elapsed() >= NOTICE_DELAY && !told {
                        log(format_args!("{name}: reboots; waiting until it is back"));
                        told = true;
                    }
                    if asked.elapsed() >= REBOOT_TIMEOUT {
                        let seconds = REBOOT_TIMEOUT.as_secs();
                        bail!(
                            "{name}: reboots, and is not back after {seconds} s; xl's process {pid} is to start it: try \
                             again, or end that process"
                        );
                    }
                }
                _ => return Ok((rows, polled)),
            }
            sleep_after_poll(polled);
        }
    }

    /// The xl for a command that leaves processes behind for the domain `name`.
    #[must_use]
    pub fn for_start_of(&self, name: &str) -> Self {
        Self { program: scope::around(&self.for_running(name).program, name) }
    }

    /// The xl that builds the domain `name`, of which this host has a note, and that reboots it later.
    #[must_use]
    pub fn for_running(&self, name: &str) -> Self {
        let run = RunDir::from_env();
        if let Err(error) = hotplug::provide_prelude(&run) {
            log(format_args!("{name}: Xen's slower scripts attach its devices: {error:#}"));
        }
        let Ok(Some(domain)) = run.read(name) else { return self.clone() };
        if let Err(error) = vnc::make_link(&run, &domain) {
            log(format_args!("{}: {error}", vnc::link(&run, name).display()));
        }
        Self { program: pygrub::restricted(&self.program, &domain) }
    }

    /// Builds the domain. xl inherits the [`Guard`] as its stdin, because xl goes on if this process is killed. Otherwise
    /// another command could take the domain for ended before xl lists it, and release its lock. xl's monitor process
    /// does not keep the guard, because it closes its stdin (`do_daemonize`).
    pub fn create(&self, domain: &Domain, config: &Path, guard: &Guard, stop: BorrowedFd<'_>) -> anyhow::Result<()> {
        let xl = self.for_start_of(&domain.name);
        let limit = BUILD_TIMEOUT + allowance(domain.memory());
        let create =
            |config: &Path| xl.program.run_with(guard.as_input()?, &["create", utf8(config)?], limit, Some(stop));

        let run = RunDir::from_env();
        let Some(private) = vnc::with_socket(&run, domain) else { return create(config).map(drop) };
        let config = run.hidden(&format!("{}.xl", domain.name));
        replace(&config, 0o600, |file| file.write_all(private.to_xl().as_bytes()))
            .with_context(|| config.display().to_string())?;
        let created = create(&config);
        // xl keeps the configuration itself, and the next start replaces a file that stays.
        let _ = std::fs::remove_file(config);
        created.map(drop)
    }

    /// Changes a domain. xl inherits the guard, so that no other command sees the change half done.
    pub fn change(&self, arguments: &[&str], guard: &Guard) -> anyhow::Result<()> {
        self.program.run_with(guard.as_input()?, arguments, BUILD_TIMEOUT, None).map(drop)
    }

    /// Copies a domain's memory to a file or from it. `arguments` come before the file. Without `stop`, xl is never ended.
    pub fn copy(
        &self,
        arguments: &[&str],
        file: &Path,
        guard: &Guard,
        stop: Option<BorrowedFd<'_>>,
    ) -> anyhow::Result<()> {
        self.program.run_with(guard.as_input()?, &[arguments, &[utf8(file)?]].concat(), COPY_TIMEOUT, stop).map(drop)
    }

    /// Asks the guest to shut down or to reboot, as `verb` says, and waits until it has shut down. With `-F`, xl
    /// presses the power button or the reset button of an HVM guest that has no drivers for Xen.
    pub fn ask_guest(&self, verb: &str, id: u32, limit: Duration, stop: BorrowedFd<'_>) -> anyhow::Result<()> {
        self.program.run(&[verb, "-w", "-F", &id.to_string()], limit, Some(stop)).map(drop)
    }

    /// The disks and the NICs that the domain has now.
    pub fn devices(&self, id: u32) -> anyhow::Result<Devices> {
        #[derive(Deserialize)]
        struct Listed {
            config: Devices,
        }
        let output = self.program.run(&["list", "-l", &id.to_string()], QUERY_TIMEOUT, None)?;
        let mut listed: Vec<Listed> =
            serde_json::from_slice(&output).context("cannot parse the output of xl list -l")?;
        let mut devices = listed.pop().ok_or_else(|| anyhow!("xl list -l: knows nothing of the domain {id}"))?.config;
        devices.nics.sort_by_key(|nic| nic.devid);
        Ok(devices)
    }

    /// Attaches a disk to a running domain.
    pub fn attach(&self, id: u32, disk: &str) -> anyhow::Result<()> {
        self.program.run(&["block-attach", &id.to_string(), disk], BUILD_TIMEOUT, None).map(drop)
    }

    /// Detaches a disk from a running domain.
    pub fn detach(&self, id: u32, vdev: &str) -> anyhow::Result<()> {
        self.program.run(&["block-detach", &id.to_string(), vdev], BUILD_TIMEOUT, None).map(drop)
    }

    /// Pauses the domain, and returns whether it is paused now. xl's exit status does not show this.
    pub fn pause(&self, id: u32) -> anyhow::Result<bool> {
        self.program.run(&["pause", &id.to_string()], QUERY_TIMEOUT, None)?;
        self.is_paused(id)
    }

    pub fn is_paused(&self, id: u32) -> anyhow::Result<bool> {
        Ok(self.list()?.iter().any(|row| row.id == id && row.is_paused()))
    }

    pub fn rename(&self, id: u32, name: &str) -> anyhow::Result<()> {
        self.program.run(&["rename", &id.to_string(), name], QUERY_TIMEOUT, None).map(drop)
    }

    /// Destroys the copies left over from a start or a migration. Logs each copy, because no user has asked for this.
    pub fn clear_away(&self, identity: Identity) -> anyhow::Result<()> {
        self.end(identity.by_uuid(), |identity, row| {
            log(format_args!("{}: destroying the leftover domain {} with id {}", identity.name, row.name, row.id));
        })
    }

    /// Destroys the domain's copies on this host, and waits until they are gone.
    pub fn destroy(&self, identity: &Identity) -> anyhow::Result<()> {
        self.end(identity.clone(), |_, _| {})
    }

    /// Destroys the domain's copies, and waits until they are gone. `before` is called for each copy first.
    fn end(&self, mut identity: Identity, before: impl Fn(&Identity, &Row)) -> anyhow::Result<()> {
        let mut ended = Vec::new();
        let mut failure = Ok(());
        let mut until = Instant::now();
        loop {
            let rows = self.find(&identity)?;
            let Some(row) = rows.first() else { return Ok(()) };
            identity = identity.seen_as(row);
            // Copies are destroyed by their ids, because two copies may have the same name for a moment. A domain that
            // has rebooted has a new id.
            for row in &rows {
                if !ended.contains(&row.id) {
                    ended.push(row.id);
                    before(&identity, row);
                    // A failed `xl destroy` is reported only if the domain is still listed in the end, because the
                    // domain may have ended by itself.
                    let limit = BUILD_TIMEOUT + allowance(row.memory);
                    if let Err(error) = self.program.run(&["destroy", &row.id.to_string()], limit, None) {
                        failure = Err(error);
                    }
                    until = Instant::now() + REMOVAL_TIMEOUT + allowance(row.memory);
                }
            }
            if Instant::now() >= until {
                failure?;
                let seconds = REMOVAL_TIMEOUT.as_secs();
                bail!("{}: xl still lists it over {seconds} s after it was destroyed", identity.name);
            }
            std::thread::sleep(MIN_POLL_INTERVAL);
        }
    }

    pub fn unpause(&self, id: u32) -> anyhow::Result<()> {
        self.program.run(&["unpause", &id.to_string()], BUILD_TIMEOUT, None).map(drop)
    }

    /// Looks at the domain's copies until `is_done`, at most for `limit`. Returns them as they were seen last.
    pub fn wait(
        &self,
        identity: &Identity,
        limit: Duration,
        mut is_done: impl FnMut(&[Row]) -> anyhow::Result<bool>,
    ) -> anyhow::Result<Vec<Row>> {
        let began = Instant::now();
        loop {
            let (all, polled) = self.list_after_reboot(identity)?;
            let rows = identity.among(&all);
            if is_done(&rows)? || began.elapsed() >= limit {
                return Ok(rows);
            }
            sleep_after_poll(polled);
        }
    }
}
