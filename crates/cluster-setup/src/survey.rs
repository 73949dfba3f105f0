//! Collects the facts from which a command makes its plan: it visits the members and the hosts of the command line, over
//! ssh. It refuses hosts that cannot join, and changes nothing.

use anyhow::{Context, Result, anyhow};
use cluster_conf::conf::KEY;
use cluster_conf::{ClusterNode, Conf};
use nines_cli::{No, log};
use serde::de::DeserializeOwned;

use crate::args::{self, Hosts, Named};
use crate::facts::{Disk, Facts, Pv};
use crate::network::own_address;
use crate::shell::Shell;
use crate::xml::Xml;
use crate::{etc_hosts, require};

#[derive(Debug, Clone, Default)]
pub struct Host {
    /// Its name in cluster.conf.
    pub name: String,
    pub id: u64,
    pub shell: Shell,
    pub facts: Facts,
    pub is_witness: bool,
    /// cluster.conf does not have it yet.
    pub is_new: bool,
    /// It is on the command line.
    pub is_named: bool,
    /// cluster.conf has no other node.
    pub is_alone: bool,
    /// The disks on the command line.
    pub disks: Vec<Disk>,
}

impl Host {
    /// Whether it has no disk in a group yet. Unlike [`Self::is_new`], that still holds after an interruption.
    pub fn is_fresh(&self) -> bool {
        let exported = self.disks.iter().filter(|disk| !disk.address.is_empty()).count();
        !self.disks.is_empty()
            && self.disks.iter().all(|disk| disk.group.is_empty())
            && self.facts.exports().count() == exported
    }

    /// It and its disks as a command line names them.
    pub fn as_named(&self) -> String {
        let target = if let Shell::Ssh(target) = &self.shell { target } else { &self.name };
        let disks = self.disks.iter().map(|disk| disk.path.as_str()).collect::<Vec<_>>().join(",");
        if self.is_witness { target.clone() } else { format!("{target}:{disks}") }
    }
}

#[derive(Debug, Default)]
pub struct Survey {
    pub cluster: String,
    /// `None` for a new cluster.
    pub conf: Option<Conf>,
    /// The path of the cluster's key.
    pub key: String,
    /// This host comes first.
    pub hosts: Vec<Host>,
    /// The cluster's disks, as this host sees them. Only read if disks are named.
    pub pvs: Vec<Pv>,
    /// For `create`: the group of `--vg`, which this host's disks may hold already.
    pub own_group: Option<String>,
    /// For `replace`: the node whose place the new one takes at once.
    pub replaced: Option<ClusterNode>,
    /// For `replace`: the new machine does not get the old node's fence devices.
    pub drops_devices: bool,
    /// For `replace`: the node that stays, but runs on another machine now, so that its fence devices go.
    pub moved: Option<ClusterNode>,
    /// For `replace`: the node that stays beside the new one until that has taken over.
    pub leaving: Option<ClusterNode>,
    /// For `replace`: the ids of the disks that go with the node.
    pub old_disks: Vec<String>,
    /// For `replace`: the named host's exports of dead disks.
    pub dropped: Vec<String>,
    /// For `replace`: the data fits on the new disks only beside a small metadata area.
    pub needs_all_room: bool,
    /// The nodes that need not be up.
    pub skipped: Vec<String>,
}

pub fn for_create(name: &str, hosts: &Hosts) -> Result<Survey> {
    require!(!hosts.hosts.is_empty(), "name this host with its disk, such as node1:/dev/sdb");
    let mut survey = Survey::of_this_host()?;
    survey.own_group.clone_from(&hosts.vg);
    let is_first_run = survey.conf.is_none();
    require!(is_first_run || survey.cluster == name, "this host is in the cluster {}: use `add'", survey.cluster);
    name.clone_into(&mut survey.cluster);
    survey.visit_all(hosts)?;
    require!(survey.local().is_named, "{} is not among the hosts: run this on one of them", survey.local().name);
    for host in &survey.hosts {
        require!(is_first_run || !host.is_new, "the cluster exists, without {}: use `add'", host.name);
    }
    Ok(survey)
}

