//! `xen-domctl heal --rebuild`: replaces the copies of a running domain whose disks are lost. Each gets new extents on
//! a host that `xen_plan` chooses, and is resynced. The command also takes the name of a raid1 volume that no running
//! domain uses.

use nines_cli::{Exit, No, clean, log, now};
use xen_host::notes::RunDir;
use xen_plan::{Outlook, Rebuild};

use crate::backup::lock::clear_away;
use crate::context::Context;
use crate::guest_md::heal::{attach_stale, take_away};
use crate::volume::disks::Disks;

/// Begins the rebuilds. `is_ordered`: a person has asked, so do not wait for a host's return or for other rebuilds.
pub fn rebuild(context: &Context, typed: &str, is_ordered: bool) -> anyhow::Result<Exit> {
    let mut cluster = context.cluster()?;
    cluster.catch_up()?;
    // `loose` has the raid1 volumes without a running domain. They have no guard.
    let (run, name, _guard) = if cluster.situation()?.loose.contains_key(typed) {
        (RunDir::open()?, typed.to_owned(), None)
    } else {
        let (run, name, guard) = context.guard(typed)?;
        guard.mark_brief()?;
        cluster.require_ours(&name)?;
        (run, name, Some(guard))
    };

    let mut situation = cluster.situation()?;
    let disks = Disks::read(&context.vg_tool, &situation)?;
    // The keys may still list a disk that has failed since the group's last change.
    disks.update(&mut situation);

    let mut begun = 0;
    let mut has_half = false;
    let mut obstacles = Vec::new();
    let rebuilds = situation.rebuilds(now(), is_ordered.then_some(&name));
    for Rebuild { volume, lost, outlook, .. } in rebuilds.into_iter().filter(|rebuild| rebuild.domain == name) {
        let mut copies = situation.loose.get(&name).or_else(|| situation.copies.get(&name)).into_iter().flatten();
        let lost = copies.find(|copy| Some(&copy.id) == lost.as_ref());
        let host = match outlook {
            Outlook::Due(_) if lost.is_some_and(|copy| !disks.lacks_disk(&copy.volume)) => {
                let starts = format!("; the resync begins when the volume is active: vg-tool lvchange -aey {name}");
                Err(format!(
                    "the copy's disk is present, so the copy needs a resync at most{}",
                    if name == volume { &starts } else { "" }
                ))
            }
            Outlook::Due(host) => Ok(host),
            Outlook::Queued if begun > 0 => continue,
            other => Err(other.to_string()),
        };
        let half = lost.filter(|copy| copy.volume == volume);
        let how: &[&str] = if lost.is_some() { &["--repair"] } else { &["--mirrors", "+1"] };
        let result = host.map_err(anyhow::Error::msg).and_then(|host| {
            // A volume with the snapshot of a backup can get neither other extents nor another leg.
            if half.is_some() || lost.is_none() {
                clear_away(context, "heal", &name)?;
            }
            if let Some(half) = half {
                take_away(context, &run, &name, half)?;
            }
            context.vg_tool.convert(how, &volume, &disks.free_on(&volume, &host))?;
            Ok(host)
        });
        match result {
            Ok(host) => {
                log(format_args!("{name}: a copy of {volume} is being rebuilt on {}", clean(&host)));
                begun += 1;
                has_half |= half.is_some();
            }
            Err(error) => obstacles.push(format!("{volume}: {error:#}")),
        }
    }

    // If attaching the rebuilt half fails, vg-keeper tries again.
    let only_one = true;
    if has_half && let Err(error) = attach_stale(context, &run, &name, None, only_one) {
        log(format_args!("{error:#}"));
    }
    if !obstacles.is_empty() {
        return Err(No(format!("{name}: {}", clean(&obstacles.join("; ")))).into());
    }
    if begun == 0 {
        return Err(No(format!("{name}: lacks no copy, so there is nothing to rebuild")).into());
    }
    Ok(Exit::Ok)
}
