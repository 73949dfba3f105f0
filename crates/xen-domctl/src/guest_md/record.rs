//! `xen-domctl copies DOMAIN --record`: writes the cluster's record of a domain's mirror copies before the domain has
//! ever run. With the record, vg-tool refuses changes to only one half of the mirror.

use std::path::Path;

use anyhow::Context as _;
use nines_cli::{Exit, No, now};
use nines_proto::records::copies::{Entry, Record};
use replica::KeeperLock;
use replica::guest_md::choose;
use xen_host::notes;

use crate::context::Context;
use crate::guest_md::inactive;
use crate::names::look_up;
use crate::volume::use_own_names;

pub fn record(context: &Context, typed: &str) -> anyhow::Result<Exit> {
    let path = look_up(Path::new(typed))?;
    let bytes = notes::read_bounded(&path).with_context(|| path.display().to_string())?;
    let mut domain = notes::parse(&bytes, &path, |_| true)?;
    let name = domain.name.clone();
    let mut cluster = context.cluster()?;
    // A domain with recorded copies does not start on a host without vg-keeper.
    if !KeeperLock::is_running() {
        return Err(No(format!("{name}: its copies are not recorded, because vg-keeper does not run here")).into());
    }
    let mut entry =
        Entry::get(&mut cluster.client, &name).map_err(anyhow::Error::msg)?.unwrap_or_else(|| Entry::new(&name));
    if !entry.record.copies.is_empty() {
        return Err(No(format!("{name}: its copies are recorded already")).into());
    }
    if let Some(holder) = cluster.holder(&name)? {
        return Err(No(format!("{name}: is on {}: stop it first", holder.node)).into());
    }

    let mut volume_disks = context.vg_tool.volume_disks(&domain)?;
    use_own_names(&mut domain, &volume_disks);
    crate::guest_md::admit(&mut cluster, &domain, &volume_disks, Some(&mut entry))?;
    volume_disks.retain(|disk| disk.lv.clustered && !disk.lv.mirrored);
    let volumes = inactive::volumes(&domain, &volume_disks.iter().collect::<Vec<_>>())?;
    let start =
        choose(Some(&entry.record), &volumes, None, now()).map_err(|refusal| No(format!("{name}: {refusal}")))?;
    if !start.copies.is_empty() {
        let record = Record { copies: start.copies, ..entry.record.clone() };
        entry.put(&mut cluster.client, record).context(name)?;
    }
    Ok(Exit::Ok)
}
