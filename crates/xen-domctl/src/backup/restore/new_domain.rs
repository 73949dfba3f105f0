//! Restores a backup into new volumes, and writes the new domain's file.

use backup_store::remains::Gap;
use nines_cli::log;
use nines_proto::records::Volume;

use super::file::Changes;
use super::places::Places;
use super::source::Source;
use crate::backup::args::Restore;
use crate::backup::random_id;
use crate::backup::undo::Step;
use crate::backup::work::{Work, path_of};
use crate::cluster::registry::new_uuid;
use crate::guest_md::members;
use crate::making::hosts::Pv;
use crate::making::{Making, check_name_is_free};

/// `chosen` has indexes of the backup's volumes. Returns the message for the user.
pub fn restore(
    work: &Work<'_>,
    source: &mut Source<'_>,
    name: &str,
    chosen: &[usize],
    args: &Restore,
) -> anyhow::Result<String> {
    let context = work.context;
    let contents = source.contents().clone();
    let is_whole = args.only.is_none() && source.gap != Some(Gap::Table);
    let empty = if is_whole { &contents.left_out[..] } else { &[] };
    let saved: Vec<_> = chosen.iter().map(|index| &contents.volumes[*index]).chain(empty).collect();
    if is_whole {
        check_name_is_free(context, name)?;
    }

    let group = args.vg.as_deref();
    let named = &args.disks[..];
    let disks = Pv::all(context)?;
    let mut places = Places { old_name: &contents.name, name, group, named, disks, ..Places::default() };
    let placed = saved.iter().map(|saved| places.place(saved)).collect::<anyhow::Result<Vec<_>>>()?;
    let targets: Vec<_> =
        placed.iter().map(|copies| copies.iter().map(|new| new.volume.clone()).collect::<Vec<_>>()).collect();
    let making = Making::of(name)?;
    let all = placed.into_iter().flatten().collect::<Vec<_>>();
    work.undo.after(Step::Unmake(making.clone()), || making.create(context, &all))?;

    for (index, copies) in chosen.iter().zip(&targets) {
        source.fill(*index, copies)?;
        if copies.len() < 2 {
            continue;
        }
        let paths: Vec<_> = copies.iter().map(path_of).collect();
        match members::number(&paths) {
            Err(error) if source.lost.contains_key(index) => {
                log(format_args!("{error:#}: the data is restored, but the guest has to create its md array again"));
            }
            numbered => numbered?,
        }
    }
    for volume in targets[chosen.len()..].iter().flatten() {
        log(format_args!("{volume}: is empty, because the backup has left it out"));
    }
    let volumes = targets.concat();
    let names: Vec<_> = volumes.iter().map(Volume::to_string).collect();
    making.deactivate(context)?;

    let mut message = format!("{}: is restored from {}", names.join(" "), contents.summary());
    if is_whole {
        let id = random_id()?;
        let old = saved.iter().flat_map(|saved| saved.copies.clone());
        // The first byte marks the address as locally administered.
        let mac = (!args.keep_mac).then(|| format!("aa:{}", [0, 2, 4, 6].map(|at| &id[at..at + 2]).join(":")));
        let changes =
            Changes { old_name: contents.name.clone(), name: name.into(), mac, volumes: old.zip(volumes).collect() };
        let path = making.install(context, &changes.apply(&contents.file, &new_uuid()?))?;
        message =
            format!("{name}: is restored from {}. Read {path}, and then: xen-domctl enroll {name}", contents.summary());
    }
    work.undo.keep(|step| !matches!(step, Step::RemoveFile(_)));
    making.keep(context);
    Ok(message)
}
