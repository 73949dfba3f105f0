//! Warns the admin of what a change would mean for the domains, before it is made.
//!
//! The warnings come from `cluster-stat forecast`, so that every command gives the same answer. If that program fails,
//! the change goes ahead without a warning.

use std::collections::BTreeSet;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use lvm2_edit::disks;
use lvm2_format::{Lv, Vg};
use nines_proto::records::Loss;
use nines_sys::child::Running;

use crate::changes::mirror::{home_of, hosts};
use crate::changes::opened::Opened;
use crate::changes::session::Session;

/// How long cluster-stat may take. It is short, because the command holds the group's lock meanwhile.
const FORECAST_TIMEOUT: Duration = Duration::from_secs(5);

/// Warns before these volumes or legs lose their data, or leave their mirror. Returns whether a domain is affected.
pub fn before_losing<'v>(session: &Session, vg: &Vg, parts: impl IntoIterator<Item = &'v Lv>) -> bool {
    tell(session, vg, &Loss { gone: parts.into_iter().map(|part| vg.id_of(part)).collect(), ..Loss::default() })
}

/// Warns before `parts` move to the disks that they have in `vg`. Returns whether a domain is affected.
pub fn before_moving(session: &Session, opened: &Opened, vg: &Vg, parts: &[&Lv]) -> bool {
    let hosts = hosts(opened);
    let place = |part: &Lv| {
        let is_spread = disks(vg, part).iter().map(|pv| &hosts[*pv]).collect::<BTreeSet<_>>().len() > 1;
        let home = if is_spread { String::new() } else { home_of(opened, &hosts, vg, part) };
        (vg.id_of(part), home)
    };
    let moved = parts.iter().filter_map(|part| vg.lvs.with_id(part.id)).map(place).collect();
    tell(session, vg, &Loss { moved, ..Loss::default() })
}

fn tell(session: &Session, vg: &Vg, loss: &Loss) -> bool {
    if !vg.is_clustered() || *loss == Loss::default() {
        return false;
    }
    let answer = ask(loss).unwrap_or_default();
    for line in answer.lines() {
        session.say.warning(format_args!("After this change, {line}."));
    }
    !answer.is_empty()
}

/// Runs `cluster-stat forecast`, and returns its output. `None`: it could not be run, or took too long.
fn ask(loss: &Loss) -> Option<String> {
    let mut command = Command::new(std::env::current_exe().ok()?.with_file_name("cluster-stat"));
    command.arg("forecast").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    let input = serde_json::to_vec(loss).ok()?;
    let mut running = Running::start(&mut command, input, 64 << 10).ok()?;
    let Ok(Some(_)) = running.wait(Instant::now() + FORECAST_TIMEOUT) else { return None };
    let (stdout, _) = running.into_output();
    String::from_utf8(stdout).ok()
}
