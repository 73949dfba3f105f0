//! Chooses the network over which a witness talks to the hosts. If the hosts reach the witness over their second network, it
//! talks to their second addresses, which is `altnet` in cluster.conf. Its vote then does not depend on the storage
//! network, which may be one cable.

use std::net::Ipv4Addr;

use anyhow::Result;
use cluster_conf::Conf;

use crate::network::Links;
use crate::plan::Plan;
use crate::survey::{Host, Survey};

/// The source address of the host's packets to the witness. `None` if that does not matter, because the witness has a NIC on
/// the storage network or two links, or if it cannot be found out.
fn source(host: &Host, links: &Links, witness: &Links) -> Option<Ipv4Addr> {
    if host.is_witness || witness.second.is_some() || links.address.has(witness.address.ip) {
        return None;
    }
    if let Some(second) = links.second
        && witness.address.has(second)
    {
        return Some(second);
    }
    let answer = host.shell.call(&["source_for", &witness.address.ip.to_string()]).ok()?;
    answer.trim().parse().ok()
}

/// Whether the witness, whose links are `own`, is to have `altnet`. `all` has the links of the survey's hosts. A witness that
/// is a member already changes only if it is on the command line, or if a new node has to reach it.
pub fn is_altnet(survey: &Survey, all: &[Links], witness: &Host, own: &Links) -> bool {
    if !witness.is_new && survey.conf.as_ref().is_some_and(|conf| has_altnet(conf, witness)) {
        return true;
    }
    let hosts = || survey.hosts.iter().zip(all).filter(|(host, _)| !host.is_witness);
    let reaches = |second: Ipv4Addr| {
        own.address.has(second) || witness.shell.call(&["answers", &second.to_string(), "-w", "3"]).is_ok()
    };
    let may_change = witness.is_named || hosts().any(|(host, _)| host.is_new);
    if !may_change {
        return false;
    }
    let is_reached_over_second =
        hosts().any(|(host, links)| links.second.is_some() && source(host, links, own) == links.second);
    is_reached_over_second && hosts().filter_map(|(_, links)| links.second).all(reaches)
}

fn has_altnet(conf: &Conf, witness: &Host) -> bool {
    conf.find(&witness.name).is_ok_and(|node| node.altnet)
}

/// Gives `altnet` to the members that lack it. A firewall may know only the storage addresses, so the trials come first.
pub fn move_members(plan: &mut Plan, hosts: &[(&Host, &Links)], conf: &mut Conf) -> Result<()> {
    let members = || hosts.iter().filter(|(host, _)| !host.is_new);
    let port = conf.port.to_string();
    let (local, _) = hosts[0];
    for member @ (witness, _) in members().filter(|(_, links)| links.is_altnet) {
        if has_altnet(conf, witness) {
            continue;
        }
        let others = members().filter(|(host, _)| !host.is_witness);
        for ((host, own), (other, theirs)) in others.flat_map(|host| [(host, member), (member, host)]) {
            let from = own.toward(theirs).to_string();
            let to = theirs.toward(own).to_string();
            plan.step(host, format!("try the way to {} at {to}", other.name), &["try_member", &from, &to, &port]);
        }
        let name = &witness.name;
        plan.update(local, conf, &format!("altnet for {name}"), |xml| xml.set_altnet(name, true))?;
    }
    Ok(())
}

/// On a witness with `altnet`, points the names of new hosts at their second addresses, so that ssh reaches them.
pub fn follow_with_names(plan: &mut Plan, hosts: &[(&Host, &Links)]) {
    for (witness, _) in hosts.iter().filter(|(_, links)| links.is_altnet) {
        for (host, links) in hosts.iter().filter(|(host, _)| host.is_new || !witness.facts.has_conf) {
            let Some(second) = links.second else { continue };
            let from = links.address.ip.to_string();
            let to = second.to_string();
            plan.step(
                witness,
                format!("reach {} at {to} instead, in /etc/hosts", host.name),
                &["readdress", &from, &to],
            );
        }
    }
}

/// Adds a note for each witness on the command line that lacks `altnet`, although a host reaches it from another address than
/// its storage address. The note says what to change.
pub fn plan(plan: &mut Plan, hosts: &[(&Host, &Links)], is_without_watchdog: bool) {
    let keep = if is_without_watchdog { " --no-watchdog" } else { "" };
    for (witness, own) in hosts.iter().filter(|(host, links)| host.is_witness && host.is_named && !links.is_altnet) {
        let name = &witness.name;
        for (host, links) in hosts {
            let Some(from) = source(host, links, own).filter(|from| *from != links.address.ip) else { continue };
            let remedy = if links.second == Some(from) {
                format!("let {name} reach {from}")
            } else {
                format!("make {from} static, and the host's altname")
            };
            plan.notes.push(format!(
                "The vote of {name} depends on the storage address of {}, which may go with its link: {remedy}. Then type: \
                 cluster-setup add --write{keep} --witness {name}",
                host.name
            ));
        }
    }
}
