//! `xen-domctl tend`, a hidden command that xen-keeper runs. It cleans up after a killed command, and does the work of
//! xl's monitor process if that has ended.
//!
//! The monitor removes or restarts a domain whose guest has shut down. Up to Xen 4.19 it ends when its guest is
//! suspended, even if the save or the migration then fails.

use std::fs;
use std::path::Path;

use nines_cli::{Exit, log};
use xen_host::domain::Domain;
use xen_host::monitor;
use xen_host::notes::{Mark, RunDir};
use xen_host::row::Row;

use crate::cmd::reboot;
use crate::context::Context;
use crate::image;
use crate::migrate::source::killed;
use crate::running::Running;

/// Where xl puts the memory of guests that have crashed.
const DUMPS: &str = "/var/lib/xen/dump";

/// What is to be done for a domain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Due {
    /// The guest has shut down. Its domain file says whether its memory is dumped, and whether it starts again.
    End { dumps: bool, restarts: bool },
    /// The domain has rebooted, and xl has given it the name that it had before a rename.
    Name,
}

/// The work that is due for the domain in this row of xl's table. For an enrolled domain only a reboot is handled here.
/// Any other end is left to the keepers, which count the crashes.
#[must_use]
pub fn due(run: &RunDir, name: &str, row: &Row, is_enrolled: bool) -> Option<Due> {
    if !row.has_ended() {
        let has_former_name =
            row.name != name && run.marked(name, Mark::FormerName).is_some_and(|former| former == row.name);
        return if has_former_name { Some(Due::Name) } else { None };
    }
    let reason = *row.state.as_bytes().get(4)?;
    let is_reboot = reason == b'r';
    if is_enrolled && !is_reboot {
        return None;
    }
    let has_no_monitor = matches!(monitor::of(name), Ok(None));
    if !has_no_monitor {
        return None;
    }
    let Ok(Some(domain)) = run.read(name) else { return None };
    after_end(&domain, reason)
}

/// The action from the domain file's `on_*` keys, or xl's default. `reason` is the fifth letter of xl's state.
fn after_end(domain: &Domain, reason: u8) -> Option<Due> {
    let (key, default) = match reason {
        b'-' => ("on_poweroff", "destroy"),
        b'r' => ("on_reboot", "restart"),
        b'c' => ("on_crash", "destroy"),
        b'w' => ("on_watchdog", "destroy"),
        b'S' => ("on_soft_reset", "restart"),
        _ => return None,
    };
    let action = domain.text(key).unwrap_or(default);
    if action == "preserve" {
        return None;
    }
    let restarts = action.ends_with("restart") || action == "soft-reset";
    Some(Due::End { dumps: action.starts_with("coredump-"), restarts })
}

/// Cleans up after a killed command, or does the work that [`due`] finds.
pub fn tend(context: &Context, typed: &str) -> anyhow::Result<Exit> {
    let (run, name, guard) = context.guard_without_cleanup(typed)?;
    guard.mark_brief()?;
    if run.marked(&name, Mark::Work).is_some() {
        crate::unfinished::take_over(context, &run, &name, &guard)?;
        return Ok(Exit::Ok);
    }
    if run.marked(&name, Mark::Moving).is_some() {
        killed::clear_up(context, &run, &name)?;
        return Ok(Exit::Ok);
    }

    let mut running = context.listed_with(run, name, guard)?;
    // A killed migration leaves its lock offer open. The destination would then never count as empty for a maintenance.
    if running.cluster.require_ours(&running.name)?.offered_to.is_some() && has_stayed(&running.row) {
        killed::withdraw_offer(&mut running.cluster, &running.name)?;
    }
    do_due_work(context, &mut running)?;
    Ok(Exit::Ok)
}

/// Whether the domain has stayed on this host after an aborted migration. Then its lock offer can be withdrawn.
#[must_use]
pub fn has_stayed(row: &Row) -> bool {
    !row.is_half_moved() && !row.state.contains('s')
}

/// Does the work that [`due`] finds for the domain.
pub fn do_due_work(context: &Context, running: &mut Running) -> anyhow::Result<()> {
    let name = running.name.clone();
    let is_enrolled = running.cluster.last_seen_enrolment(&name)?.is_some();
    match due(&running.run, &name, &running.row, is_enrolled) {
        None => Ok(()),
        Some(Due::Name) => context.xl.rename(running.row.id, &name),
        Some(Due::End { dumps, restarts }) => {
            let next = if restarts { "starts again" } else { "is removed" };
            log(format_args!(
                "{name}: has shut down and {next}; xen-domctl sees to that, because xl does not watch it any more"
            ));
            if dumps {
                let dumped = fs::create_dir_all(DUMPS).map_err(anyhow::Error::from);
                if let Err(error) = dumped.and_then(|()| image::dump(context, running, &Path::new(DUMPS).join(&name))) {
                    log(format_args!("{error:#}"));
                }
            }
            if restarts { reboot::rebuild(context, running) } else { context.xl.destroy(&running.identity) }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_domain_file_says_what_follows_an_end() {
        let after = |line: &str, reason| {
            let text = format!("name='g'\nkernel='/k'\n{line}");
            after_end(&xen_host::notes::parse(text.as_bytes(), Path::new("g"), |_| true).unwrap(), reason)
        };
        let end = |dumps, restarts| Some(Due::End { dumps, restarts });
        assert_eq!(
            b"-rcw".map(|reason| after("", reason)),
            [false, true, false, false].map(|restarts| end(false, restarts))
        );
        assert_eq!(after("on_crash='coredump-restart'", b'c'), end(true, true));
        assert_eq!(after("on_reboot='destroy'", b'r'), end(false, false));
        assert_eq!(after("on_poweroff='preserve'", b'-'), None);
    }
}
