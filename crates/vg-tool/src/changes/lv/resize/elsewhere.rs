//! When a volume grows while it is active on other hosts, asks their vg-keepers to load its new table.

use std::time::{Duration, Instant};

use lvm2_format::{Lv, Vg};
use nines_proto::ctl::{Client, ClientError, KeyOwner};
use nines_proto::records::keys;

use crate::args::stop::{Result, Stop};
use crate::cluster::lock::lv_resource;

/// The timeout for the other hosts to load the new table.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(30);

/// The pending requests to other hosts to load the new table of one volume.
#[derive(Debug, Default)]
pub struct Asked {
    volume: String,
    /// The name of each host, and the cluster key that holds the request to it.
    keys: Vec<(String, String)>,
}

impl Asked {
    /// Sends the requests. Call this before the metadata is written, so that the hosts know even if this command is
    /// killed. The hosts act when the command has released the group's lock.
    ///
    /// # Errors
    /// The cluster has no majority.
    pub fn ask(vg: &Vg, lv: &Lv, hosts: &[String]) -> Result<Self> {
        let volume = format!("{}/{}", vg.name, vg.root(lv).name);
        let keys: Vec<_> = hosts.iter().map(|host| (host.clone(), keys::grown(host) + &lv_resource(vg, lv))).collect();
        for (_, key) in &keys {
            let put = Client::connect(None).and_then(|mut client| client.put(key, &volume, None, KeyOwner::Cluster));
            put.map_err(|error| Stop::failed(format_args!("{volume}: {}", error.with_causes())))?;
        }
        Ok(Self { volume, keys })
    }

    /// Waits until all hosts have the new table.
    ///
    /// # Errors
    /// A host has not loaded the table in time.
    pub fn wait(&self) -> Result<()> {
        let volume = &self.volume;
        let until = Instant::now() + RELOAD_TIMEOUT;
        for (host, key) in &self.keys {
            if !await_deletion(key, until).unwrap_or(false) {
                return Err(Stop::failed(format_args!("{volume} has grown, but its device on {host} has not yet."))
                    .then(format_args!(
                        "Start vg-keeper on {host}, or run this on {host}: vg-tool lvchange --refresh {volume}"
                    )));
            }
        }
        Ok(())
    }
}

/// Waits until the other host has deleted the key, which is its answer. Returns false if the time is up first.
fn await_deletion(key: &str, until: Instant) -> std::result::Result<bool, ClientError> {
    let mut client = Client::connect(None)?;
    while Instant::now() < until {
        let (revision, Some(_)) = client.current_key(key)? else { return Ok(true) };
        client.watch(key, revision, Some(until.saturating_duration_since(Instant::now())))?;
    }
    Ok(false)
}
