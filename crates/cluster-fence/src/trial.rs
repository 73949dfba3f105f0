//! `test --really`: watches which machine a fence method really resets, and writes the result into cluster.conf.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use cluster_conf::edit::with_version;
use cluster_conf::proof::{with_proof, with_unproven};
use cluster_conf::{Conf, Method};
use nines_cli::{No, log};
use nines_proto::ctl::{Client, Member, MemberState, Status};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a host may take to boot, unless `--timeout` says otherwise.
pub const BOOT_TIMEOUT: Duration = Duration::from_secs(900);
/// A host without power is missed after one token. This much more allows for a busy observer.
const SILENCE_MARGIN: Duration = Duration::from_secs(5);
const UPDATE_TIMEOUT: Duration = Duration::from_secs(30);

pub struct Trial {
    node: String,
    method: Method,
    needs_proof: bool,
    token: Duration,
    /// The cluster before the power is cut.
    before: Status,
}

/// What this host sees of another one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Seen {
    Running,
    Silent,
    Rebooted,
}

impl Trial {
    /// `None`: there is nothing to watch, and cluster-join says why or only switches the device.
    pub fn prepare(client: &mut Client, node: &str) -> Result<Option<Self>> {
        let conf = read_conf(client)?;
        let before = client.status()?;
        let Ok(known) = conf.find(node) else { return Ok(None) };
        let Some(method) = known.methods_to_test().into_iter().next() else { return Ok(None) };
        let is_daemon_old = before.members.iter().any(|it| it.name == before.node && it.is_before_0_7());

        // It would switch the first method that counts, and another one would get the proof.
        if is_daemon_old && known.methods.first() != Some(&method) {
            let why = "this host's cluster-join is older than its packages: reboot it, or type this on another host";
            return Err(No(format!("{node}: {why}")).into());
        }
        if known.name == before.node {
            return Ok(None);
        }
        if conf.two_node && conf.watchdog.is_some() && known.methods.is_empty() {
            let why = "while it boots, the watchdog would seal or reset this host";
            return Err(
                No(format!("{node}: {why}: first add a witness, or take <watchdog> out of cluster.conf")).into()
            );
        }

        if !before.members.iter().any(|it| it.name == known.name && is_heard(it)) {
            log(format_args!("{node}: does not run, so this test cannot show that it is the one that is switched"));
            return Ok(None);
        }
        let needs_proof = known.next_to_prove().is_some();
        Ok(Some(Self { node: known.name.clone(), method, needs_proof, token: conf.token, before }))
    }

    /// To be called when the devices have reported success. Returns why the trial has failed, if it has.
    pub fn watch(&self, client: &mut Client, boot_timeout: Duration) -> Result<Option<String>> {
        let node = &self.node;
        let method = &self.method.name;
        if !self.wait_until(client, self.token + SILENCE_MARGIN, |seen| seen != Seen::Running)? {
            let victims = self.bystanders(&client.status()?).map(|names| format!(", and {names} has gone down"));
            let mut why = format!(
                "{node} still runs{}: method {method} switches another machine, or none",
                victims.unwrap_or_default()
            );
            why += &match self.update(client, with_unproven) {
                Ok(()) => ", and does not count. Correct its address or plug".to_owned(),
                Err(error) => format!(". Correct its address or plug at once, because it may still count ({error:#})"),
            };
            return Ok(Some(why));
        }

        if !self.needs_proof {
            return Ok(None);
        }
        log(format_args!("{node}: has fallen silent; waiting for its boot: switch it on if it stays off"));
        if !self.wait_until(client, boot_timeout, |seen| seen == Seen::Rebooted)? {
            let seconds = boot_timeout.as_secs();
            return Ok(Some(format!(
                "{node} is not back from a boot after {seconds} s, so method {method} is not proven"
            )));
        }

        if let Some(names) = self.bystanders(&client.status()?) {
            return Ok(Some(format!("{names} has gone down too: does it share its power or its device with {node}?")));
        }
        self.update(client, with_proof).with_context(|| format!("{node}: was reset, but the proof is not stored"))?;
        log(format_args!("{node}: method {method} has reset this very machine, and counts"));
        if let Some(next) = read_conf(client)?.find(node).ok().and_then(|it| it.next_to_prove()) {
            log(format_args!("{node}: to prove method {} too, type the same command again", next.name));
        }
        Ok(None)
    }

    /// Whether the node gets into such a state in time.
    fn wait_until(&self, client: &mut Client, timeout: Duration, is_wanted: fn(Seen) -> bool) -> Result<bool> {
        let start = Instant::now();
        loop {
            // The clock comes first, so that the last status is read after the time is up.
            let is_late = start.elapsed() >= timeout;
            if is_wanted(self.seen(&client.status()?, &self.node)) {
                return Ok(true);
            }
            if is_late {
                return Ok(false);
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    fn seen(&self, status: &Status, node: &str) -> Seen {
        let Some(member) = status.members.iter().find(|it| it.name == node && is_heard(it)) else {
            return Seen::Silent;
        };
        if self.before.members.iter().any(|it| it.name == node && it.boot == member.boot) {
            Seen::Running
        } else if status.quorate {
            Seen::Rebooted
        } else {
            Seen::Silent
        }
    }

    /// The other nodes that ran before the trial, and have not run on.
    fn bystanders(&self, status: &Status) -> Option<String> {
        let others = self.before.members.iter().filter(|it| it.name != self.node && is_heard(it));
        let names: Vec<&str> =
            others.map(|it| it.name.as_str()).filter(|name| self.seen(status, name) != Seen::Running).collect();
        if names.is_empty() { None } else { Some(names.join(" and ")) }
    }

    fn update(&self, client: &mut Client, edit: fn(&str, &str, &Method) -> Result<String>) -> Result<()> {
        let conf = read_conf(client)?;
        let text = edit(&conf.text, &self.node, &self.method)?;
        if text != conf.text {
            client.conf_update(&with_version(&text, conf.version.saturating_add(1))?, Some(UPDATE_TIMEOUT))?;
        }
        Ok(())
    }
}

/// The links decide too, because the survivor of a pair cannot record that its peer is lost.
fn is_heard(member: &Member) -> bool {
    member.state == MemberState::Member && member.links.iter().any(|link| link.up)
}

fn read_conf(client: &mut Client) -> Result<Conf> {
    Ok(Conf::parse("cluster.conf", &client.conf(None)?.text.unwrap_or_default())?)
}
