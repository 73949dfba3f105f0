//! Asks Xen for the CPU features of this host and its guests. Xen remembers the features that a guest has booted
//! with, after applying `cpuid`, across migrations and restores.

pub mod policy;

use std::time::Duration;

use anyhow::Context as _;
use nines_cli::{No, log};
use nines_proto::records::processor::{GuestCpu, HostCpu, Mismatch};

use crate::notes::RunDir;
use crate::program::Program;

/// Timeout for xen-cpuid. It normally answers within milliseconds, but needs seconds on a loaded, emulated machine.
const CPUID_TIMEOUT: Duration = Duration::from_secs(30);

fn xen_cpuid(arguments: &[&str]) -> anyhow::Result<String> {
    Program::from_env("XEN_CPUID", "xen-cpuid").ask(arguments, CPUID_TIMEOUT)
}

/// # Errors
/// xen-cpuid is missing, fails, or prints something else.
pub fn of_host() -> anyhow::Result<HostCpu> {
    let output = xen_cpuid(&["--policy"])?;
    policy::host(&output).context("xen-cpuid --policy")
}

/// The CPU of the domain that runs on `host` with this id.
///
/// # Errors
/// As [`of_host`], or this host has no note of the domain.
pub fn of_guest(host: &HostCpu, name: &str, id: u32) -> anyhow::Result<GuestCpu> {
    let run = RunDir::open()?;
    let domain = run.read(name)?.context("this host has no record of the running domain")?;
    let pv = domain.is_pv();
    let option = format!("--policy={id}");
    let output = xen_cpuid(&[&option])?;
    let seen = policy::domain(&output, id)
        .with_context(|| format!("cannot read the guest's CPU features with xen-cpuid {option}"))?;
    host.guest(pv, &seen).context("xen-cpuid --policy lists no CPU features for guests of this domain's type")
}

/// The CPU features of a domain that is about to leave this host. On failure, only logs and returns `None`.
pub fn of_departing_guest(name: &str, id: u32) -> Option<GuestCpu> {
    of_host().and_then(|host| of_guest(&host, name, id)).inspect_err(|error| warn(name, error)).ok()
}

/// Refuses a guest that cannot run on the CPU of this host, `node`. `guest` is `None` if its features
/// could not be read where it ran before.
pub fn admit(name: &str, guest: Option<&GuestCpu>, node: &str) -> Result<(), No> {
    let Some(guest) = guest else { return Ok(()) };
    let host = match of_host() {
        Ok(host) => host,
        Err(error) => {
            warn(name, &error);
            return Ok(());
        }
    };
    let Some(mismatch) = host.mismatch(guest) else { return Ok(()) };
    let advice = match mismatch {
        Mismatch::Vendor { .. } => "shut it down and start it there instead",
        Mismatch::Lacks(_) => {
            "xen-domctl cpuid prints a line for the domain file that hides these features from its next start on"
        }
    };
    Err(No(format!("{name}: would crash on {node}: {mismatch}; {advice}")))
}

fn warn(name: &str, error: &anyhow::Error) {
    log(format_args!("{name}: the features of its CPU are not checked: {error:#}"));
}
