//! `domu-restore --in-place` and `xen-domctl rollback`: overwrites a stopped domain's volumes with a backup.
//!
//! That cannot be undone. So all data that has to be written is first read from the backup and checked. While the
//! volumes are being written, they have a tag that keeps the domain from starting.

use anyhow::{bail, ensure};
use backup_store::contents::Saved;
use backup_store::remains::Gap;
use nines_cli::{No, log};
use nines_proto::records::{Use, Wanted};

use super::lacking::Lacking;
use super::source::Source;
use crate::backup::lock::clear_away;
use crate::backup::plan::Part;
use crate::backup::survey::{hold_stopped, plan};
use crate::backup::work::Work;
use crate::cluster::Cluster;
use crate::cluster::registry::other_user;
use crate::question::Loss;
use crate::volume::UNFINISHED;

/// A disk of the domain that is overwritten.
struct Target<'a> {
    /// The index of its volume in the backup.
    index: usize,
    part: &'a Part,
    /// The pieces that have to be written.
    lacking: Lacking,
}

/// `chosen` has indexes of the backup's volumes. Returns the message for the user.
pub fn restore(work: &Work<'_>, source: &mut Source<'_>, name: &str, chosen: &[usize]) -> anyhow::Result<String> {
    let context = work.context;
    let contents = source.contents().clone();
    ensure!(
        source.gap != Some(Gap::Table),
        No(format!("{}: the names of its volumes are lost: restore the backup without --in-place", source.label))
    );
    let is_renamed = || plan(context, name, None).is_ok_and(|it| contents.ids().iter().any(|id| it.ids.contains(id)));
    ensure!(
        contents.name == name || is_renamed(),
        No(format!("{}: is a backup of {}, and not of {name}", source.label, contents.name))
    );
    let mut cluster = context.cluster()?;
    check_stopped(&mut cluster, name)?;
    clear_away(context, "rollback", name)?;
    let (_guard, plan) = hold_stopped(context, name, None)?;

    let mut targets = Vec::new();
    for &index in chosen {
        let part = target(&plan.parts, &contents.volumes[index], contents.ids().get(index), contents.ids())
            .map_err(|why| No(format!("{name}: {why}: restore the backup under another name")))?;
        let volume = part.saved.source_volume();
        // The domain's file may be an old one of this host.
        if let Some(other) = other_user(&mut cluster, name, &volume.to_string(), &part.id)? {
            bail!(No(format!("{name}: the domain {other} has {volume} too, and the restore would overwrite it")));
        }
        work.activate(volume)?;
        targets.push(Target { index, part, lacking: Lacking::default() });
    }

    let names: Vec<_> = targets.iter().map(|target| target.part.saved.source_volume().to_string()).collect();
    let action = format!("{} replaces the data on", contents.summary());
    Loss { domain: name, action: &action, items: &names }.confirm_intended(context)?;
    for Target { index, part, lacking } in &mut targets {
        *lacking = Lacking::find(work, part, contents.volumes[*index].bytes, source.hashes(*index))?;
        source.check(*index, &lacking.wanted)?;
    }

    // A half becomes its mirror's only current copy. The guest resyncs the other halves when it runs again.
    for target in targets.iter().filter(|target| target.part.half.is_some()) {
        let half = Use::alone(target.part.saved.source_volume().clone());
        context.vg_tool.accept_stale(&half, &format!("restored: {}", contents.summary()), None)?;
    }
    context.vg_tool.change("lvchange", &["--addtag", UNFINISHED], &names)?;
    source.rewind()?;
    for Target { index, part, mut lacking } in targets {
        lacking.rewrite_for_unseen_legs(work, part, contents.volumes[index].bytes, source.hashes(index))?;
        source.write(index, &lacking.wanted, &part.saved.copies[..1], |_| true)?;
    }
    context.vg_tool.change("lvchange", &["--deltag", UNFINISHED], &names)?;

    // With --only, the user knows that the other disks stay.
    if chosen.len() == contents.volumes.len() {
        for volume in
            plan.parts.iter().map(|part| part.saved.source_volume().to_string()).filter(|it| !names.contains(it))
        {
            log(format_args!("{name}: {volume} is not in the backup, and keeps its present data"));
        }
    }
    Ok(format!("{name}: has the data of {} again: xen-domctl create {name}", contents.summary()))
}

