//! `xen-domctl copies DOMAIN --forget`: removes the record of a domain that is deleted.

use anyhow::Context as _;
use nines_cli::{Exit, No};
use nines_proto::records::keys;

use crate::context::Context;

pub fn forget(context: &Context, domain: &str) -> anyhow::Result<Exit> {
    let mut cluster = context.cluster()?;
    let key = keys::copies(domain);
    let (_, Some(entry)) = cluster.client.get(&key, false)? else {
        return Err(No(format!("{domain}: there is no record of its copies")).into());
    };
    // The local lock table is at least as new as the key that was just read. If the domain starts after this check, its
    // record gets a new revision, and the deletion below fails.
    if let Some(holder) = cluster.holder(domain)? {
        return Err(No(format!("{domain}: is on {}: stop it first", holder.node)).into());
    }
    cluster.client.delete(&key, Some(entry.revision)).with_context(|| domain.to_owned())?;
    Ok(Exit::Ok)
}
