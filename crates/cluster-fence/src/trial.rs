//! `test --really`: watches which machine a fence method really resets, and writes the result into cluster.conf.
//!
//! A device that is wired to another machine reports success too. So a method is proven only when the node has fallen
//! silent and has come back with a new boot id, and no other node has gone down. See `cluster_conf::proof`.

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
/// A host without power counts as lost after one token timeout. This much more time allows for a busy observer.
const SILENCE_MARGIN: Duration = Duration::from_secs(5);
const UPDATE_TIMEOUT: Duration = Duration::from_secs(30);

/// One test of one method of a node.
pub struct Trial {
    node: String,
    method: Method,
    /// The method has no proof yet, so the test also waits for the node's boot.
    needs_proof: bool,
    /// The time after which the cluster counts a silent node as lost.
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
    /// Records the state before the test. Returns `None` if there is nothing to watch. cluster-join then refuses the
    /// test with its own reason, or only switches the device.
    pub fn prepare(client: &mut Client, node: &str) -> Result<Option<Self>> {
        let conf = read_conf(client)?;
        let before = client.status()?;
        let Ok(known) = conf.find(node) else { return Ok(None) };
        let Some(method) = known.methods_to_test().into_iter().next() else { return Ok(None) };
        let is_daemon_old = before.members.iter().any(|it| it.name == before.node && it.is_before_0_7());

        // An old daemon would switch the first proven or hand-written method, and another one would get the proof.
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
        let has_gone_down = self.wait_until(client, self.token + SILENCE_MARGIN, |seen| seen != Seen::Running)?;
        if !has_gone_down {
            let victims = match self.bystanders(&client.status()?) {
                Some(names) => format!(", and {names} has gone down"),
                None => String::new(),
            };
            let mut why = format!("{node} still runs{victims}: method {method} switches another machine, or none");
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
        let has_rebooted = self.wait_until(client, boot_timeout, |seen| seen == Seen::Rebooted)?;
        if !has_rebooted {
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
        let conf = read_conf(client)?;
        if let Ok(known) = conf.find(node)
            && let Some(next) = known.next_to_prove()
        {
            log(format_args!("{node}: to prove method {} too, type the same command again", next.name));
        }
        Ok(None)
    }

    /// Waits until the node's state is one for which `is_wanted` is true. Returns false after the timeout.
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

    /// The names of the other nodes that ran before the test, and are silent or have rebooted. `None` if there are
    /// none.
    fn bystanders(&self, status: &Status) -> Option<String> {
        let others = self.before.members.iter().filter(|it| it.name != self.node && is_heard(it));
        let names: Vec<&str> =
            others.map(|it| it.name.as_str()).filter(|name| self.seen(status, name) != Seen::Running).collect();
        if names.is_empty() { None } else { Some(names.join(" and ")) }
    }

    /// Changes the method in cluster.conf with `edit`, and puts the new version in force.
    fn update(&self, client: &mut Client, edit: fn(&str, &str, &Method) -> Result<String>) -> Result<()> {
        let conf = read_conf(client)?;
        let text = edit(&conf.text, &self.node, &self.method)?;
        if text != conf.text {
            client.conf_update(&with_version(&text, conf.version.saturating_add(1))?, Some(UPDATE_TIMEOUT))?;
        }
        Ok(())
    }
}

/// Whether the node runs. Its state alone does not show that, because the survivor of a pair has no majority to record
/// that its peer is lost. So a link to the node must be up too.
fn is_heard(member: &Member) -> bool {
    member.state == MemberState::Member && member.links.iter().any(|link| link.up)
}

fn read_conf(client: &mut Client) -> Result<Conf> {
    Ok(Conf::parse("cluster.conf", &client.conf(None)?.text.unwrap_or_default())?)
}
