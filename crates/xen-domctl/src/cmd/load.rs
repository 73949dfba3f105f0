//! `xen-domctl load`: shows how much each guest uses the disks, the network and the CPUs. Each host reads its guests'
//! counters twice, a second apart, and this host collects the results.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io::Write;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::ensure;
use nines_cli::{Exit, No, aligned, clean, log};
use serde::{Deserialize, Serialize};
use xen_host::load::{CARD, Counter, DISK, Device};

use crate::context::Context;
use crate::migrate::Options;
use crate::remote::client::{Host, Input};

const SAMPLE_PERIOD: Duration = Duration::from_secs(1);
/// The longest answer of another host.
const MAX_ANSWER_BYTES: usize = 1 << 20;

/// One line of the output. All numbers are for one second.
#[derive(Debug, Serialize, Deserialize)]
struct Load {
    name: String,
    host: String,
    disk_bytes: u64,
    disk_requests: u64,
    network_bytes: u64,
    /// 100 is one CPU.
    cpu_percent: u64,
}

/// Lists the guests of all hosts. With `domain`, the command runs on that domain's host, and lists only the guests
/// there.
pub fn load(context: &Context, domain: Option<&str>, json: bool) -> anyhow::Result<Exit> {
    let situation = context.cluster()?.situation()?;
    if let Some(domain) = domain {
        ensure!(situation.is_on(domain, &situation.node), No(format!("{}: does not run", clean(domain))));
    }
    // A command can only be sent to the host of a domain, so one domain is picked for each host.
    let hosts: BTreeMap<_, _> = situation.held.iter().map(|(domain, holder)| (&holder.node, domain)).collect();
    let mut loads = Vec::new();
    let mut exit = Exit::Ok;
    for (host, own) in hosts.into_iter().filter(|(host, _)| domain.is_none() || **host == situation.node) {
        let found = if *host == situation.node { measure(context, host) } else { ask(context, own) };
        match found {
            Ok(found) => loads.extend(found),
            Err(error) => {
                log(format_args!("{host}: its guests are not listed: {error:#}"));
                exit = Exit::No;
            }
        }
    }
    loads.sort_by_key(|load| Reverse((load.disk_bytes, load.network_bytes, load.cpu_percent)));

    let mut out = nines_cli::stdout();
    if json {
        for load in &loads {
            writeln!(out, "{}", serde_json::to_string(load)?)?;
        }
    } else {
        let heading = ["Name", "Host", "Disk MiB/s", "Requests/s", "Network MiB/s", "CPU %"];
        let mut rows = vec![heading.map(String::from).to_vec()];
        rows.extend(loads.iter().map(Load::row));
        write!(out, "{}", aligned(&rows, &[0, 1]))?;
    }
    Ok(exit)
}

impl Load {
    fn row(&self) -> Vec<String> {
        let mebibytes = |bytes: u64| format!("{:.1}", bytes as f64 / f64::from(1 << 20));
        let name = clean(&self.name).into_owned();
        let host = clean(&self.host).into_owned();
        let requests = self.disk_requests.to_string();
        let cpu = self.cpu_percent.to_string();
        vec![name, host, mebibytes(self.disk_bytes), requests, mebibytes(self.network_bytes), cpu]
    }
}

/// Runs the command on the host of `domain`, and returns the loads of that host's guests.
fn ask(context: &Context, domain: &str) -> anyhow::Result<Vec<Load>> {
    let host = Host::of(context, domain).ok_or_else(|| No("the host is not a member of the cluster".into()))?;
    let words = ["load", "--json", domain].map(String::from).to_vec();
    let mut answer = Vec::new();
    let session = host.connect(&Options::default())?;
    let exit = host.run_into(session, words, Input::None, &context.signals, &mut |bytes| {
        answer.extend(bytes);
        ensure!(answer.len() <= MAX_ANSWER_BYTES, "the host's answer is too long");
        Ok(())
    })?;
    ensure!(exit == Exit::Code(0), "xen-domctl load has failed on the host");
    Ok(serde_json::Deserializer::from_slice(&answer).into_iter().collect::<Result<_, _>>()?)
}

fn measure(context: &Context, host: &str) -> anyhow::Result<Vec<Load>> {
    let before = counts(context)?;
    let began = Instant::now();
    thread::sleep(SAMPLE_PERIOD);
    let after = counts(context)?;
    let took = began.elapsed().as_millis();
    let rate =
        |before: u64, after: u64| (u128::from(after.saturating_sub(before)) * 1000 / took).try_into().unwrap_or(0);

    let mut loads = Vec::new();
    for (guest, after) in &after {
        let Some(before) = before.get(guest) else { continue };
        let (_, name) = guest;
        loads.push(Load {
            name: name.clone(),
            host: host.into(),
            disk_bytes: rate(before.disk_bytes, after.disk_bytes),
            disk_requests: rate(before.disk_requests, after.disk_requests),
            network_bytes: rate(before.network_bytes, after.network_bytes),
            cpu_percent: rate(before.cpu_centiseconds, after.cpu_centiseconds),
        });
    }
    Ok(loads)
}

/// The counters behind the numbers of [`Load`].
struct Counts {
    disk_bytes: u64,
    disk_requests: u64,
    network_bytes: u64,
    cpu_centiseconds: u64,
}

/// Reads the counters of this host's guests. The key is each guest's id and name.
fn counts(context: &Context) -> anyhow::Result<BTreeMap<(u32, String), Counts>> {
    let rows = context.xl.list()?;
    let disks = Device::disks();
    let nics = Device::cards();
    let guests = rows.into_iter().filter(|row| row.id != 0).map(|row| {
        let sum = |devices: &[Device], counters: &[Counter]| {
            let own = devices.iter().filter(|device| device.id == row.id);
            own.flat_map(|device| counters.iter().filter_map(|counter| device.count(*counter)))
                .fold(0, u64::saturating_add)
        };
        let hundredths = Duration::try_from_secs_f64(row.time).map_or(0, |time| time.as_millis() / 10);
        let counts = Counts {
            disk_bytes: sum(&disks, &DISK[..2]),
            disk_requests: sum(&disks, &DISK[2..]),
            network_bytes: sum(&nics, &CARD[..2]),
            cpu_centiseconds: hundredths.try_into().unwrap_or(0),
        };
        ((row.id, row.name), counts)
    });
    Ok(guests.collect())
}
