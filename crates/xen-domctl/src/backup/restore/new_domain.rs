//! The usual case of domu-restore: it makes a new domain from a backup, and touches no existing one.
//!
//! It creates new volumes, fills them from the backup, and writes a domain file that names them. With `--only`, or if
//! the backup's domain file is lost, only volumes are made. After a failure, all that was made is removed.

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

/// Restores the backup as the domain `name`. `chosen` has the indexes of the backup's volumes to restore. Returns the
/// message for the user.
pub fn restore(
    work: &Work<'_>,
    source: &mut Source<'_>,
    name: &str,
    chosen: &[usize],
    args: &Restore,
) -> anyhow::Result<String> {
    let context = work.context;
    let contents = source.contents().clone();
    let has_domain_file = source.gap != Some(Gap::Table);
    let makes_domain = args.only.is_none() && has_domain_file;
    // A domain also needs the volumes that the backup has left out. They are created empty.
    let left_out = if makes_domain { &contents.left_out[..] } else { &[] };
    let old_volumes: Vec<_> = chosen.iter().map(|index| &contents.volumes[*index]).chain(left_out).collect();
    if makes_domain {
        check_name_is_free(context, name)?;
    }

    let disks = Pv::all(context)?;
    let mut places = Places {
        old_name: &contents.name,
        name,
        group: args.vg.as_deref(),
        named: &args.disks,
        disks,
        ..Places::default()
    };
    let mut to_create = Vec::new();
    // For each of `old_volumes`, the names of its new copies: one, or the halves of the guest's mirror.
    let mut targets: Vec<Vec<Volume>> = Vec::new();
    for saved in &old_volumes {
        let copies = places.place(saved)?;
        targets.push(copies.iter().map(|new| new.volume.clone()).collect());
        to_create.extend(copies);
    }
    let making = Making::of(name)?;
    work.undo.after(Step::Unmake(making.clone()), || making.create(context, &to_create))?;

    for (index, copies) in chosen.iter().zip(&targets) {
        source.fill(*index, copies)?;
        if copies.len() < 2 {
            continue;
        }
        // The halves have equal bytes now, but md needs a different member number in each superblock.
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
    if makes_domain {
        let random_digits = random_id()?;
        let mac = if args.keep_mac { None } else { Some(mac_prefix(&random_digits)) };
        let old_names = old_volumes.iter().flat_map(|saved| saved.copies.clone());
        let renamed = old_names.zip(volumes).collect();
        let changes = Changes { old_name: contents.name.clone(), name: name.into(), mac, volumes: renamed };
        let uuid = new_uuid()?;
        let path = making.install(context, &changes.apply(&contents.file, &uuid))?;
        message =
            format!("{name}: is restored from {}. Read {path}, and then: xen-domctl enroll {name}", contents.summary());
    }
    // The restore has worked, so only temporary files are still removed at the end.
    work.undo.keep(|step| !matches!(step, Step::RemoveFile(_)));
    making.keep(context);
    Ok(message)
}

/// The first five bytes of the new MAC addresses, from eight hexadecimal digits. The first byte, `aa`, marks an address
/// as locally administered.
fn mac_prefix(digits: &str) -> String {
    let bytes = [0, 2, 4, 6].map(|at| &digits[at..at + 2]);
    format!("aa:{}", bytes.join(":"))
}