pub fn for_add(hosts: &Hosts) -> Result<Survey> {
    let mut survey = Survey::of_this_member()?;
    survey.visit_all(hosts)?;
    Ok(survey)
}

pub fn members() -> Result<Survey> {
    let mut survey = Survey::of_this_member()?;
    survey.visit_members()?;
    Ok(survey)
}

/// Calls a function of `host.sh` that answers in JSON.
pub fn ask<T: DeserializeOwned>(shell: &Shell, words: &[&str]) -> Result<T> {
    let answer = shell.call(words)?;
    serde_json::from_str(&answer).context("cannot parse the host's answer: root's .bashrc must print nothing")
}

impl Survey {
    pub fn local(&self) -> &Host {
        &self.hosts[0]
    }

    /// The one host on the command line of `replace`.
    pub fn named(&self) -> &Host {
        self.hosts.iter().find(|host| host.is_named).unwrap_or(self.local())
    }

    /// The host of [`Self::leaving`], if it is a member.
    pub fn leaver(&self) -> Option<&Host> {
        self.hosts.iter().find(|host| self.leaving.as_ref().is_some_and(|node| node.name == host.name))
    }

    /// Whether the disk that was exported at this address is missing.
    pub fn is_dead(&self, address: &str) -> bool {
        let mut labels = self.hosts.iter().flat_map(|host| host.facts.labels());
        labels.any(|(own, id)| own == address && self.pvs.iter().any(|pv| pv.id == id && pv.is_missing()))
    }

    /// The named disks of this host that are in [`Self::own_group`].
    pub fn disks_of_own_group(&self) -> impl Iterator<Item = &Disk> {
        self.local().disks.iter().filter(|disk| self.own_group.as_ref() == Some(&disk.group))
    }

    /// All hosts but the witnesses.
    pub fn xen_hosts(&self) -> impl Iterator<Item = &Host> {
        self.hosts.iter().filter(|host| !host.is_witness)
    }

    fn of_this_host() -> Result<Self> {
        let text = Shell::Local.call(&["print_conf"])?;
        let conf = if text.is_empty() { None } else { Some(Conf::parse("/etc/cluster/cluster.conf", &text)?) };
        let key = conf.as_ref().map_or(KEY.into(), |conf| conf.key().display().to_string());
        let cluster = conf.as_ref().map(|conf| conf.name.clone()).unwrap_or_default();
        let mut survey = Self { cluster, conf, key, ..Self::default() };
        survey.visit(Shell::Local)?;
        Ok(survey)
    }

    pub fn of_this_member() -> Result<Self> {
        let survey = Self::of_this_host()?;
        require!(survey.conf.is_some(), "this host is in no cluster: run this on a member, or use `create'");
        require!(survey.local().facts.has_joined, "this host is no member of a quorate cluster: see cluster-stat");
        Ok(survey)
    }

    fn visit_all(&mut self, hosts: &Hosts) -> Result<()> {
        let witness = hosts.witness.clone().map(|target| Named { target, disks: Vec::new() });
        let is_new_cluster = self.conf.is_none();
        for (named, place) in hosts.hosts.iter().chain(&witness).zip(1..) {
            let host = self.visit_named(named).with_context(|| named.target.clone())?;
            if is_new_cluster {
                host.id = place;
            }
        }
        require!(!self.local().is_witness, "this host is a witness: run this on a host with a disk");
        let has_other_members = !is_new_cluster && !self.local().is_alone;
        require!(
            witness.is_none() || self.xen_hosts().count() > 1 || has_other_members,
            "a single host would stop whenever its witness is down: leave out --witness, \
             and add it with the second host"
        );
        let kept = self.hosts.iter().flat_map(|host| &host.disks).filter(|disk| disk.is_kept()).count();
        if kept > self.disks_of_own_group().filter(|disk| disk.is_kept()).count() {
            crate::replace::adopt(self)?;
        }
        self.visit_members()?;
        self.skip_retired_ids();
        Ok(())
    }

