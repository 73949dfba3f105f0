//! Protects a starting domain from the delayed writes of the host that ran it before. Such a write could overwrite
//! newer data. So a start waits until the storage hosts refuse the fenced host, and until they have finished the
//! requests that they had received. See [`transport::late_writes`].

use std::collections::HashMap;
use std::path::Path;
use std::time::{Duration, Instant};

use nines_cli::No;
use nines_proto::ctl::ClientError;
use nines_proto::records::copies::Record;
use nines_proto::records::mirrors::Stored;
use nines_proto::records::{Use, denials, keys};

use crate::cluster::Cluster;

/// How long a storage host may take to deny a fenced host access. The time is enough for a restart of its vg-keeper.
const DENIAL_TIMEOUT: Duration = Duration::from_secs(10);

/// Waits until the hosts that export the domain's volumes have denied access to all fenced hosts. Returns the volumes
/// whose hosts have not done so in time, by id, each with the reason.
pub fn wait_for_denials(cluster: &mut Cluster, record: &Record) -> Result<HashMap<String, String>, ClientError> {
    let until = Instant::now() + DENIAL_TIMEOUT;
    let mut mirrors = Vec::new();
    for single in &record.singles {
        let entry = cluster.last_seen_key(&format!("{}{}", keys::MIRRORS, single.id))?;
        if let Some(Ok(mirror)) = entry.as_ref().and_then(Stored::read) {
            mirrors.push(mirror);
        }
    }
    let own = record;
    let record = record.with_legs(&mirrors);
    // A leg of a host-mirrored volume is reported under the id of that volume.
    let volume = |id: &str| match record.copy(id) {
        Some(leg) if !own.has(id) => leg.array.clone(),
        _ => id.to_owned(),
    };

    loop {
        let (revision, entries) = cluster.client.last_seen_keys(keys::DENIALS)?;
        let status = cluster.client.status()?;
        let is_stale = |id| record.copy(id).is_some_and(|copy| copy.state.is_stale());
        let needed = record.places().filter(|(id, _, exports)| !exports.is_empty() && !is_stale(*id));
        let mut volumes = HashMap::new();
        for (id, home, exports) in needed {
            if let Some(why) = denials::hindrance(&status, &entries, home, exports) {
                volumes.insert(volume(id), why);
            }
        }
        let left = until.saturating_duration_since(Instant::now());
        if volumes.is_empty() || left.is_zero() {
            return Ok(volumes);
        }
        match cluster.client.watch(keys::DENIALS, revision, Some(left)) {
            Ok(_) | Err(ClientError::Slow { .. } | ClientError::Refused(_)) => {}
            Err(error) => return Err(error),
        }
    }
}

/// Waits until this host's AoE targets have finished all received requests for the disks of these active volumes.
///
/// # Errors
/// [`No`]: a target does not answer, so it may still write.
pub fn wait_for_late_writes(volumes: &[Use]) -> anyhow::Result<()> {
    let paths = volumes.iter().map(|used| Path::new("/dev").join(used.volume.to_string()));
    Ok(transport::late_writes::wait_for(paths).map_err(No)?)
}