/// Refuses a domain that runs, is to run, is saved or is protected.
fn check_stopped(cluster: &mut Cluster, name: &str) -> anyhow::Result<()> {
    cluster.catch_up()?;
    if cluster.saved(name)?.is_some() {
        bail!(No(format!("{name}: is saved: resume it with xen-domctl restore, and shut it down first")));
    }
    cluster.refuse_protected(name, "being overwritten")?;
    let is_kept = cluster.enrolment(name)?.is_some_and(|enrolled| enrolled.value.state == Wanted::Up);
    if is_kept || cluster.holder(name)?.is_some() {
        bail!(No(format!("{name}: is not stopped: shut it down first")));
    }
    Ok(())
}

/// The domain's present disk that a volume of the backup belongs to. Any half of a mirror can take the data of another one.
/// Volumes may have got other names, so its `id` goes first. `ids` are those of the whole backup.
fn target<'a>(parts: &'a [Part], saved: &Saved, id: Option<&String>, ids: &[String]) -> Result<&'a Part, String> {
    let names = saved.copies.iter().map(ToString::to_string).collect::<Vec<_>>().join(" and ");
    let is_known = |it: &Part| it.ids.iter().any(|own| ids.contains(own));
    let has_name = |it: &&Part| !is_known(it) && it.saved.copies.iter().any(|own| saved.copies.contains(own));
    let by_id = parts.iter().find(|part| id.is_some_and(|id| part.ids.contains(id)));
    match by_id.or_else(|| parts.iter().find(has_name)) {
        None => Err(format!("the backup has {names}, which is no longer a volume of the domain")),
        // Without a record, nothing would make the guest resync the half that is not overwritten.
        Some(part) if part.half.is_some() != (saved.copies.len() > 1) => {
            Err(format!("the backup and the cluster disagree about whether the guest mirrors {names}"))
        }
        Some(part) if part.saved.bytes < saved.bytes => {
            Err(format!("{} has shrunk since the backup", part.saved.source_volume()))
        }
        Some(part) => Ok(part),
    }
}

#[test]
fn the_data_goes_to_the_half_that_is_in_sync_now_or_nowhere() {
    let saved = |bytes, names: &str| Saved {
        copies: names.split(' ').map(|it| it.parse().unwrap()).collect(),
        bytes,
        ..Saved::default()
    };
    let part = |names: &str| Part {
        saved: saved(100, names),
        half: names.contains(' ').then(Default::default),
        ids: names.split(' ').map(|it| format!("id of {it}")).collect(),
        ..Part::default()
    };
    let parts = [part("vg/m1 vg/m0"), part("vg/a"), part("vg/b")];
    let chosen = |bytes, names| {
        target(&parts, &saved(bytes, names), None, &[]).map(|part| part.saved.source_volume().to_string())
    };
    assert_eq!([chosen(90, "vg/m0 vg/m1").unwrap(), chosen(100, "vg/a").unwrap()], ["vg/m1", "vg/a"]);
    // The backup has read the other half, when both had other names. Its second volume had the name of a half of today.
    let ids = ["id of vg/m0".to_owned(), "id of a removed volume".to_owned()];
    let renamed = target(&parts, &saved(100, "vg/old0 vg/old1"), ids.first(), &ids).unwrap();
    assert_eq!(renamed.saved, parts[0].saved);
    assert!(target(&parts, &saved(100, "vg/m1 vg/old2"), ids.last(), &ids).is_err());
    for (bytes, names, why) in [
        (100, "vg/c", "no longer a volume of the domain"),
        (100, "vg/a vg/b", "disagree"),
        (100, "vg/m0", "disagree"),
        (101, "vg/a", "has shrunk"),
    ] {
        assert!(chosen(bytes, names).unwrap_err().contains(why), "{names}");
    }
}
