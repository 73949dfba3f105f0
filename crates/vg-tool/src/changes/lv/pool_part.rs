//! Activates the metadata or the data of an inactive thin pool by itself, read-only, for programs such as thin_dump(8).

use lvm2_format::{Lv, Vg};

use crate::args::say::ask;
use crate::args::stop::{Context, Result, Stop};
use crate::args::values::LvMode;
use crate::changes::session::Session;
use crate::devices::{Activation, TPOOL, dm_uuid, has_devices, mappable, own_uuid};

/// Whether the volume is the metadata or the data of a thin pool.
#[must_use]
pub fn is_pool_part(vg: &Vg, lv: &Lv) -> bool {
    vg.whole(lv).is_some_and(Lv::is_pool)
}

/// Whether the command names only such a part, and the admin confirms that. Call it before the group is locked.
#[must_use]
pub fn is_confirmed(session: &Session) -> bool {
    let is_named = matches!(&session.options.args[..], [name] if name.ends_with("_tmeta") || name.ends_with("_tdata"));
    if !is_named {
        return false;
    }
    let is_confirmed = session.options.has("yes") || ask("Do you want to activate component LV in read-only mode?");
    if is_confirmed {
        session.say.result("Allowing activation of component LV.");
    }
    is_confirmed
}

/// Activates the part. It takes the pool's lock, so that no other host changes the pool meanwhile.
///
/// # Errors
/// The pool is active on some host, or the kernel refuses.
pub fn on(activation: &mut Activation<'_>, part: &Lv) -> Result<()> {
    let vg = &*activation.group.vg;
    let pool = vg.root(part);
    mappable(vg, pool)?;
    if is_running(activation, pool)? {
        return Err(Stop::failed(format_args!(
            "Activation of logical volume {0}/{1} is prohibited while logical volume {0}/{2} is active.",
            vg.name, part.name, pool.name
        ))
        .then("Deactivate the pool and its volumes first."));
    }
    if let Some(cluster) = activation.cluster.as_deref_mut() {
        cluster.lock_lv(vg, pool, LvMode::Exclusive)?;
    }
    activation.on_read_only(part).map_err(|stop| match off(activation, part) {
        Ok(()) => stop,
        Err(also) => stop.then(also.message),
    })
}

/// Deactivates the part. The pool's lock is released with the last device.
///
/// # Errors
/// The pool or a program uses the part.
pub fn off(activation: &mut Activation<'_>, part: &Lv) -> Result<()> {
    let vg = &*activation.group.vg;
    let pool = vg.root(part);
    if is_running(activation, pool)? {
        return Err(Stop::failed(format_args!("Logical volume {}/{} in use.", vg.name, part.name))
            .then("Deactivate its pool and the pool's volumes instead."));
    }
    let work = activation.begin(vg, pool)?;
    let removed = work.remove(&own_uuid(vg, part));
    work.intent.end().and(removed)?;
    if has_devices(activation.mapper, vg, pool).at(&pool.name)? { Ok(()) } else { activation.off(pool) }
}

fn is_running(activation: &Activation<'_>, pool: &Lv) -> Result<bool> {
    Ok(activation.mapper.status(&(dm_uuid(&activation.group.vg, pool) + TPOOL)).at(&pool.name)?.is_some())
}
