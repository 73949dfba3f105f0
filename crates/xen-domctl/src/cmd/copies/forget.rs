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
    // This host's lock table is at least as new as that answer. If the domain starts from now on, its record gets a new
    // revision, and stays.
    if let Some(holder) = cluster.holder(domain)? {
        return Err(No(format!("{domain}: is on {}: stop it first", holder.node)).into());
    }
    cluster.client.delete(&key, Some(entry.revision)).with_context(|| domain.to_owned())?;
    Ok(Exit::Ok)
}
