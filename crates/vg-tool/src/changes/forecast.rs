//! Says what a change would mean for the domains, before it is made. cluster-stat judges that, so that every command
//! gives the same answer. A change never depends on that answer.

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

/// The command holds the group's lock meanwhile.
const FORECAST_TIMEOUT: Duration = Duration::from_secs(5);

/// Before these volumes or legs lose their data, or leave their mirror. Returns whether a domain is concerned.
pub fn before_losing<'v>(session: &Session, vg: &Vg, parts: impl IntoIterator<Item = &'v Lv>) -> bool {
    tell(session, vg, &Loss { gone: parts.into_iter().map(|part| vg.id_of(part)).collect(), ..Loss::default() })
}

/// Before `parts` get the places that they have in `vg`. Returns whether a domain is concerned.
pub fn before_moving(session: &Session, opened: &Opened, vg: &Vg, parts: &[&Lv]) -> bool {
    let hosts = hosts(opened);
    let place = |part: &Lv| {
        let is_spread = disks(vg, part).iter().map(|pv| &hosts[*pv]).collect::<BTreeSet<_>>().len() > 1;
        (vg.id_of(part), if is_spread { String::new() } else { home_of(opened, &hosts, vg, part) })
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

fn ask(loss: &Loss) -> Option<String> {
    let mut command = Command::new(std::env::current_exe().ok()?.with_file_name("cluster-stat"));
    command.arg("forecast").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut running = Running::start(&mut command, serde_json::to_vec(loss).ok()?, 64 << 10).ok()?;
    running.wait(Instant::now() + FORECAST_TIMEOUT).ok()??;
    String::from_utf8(running.into_output().0).ok()
}
