//! `xen-domctl boot-files`: lists the files that enrolled domains boot from, and keeps their packages installed.

use std::io::Write;

use nines_cli::Exit;
use xen_host::boot_files::{is_noted, needed, protect, table};

use crate::context::Context;

pub fn show(context: &Context) -> anyhow::Result<Exit> {
    let situation = context.cluster()?.situation()?;
    let table = table(&needed(&situation.domains))?;
    // Without quorum this host may not know any enrolment yet, so an existing list is not overwritten.
    if situation.quorate || !is_noted() {
        protect(&table)?;
    }
    write!(nines_cli::stdout(), "{table}")?;
    Ok(Exit::Ok)
}
