//! `xen-domctl end-hung`: destroys a hung domain for xen-keeper, which then restarts it. The keeper's view may be a few
//! seconds old, so everything that forbids this is checked again under the domain's guard.

use std::net::TcpStream;
use std::time::Duration;

use nines_cli::{Exit, No, log};
use nines_proto::records::history::Happening;
use xen_host::identity::Identity;
use xen_host::notes::Mark;
use xen_host::{monitor, standby};

use crate::context::Context;
use crate::gates::held_volume;
use crate::migrate::source::killed::withdraw_offer;

/// How long a guest has for its last chance to answer.
const LAST_PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// `id` is the domain's id in xl's table. The domain must be suspended, unless its probe `is_silent`.
pub fn end_hung(context: &Context, typed: &str, id: u32, is_silent: bool) -> anyhow::Result<Exit> {
    // A standby twin delays the guest's network output, which can make a healthy guest seem silent.
    let was_held = standby::holds_output(typed);
    let (run, name, _guard) = context.guard(typed)?;
    let refuse = |why: &str| Err(No(format!("{name}: is not restarted: {why}")).into());
    // This comes before the listing, because an xl that ends may resume the guest.
    if monitor::is_being_copied(&name, id) {
        return refuse("xl is saving or migrating it");
    }
    let identity = Identity::of(&run, &name)?.by_uuid();
    let why = match &context.xl.find(&identity)?[..] {
        [row] if row.id == id && (row.is_suspended() || row.is_half_moved()) => "stays suspended",
        [row] if row.id == id && is_silent && !row.is_paused() && !row.has_ended() => "does not answer its probe",
        _ => return refuse(&context.describe_state(&run, &name)),
    };
    if let Some(held) = held_volume(&context.vg_tool.uses(&run.require(&name)?)?) {
        return refuse(&format!("{}: requests wait for its disk", held.volume));
    }

    let mut cluster = context.cluster()?;
    // The keeper may have been held up since its probe. And the guard has ended a twin, which may have been all that kept
    // the guest silent.
    let timeout = if was_held { standby::LONGEST_HOLD } else { LAST_PROBE_TIMEOUT };
    if (was_held || is_silent)
        && let Some(probe) = cluster.last_seen_enrolment(&name)?.and_then(|enrolled| enrolled.value.probe)
        && TcpStream::connect_timeout(&probe, timeout).is_ok()
    {
        return refuse("it answers its probe again");
    }

    withdraw_offer(&mut cluster, &name)?;
    cluster.require_ours(&name)?;
    log(format_args!("{name}: {why}; destroying it, so that it starts again"));
    run.mark(&name, Mark::Hung, "")?;
    context.xl.destroy(&identity)?;
    crate::history::record_keeper_event(context, &name, Happening::DestroyedForHang { how: why.into() });
    Ok(Exit::Ok)
}
