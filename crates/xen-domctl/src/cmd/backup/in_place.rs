//! `xen-domctl restore-plan`: decides which volumes `domu-restore --in-place` overwrites.

use std::io::Write;

use nines_cli::{Exit, No};
use nines_proto::records::Wanted;

use super::plan::Part;
use crate::cmd::remove::erase::other_user;
use crate::context::Context;

/// `saved` has a word `BYTES:PLACE:COPY:COPY...` for each volume of the backup. Prints a word `BYTES:half:VOLUME` or
/// `BYTES:whole:VOLUME` for each of them.
pub fn print_targets(context: &Context, name: &str, saved: &[String]) -> anyhow::Result<Exit> {
    let refusal = |why: &str| No(format!("{name}: {why}"));
    let mut cluster = context.cluster()?;
    cluster.catch_up()?;
    if cluster.saved(name)?.is_some() {
        return Err(refusal("is saved: restore it and shut it down first").into());
    }
    let is_kept = cluster.enrolment(name, false)?.is_some_and(|enrolled| enrolled.value.state == Wanted::Up);
    if is_kept || cluster.holder(name)?.is_some() {
        return Err(refusal("is not stopped: shut it down first").into());
    }
    super::lock::clear_away(context, "rollback", name)?;
    let (parts, mut words) = (super::plan(context, name, None)?.parts, Vec::new());
    for entry in saved {
        let (bytes, part) =
            target(&parts, entry).map_err(|why| refusal(&format!("{why}: restore it under another name")))?;
        let volume = &part.copies[0];
        let id = context.vg_tool.id_of(volume)?.unwrap_or_default();
        // The domain's file may be an old one of this host.
        if let Some(other) = other_user(&mut cluster, name, &volume.to_string(), &id)? {
            return Err(refusal(&format!("{other} has {volume} too")).into());
        }
        words.push(format!("{bytes}:{}:{volume}", if part.is_mirror { "half" } else { "whole" }));
    }
    writeln!(nines_cli::stdout(), "{}", words.join(" "))?;
    Ok(Exit::Ok)
}

/// The size of a volume of the backup, and the domain's present disk that it belongs to. Any half of a mirror can take
/// the data of another one.
fn target<'a>(parts: &'a [Part], entry: &str) -> Result<(u64, &'a Part), String> {
    let mut fields = entry.split(':');
    let bytes: u64 = fields.next().and_then(|bytes| bytes.parse().ok()).ok_or("the backup has no size")?;
    let copies: Vec<_> = fields.skip(1).collect();
    let names = copies.join(" and ");
    let part = parts.iter().find(|part| part.copies.iter().any(|own| copies.contains(&own.to_string().as_str())));
    match part {
        None => Err(format!("the backup has {names}, which is no volume of the domain any more")),
        // Without a record, nothing would make the guest resync the half that is not overwritten.
        Some(part) if part.is_mirror != (copies.len() > 1) => {
            Err(format!("the backup and the cluster disagree about whether the guest mirrors {names}"))
        }
        Some(part) if part.bytes < bytes => Err(format!("{} has shrunk since the backup", part.copies[0])),
        Some(part) => Ok((bytes, part)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_data_goes_to_the_half_that_is_in_sync_now_or_nowhere() {
        let part = |names: &str| {
            let copies: Vec<_> = names.split(' ').map(|name| name.parse().unwrap()).collect();
            Part { is_mirror: copies.len() > 1, copies, bytes: 100 }
        };
        let parts = [part("vg/m1 vg/m0"), part("vg/a"), part("vg/b")];
        let chosen = |entry| target(&parts, entry).map(|(bytes, part)| format!("{bytes} {}", part.copies[0]));
        assert_eq!(chosen("90:0:vg/m0:vg/m1").unwrap(), "90 vg/m1");
        assert_eq!(chosen("100:raid1:vg/a").unwrap(), "100 vg/a");
        for (entry, why) in [
            ("100:0:vg/c", "no volume of the domain"),
            ("100:0:vg/a:vg/b", "disagree"),
            ("100:0:vg/m0", "disagree"),
            ("101:0:vg/a", "has shrunk"),
            ("", "no size"),
        ] {
            assert!(chosen(entry).unwrap_err().contains(why), "{entry}");
        }
    }
}