    /// Gives the new hosts of a running cluster ids that no host has had.
    pub fn skip_retired_ids(&mut self) {
        let Some(conf) = &self.conf else { return };
        let noted = Xml::last_id(&conf.text).map(|(id, _)| id);
        let last = conf.nodes.iter().map(|node| node.id.0).chain(noted).max().unwrap_or(0);
        // A cluster.conf may lack that note, but a retired host's line is still in /etc/hosts.
        let names: Vec<&str> = self.hosts.iter().map(|host| host.name.as_str()).collect();
        let taken = etc_hosts::addresses_of_others(&self.local().facts.etc_hosts, &names);
        let free = (last.saturating_add(1)..=u64::MAX)
            .filter(|id| own_address(*id).is_none_or(|own| !taken.contains(&own.ip)));
        for (host, id) in self.hosts.iter_mut().filter(|host| host.is_new).zip(free) {
            host.id = id;
        }
    }

    pub fn visit_members(&mut self) -> Result<()> {
        for node in self.conf.iter().flat_map(|conf| conf.nodes.clone()).collect::<Vec<_>>() {
            if !self.skipped.contains(&node.name) && self.hosts.iter().all(|host| host.name != node.name) {
                let command = self.command_to_replace(&node);
                let host = self.visit(Shell::Ssh(node.name.clone()));
                let host = host.map_err(|error| {
                    if error.is::<No>() {
                        error.context(format!("all nodes must be up: {}", node.name))
                    } else {
                        anyhow!("all nodes must be up: {}: {error:#}. If it is dead for good: {command}", node.name)
                    }
                })?;
                require!(host.name == node.name, "{}: ssh to this name reaches another host, {}", node.name, host.name);
            }
        }
        Ok(())
    }

    /// The command that replaces a dead node, with the new machine of this command if that is of its kind.
    fn command_to_replace(&self, dead: &ClusterNode) -> String {
        let is_free = self.replaced.is_none() && self.leaving.is_none();
        let successor = self.hosts.iter().find(|host| host.is_new && host.is_witness == dead.witness && is_free);
        let unknown = if dead.witness { "NEW" } else { "NEW:/dev/NEW" };
        format!("cluster-setup replace --write {} {}", dead.name, successor.map_or(unknown.into(), Host::as_named))
    }

    pub fn visit_named(&mut self, Named { target, disks }: &Named) -> Result<&mut Host> {
        if self.pvs.is_empty() && !disks.is_empty() && self.conf.is_some() {
            self.pvs = ask(&Shell::Local, &["pv_facts"])?;
        }
        let known = self.pvs.iter().map(|pv| format!("{} {}", pv.id, pv.group)).collect::<Vec<_>>().join("\n");
        let Host { name, facts, .. } = self.local();
        let key = facts.key.clone();
        let is_local = [name, &facts.hostname, facts.short_name()].contains(&target.as_str())
            || facts.nics.iter().flat_map(|nic| nic.addresses()).any(|address| address.ip.to_string() == *target);
        let own_group = if is_local { self.own_group.clone().unwrap_or_default() } else { String::new() };

        let host = if is_local { &mut self.hosts[0] } else { self.visit(Shell::Ssh(target.clone()))? };
        require!(!host.is_named, "is named twice: put commas between its disks");
        let role = if host.is_witness { "a witness" } else { "a host" };
        require!(host.is_new || host.is_witness == disks.is_empty(), "is in the cluster as {role} already");
        host.is_named = true;
        host.is_witness = disks.is_empty();
        check_fit(host, &key)?;

        for path in disks {
            let disk: Disk = ask(&host.shell, &["disk_facts", path, &known, &own_group])?;
            require!(host.disks.iter().all(|other| other.path != disk.path), "{path}: is named twice");
            host.disks.push(disk);
        }
        Ok(host)
    }

