//! Lets xl parse a domain's file in a dry run before the domain is enrolled. Otherwise a mistake in the file would show
//! only at the next failover.

use std::fs::File;
use std::io::Write;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use nines_cli::{No, clean, log};
use nines_sys::child::Running;
use nix::sys::memfd::{MFdFlags, memfd_create};
use xen_host::domain::Domain;

use crate::context::Context;

const XL_TIMEOUT: Duration = Duration::from_secs(60);
/// If xl refuses this too, the fault is the host's.
const VALID_FILE: &str = "name = \"trial\"\nkernel = \"/dev/null\"\n";

/// Refuses a domain that xl would not build. If xl does not work at all on this host, that is only logged.
pub fn check(context: &Context, domain: &Domain) -> anyhow::Result<()> {
    let name = &domain.name;
    domain.check_buildable().map_err(|why| No(format!("{name}: {}", clean(&why))))?;
    match xl_error(context, &domain.to_xl()) {
        Ok(None) => {}
        Ok(Some(why)) if matches!(xl_error(context, VALID_FILE), Ok(None)) => {
            bail!(No(format!(
                "{name}: could not start with these settings, so nothing is changed: xl says: {}",
                clean(&why)
            )));
        }
        _ => log(format_args!("{name}: its settings are not checked, because xl does not work on this host")),
    }
    Ok(())
}

/// xl's message about the domain file `text`. `None`: xl accepts the file.
fn xl_error(context: &Context, text: &str) -> anyhow::Result<Option<String>> {
    // xl reads only regular files.
    let mut file = File::from(memfd_create("domain", MFdFlags::MFD_CLOEXEC)?);
    file.write_all(text.as_bytes())?;
    let mut command = context.xl.program.command(&["-N", "create", "/proc/self/fd/0"]);
    let mut xl = Running::start(command.stdin(file).stdout(Stdio::null()).stderr(Stdio::piped()), Vec::new(), 0)?;
    let status = xl.wait(Instant::now() + XL_TIMEOUT)?.context("xl does not answer")?;
    Ok(if status.success() { None } else { Some(xl.last_line()) })
}
