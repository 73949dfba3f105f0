//! Decides whether a node may be replaced, and how. A node that is away is replaced at once. A running member stays in the
//! cluster until the new machine has its data, so no mirror is degraded and no vote is missing.

use std::collections::BTreeSet;

use anyhow::Result;
use cluster_conf::{ClusterNode, Conf};
use nines_cli::No;
use nines_proto::ctl::MemberState;

use super::records::Records;
use crate::args::Replacement;
use crate::facts::Disk;
use crate::plan::{Plan, next_version};
use crate::require;
use crate::survey::Survey;
use crate::xml::Xml;

/// Notes `old` in the survey as `replaced` or as `leaving`, or refuses the named machine as its successor.
pub fn choose_way(survey: &mut Survey, old: &ClusterNode, args: &Replacement, records: &Records) -> Result<()> {
    let name = &old.name;
    let new = survey.named();
    let successor = survey.conf.as_ref().and_then(|conf| Xml::successor(conf, name)).map(|node| &node.name);
    if let Some(other) = successor.filter(|it| **it != new.name) {
        let why = format!("{other} is taking the place of {name}: finish that, or replace {other} if it is dead");
        return Err(No(why).into());
    }
    require!(
        new.is_new || successor.is_some(),
        "{} is a node already: name a new machine, or a disk of {name}",
        new.name
    );
    require!(args.old.disks.is_empty(), "a new machine replaces all of {name}: leave out its disk");
    require!(!old.witness || new.is_witness, "{name} is a witness: name its successor without a disk");
    require!(old.witness || !new.is_witness, "{name} has disks: name its successor with one, as {}:/dev/sdb", new.name);

    let is_member = records.is_member(name);
    let is_held = records.state_of(name) == Some(MemberState::Held);
    require!(
        !is_held && (!is_member || !new.disks.iter().any(Disk::is_kept)),
        "{name} still runs. Move its guests away and stop its daemons first: ssh {name} systemctl disable --now \
         fivenines.target"
    );
    if is_member {
        require!(
            new.name != *name,
            "{name} still runs, so the new machine needs another name: hostnamectl hostname NAME"
        );
        require!(survey.local().name != *name, "a host cannot replace itself: type this command on another host");
        if let Some(other) = survey.skipped.first() {
            let why = format!(
                "{name} still runs, and can be removed only while all nodes are up: wait for {other}, \
                 or replace it first"
            );
            return Err(No(why).into());
        }
    } else if records.has_locks(name) {
        // There is nothing to acknowledge while the cluster still waits for the node.
        let way = if records.is_being_fenced(name) {
            format!("if you are sure that it is off, type: cluster-fence --ack {name}")
        } else {
            format!("fence it now: cluster-fence {name}")
        };
        return Err(No(format!("{name} has locks, and is not fenced yet. Wait until it is fenced, or {way}")).into());
    }

    if is_member || successor.is_some() {
        survey.leaving = Some(old.clone());
    } else {
        survey.replaced = Some(old.clone());
    }
    Ok(())
}

/// Removes the old node, which has stayed in the cluster beside its successor. `conf` becomes the configuration
/// without it.
pub fn retire(plan: &mut Plan, survey: &Survey, old: &ClusterNode, conf: &mut Conf) -> Result<()> {
    let name = &old.name;
    let mut xml = next_version(conf)?;
    xml.remove_node(old)?;
    let smaller = plan.accept(xml)?;
    if let Some(why) = conf.refuse_two_voters(&smaller) {
        return Err(No(format!("without {name}, {why}")).into());
    }
    *conf = smaller;

    let node = old.clone();
    let remove = move |xml: &mut Xml| xml.remove_node(&node);
    let Some(host) = survey.leaver() else {
        plan.step(survey.local(), format!("make sure that {name} has not come back"), &["is_away", name]);
        plan.update_late(survey.local(), format!("take {name} out of cluster.conf"), remove);
        return Ok(());
    };
    if !host.is_witness {
        plan.step(host, "begin a maintenance, and wait until its guests have moved", &["empty_host", name]);
    }
    let is_moved =
        |address: &str| host.facts.labels().any(|(at, id)| at == address && survey.old_disks.iter().any(|it| it == id));
    let others: BTreeSet<_> = host.facts.exports().map(|(address, _)| address).filter(|it| !is_moved(it)).collect();
    if !others.is_empty() {
        let others = others.into_iter().collect::<Vec<_>>().join(" ");
        plan.losses.push(format!(
            "These exports of {name} are in no clustered group, and end with it. Their data stays there: {others}"
        ));
    }
    let groups = host.facts.groups.iter().filter(|group| group.is_clustered()).map(|group| group.vg_name.as_str());
    plan.step(
        host,
        "cluster-leave --remove, and switch its units off",
        &["retire", &groups.collect::<Vec<_>>().join(" ")],
    );
    if old.all_methods().next().is_some() {
        plan.update_late(survey.local(), format!("take the fence devices of {name} out of cluster.conf"), remove);
    }
    Ok(())
}
