//! `xen-domctl copies DOMAIN --forget`: deletes the cluster's record of which mirror copies of a domain are in sync. It
//! is for a domain that is deleted, or has no mirror any more.

use anyhow::Context as _;
use nines_cli::{Exit, No, log};
use nines_proto::ctl::utc;
use nines_proto::records::copies::{Entry, Record};
use nines_proto::records::keys;

use crate::context::Context;

pub fn forget(context: &Context, domain: &str) -> anyhow::Result<Exit> {
    let mut cluster = context.cluster()?;
    let key = keys::copies(domain);
    let Some(entry) = cluster.current_key(&key)? else {
        return Err(No(format!("{domain}: there is no record of its copies")).into());
    };
    // The local lock table is at least as new as the key that was just read. If the domain starts after this check, its
    // record gets a new revision, and the deletion below fails.
    if let Some(holder) = cluster.holder(domain)? {
        return Err(No(format!("{domain}: is on {}: stop it first", holder.node)).into());
    }
    cluster.client.delete(&key, Some(entry.revision)).with_context(|| domain.to_owned())?;
    // A record that cannot be read is forgotten too.
    if let Ok(Entry { record, .. }) = Entry::read(&entry) {
        warn_of_stale_copies(domain, &record);
    }
    Ok(Exit::Ok)
}

/// Only the record told a stale copy from a good one, so its last content goes to the administrator.
fn warn_of_stale_copies(domain: &str, record: &Record) {
    for copy in record.copies.iter().filter(|copy| copy.state.is_stale()) {
        let good: Vec<_> = record.partners(copy).map(|partner| partner.volume.as_str()).collect();
        log(format_args!(
            "{domain}: {} lacks the writes since {}, and with the record forgotten, nothing keeps a domain from using this stale copy any more; in sync: {}",
            copy.volume,
            utc(copy.since),
            if good.is_empty() { "none".into() } else { good.join(", ") }
        ));
    }
}
