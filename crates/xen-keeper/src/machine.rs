//! Detects that this node's system has moved to another machine, by the addresses of its NICs. Its fence devices would then
//! switch off the former machine, and report success while the guests run on here. So this removes their *proofs*, the
//! records in `cluster.conf` that they have passed a trial. A move takes a boot, so one check at the start is enough.

use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use anyhow::Result;
use cluster_conf::edit::with_version;
use cluster_conf::proof::without_proofs;
use cluster_conf::{Conf, Method};
use nines_cli::log;
use nines_proto::ctl::Client;
use nines_proto::records::keys;
use nines_proto::records::machine::{Machine, lasting};

use crate::network;

const RETRY_DELAY: Duration = Duration::from_secs(1);
const UPDATE_TIMEOUT: Duration = Duration::from_secs(30);

/// This has a thread of its own, because it needs a majority.
pub fn check_in_background(socket: Option<PathBuf>) {
    thread::spawn(move || {
        // The main loop logs it if cluster-join does not answer, or has no majority.
        while check(socket.as_deref()).is_err() {
            thread::sleep(RETRY_DELAY);
        }
    });
}

fn check(socket: Option<&Path>) -> Result<()> {
    let nics = lasting(&network::nic_addresses());
    if nics.is_empty() {
        return Ok(());
    }

    let mut client = Client::connect(socket)?;
    let node = client.status()?.node;
    let key = keys::machine(&node);
    let (_, entry) = client.current_key(&key)?;
    let former: Machine = entry.as_ref().and_then(|it| serde_json::from_str(&it.value).ok()).unwrap_or_default();

    let present = if former.differs_from(&nics) {
        // The record comes last, because it is the sign that this is done.
        let methods = void_proofs(&mut client, &node)?;
        Machine { cards: nics, doubted: methods.iter().map(Method::fingerprint).collect(), ..former.clone() }
    } else {
        Machine { cards: &former.cards | &nics, ..former.clone() }
    };
    if present != former {
        let value = serde_json::to_string(&present)?;
        let revision = entry.map_or(0, |it| it.revision);
        client.replace(&key, Some(value), revision)?;
    }
    Ok(())
}

/// Removes the node's proofs from `cluster.conf`. Returns the node's fence methods.
fn void_proofs(client: &mut Client, node: &str) -> Result<Vec<Method>> {
    let present_text = client.conf(None)?.text.unwrap_or_default();
    let conf = Conf::parse("cluster.conf", &present_text)?;
    let text = without_proofs(&conf.text, node)?;
    if text != conf.text {
        let next_version = with_version(&text, conf.version.saturating_add(1))?;
        client.conf_update(&next_version, Some(UPDATE_TIMEOUT))?;
        log(format_args!("{node} has other NICs now, so its fence devices need a new trial: see cluster-stat"));
    }
    Ok(conf.nodes.iter().filter(|it| it.name == node).flat_map(|it| it.all_methods()).cloned().collect())
}