    /// Reads the facts of the host behind `shell`, and adds that host to the survey.
    fn visit(&mut self, shell: Shell) -> Result<&mut Host> {
        if let Shell::Ssh(target) = &shell {
            log(format_args!("looking at {target}"));
        }
        let facts: Facts = ask(&shell, &["facts", &self.key])?;
        let name = if facts.node.is_empty() { facts.short_name() } else { &facts.node };
        let name = args::name(name).ok().filter(|name| name != "localhost");
        let name = name.ok_or_else(|| No("the host needs a name: hostnamectl hostname NAME".into()))?;

        let mut host = Host { name, shell, facts, ..Host::default() };
        if let Some(node) = self.conf.as_ref().and_then(|conf| conf.find(&host.name).ok()) {
            host.name = node.name.clone();
            host.id = node.id.0;
            host.is_witness = node.witness;
            host.is_alone = self.conf.as_ref().is_some_and(|conf| conf.nodes.len() == 1);
        } else {
            let known = self.conf.iter().flat_map(|conf| &conf.nodes).map(|node| node.id.0);
            let last = known.chain(self.hosts.iter().map(|host| host.id)).max().unwrap_or(0);
            host.id = last.saturating_add(1);
            host.is_new = true;
        }

        let is_unique = self.hosts.iter().all(|other| !other.name.eq_ignore_ascii_case(&host.name));
        require!(is_unique, "is named twice, or another host is called {} too", host.name);
        let index = self.hosts.len();
        self.hosts.push(host);
        Ok(&mut self.hosts[index])
    }
}

/// Refuses a host that belongs to another cluster, or lacks something. `key` is the hash of this host's key.
fn check_fit(Host { facts, is_new, is_witness, .. }: &Host, key: &str) -> Result<()> {
    let has_other_key = !facts.key.is_empty() && facts.key != key;
    let was_in_a_cluster = facts.has_conf || facts.has_log;
    let is_foreign = has_other_key || (*is_new && was_in_a_cluster);
    require!(
        !is_foreign,
        "is or was in another cluster. If that cluster is not needed, type on that host: systemctl stop \
         fivenines.target; rm -rf /etc/cluster/cluster.* /etc/cluster/exports /var/lib/cluster /var/lib/aoe-vblade"
    );
    require!(*is_witness || facts.has_keeper, "xen-keeper is not enabled: apt-get install ./fivenines-*.deb");
    let has_xen = facts.xen("xen_commandline").is_some();
    require!(*is_witness || has_xen, "does not run Xen: apt-get install xen-system-amd64; reboot");
    require!(*is_witness || facts.has_conf || facts.kernel_fault.is_empty(), "{}", facts.kernel_fault);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_host_gets_no_id_of_a_retired_one_and_the_same_in_each_run() {
        let mut xml = Xml::new("c");
        (1..=3).try_for_each(|id| xml.add_node(&format!("n{id}"), id, false, None)).unwrap();
        let text = cluster_conf::without(&xml.0, cluster_conf::NodeId(3)).unwrap();
        for (etc_hosts, wanted) in [("", [4, 5]), ("10.99.99.4 a\n10.99.99.5 b", [4, 5]), ("10.99.99.5 old", [4, 6])] {
            let host = |name: &str| Host { name: name.into(), is_new: name != "n1", ..Host::default() };
            let conf = Conf::parse("", &text).ok();
            let hosts = ["n1", "a", "b"].map(host).into();
            let mut survey = Survey { cluster: "c".into(), conf, hosts, ..Survey::default() };
            survey.hosts[0].facts.etc_hosts = etc_hosts.into();
            survey.skip_retired_ids();
            assert_eq!([survey.hosts[1].id, survey.hosts[2].id], wanted, "{etc_hosts}");
        }
    }
}
