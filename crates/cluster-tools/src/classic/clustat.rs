//! `clustat`: shows the members and the enrolled domains in rgmanager's format, where domains are called services.

use std::fmt::Write;
use std::process::ExitCode;
use std::thread::sleep;
use std::time::Duration;

use anyhow::ensure;
use clap::Parser;
use nines_cli::{Exit, clean};
use nines_proto::ctl::{Client, Member, Status, ctime};
use nines_proto::records::keys;
use xen_plan::{Situation, Standing};

use super::{is_present, print};
use crate::stat::cman::cluster_id;
use crate::stat::page::markup::escape;

/// Show the members and the enrolled domains as rgmanager did.
#[derive(Debug, Parser)]
#[command(name = "clustat", version)]
struct Args {
    /// Repeat the output every SECS seconds
    #[arg(short, value_name = "SECS", value_parser = clap::value_parser!(u32).range(1..))]
    interval: Option<u32>,
    /// Print only this host's node id
    #[arg(short = 'I')]
    id: bool,
    /// Show only this node; exit status 1 if it is offline
    #[arg(short, value_name = "NAME", conflicts_with = "service")]
    member: Option<String>,
    /// Print nothing; exit status 1 if the cluster is not quorate
    #[arg(short = 'Q')]
    quorum: bool,
    /// Show only this domain, as vm:NAME or NAME
    #[arg(short, value_name = "NAME")]
    service: Option<String>,
    /// Print XML
    #[arg(short)]
    xml: bool,
}

/// An enrolled domain.
#[derive(Debug)]
struct Service {
    name: String,
    owner: Option<String>,
    /// rgmanager's number for the state of the service.
    state_number: u32,
    /// rgmanager's name for that state.
    state_name: &'static str,
}

#[derive(Debug)]
struct Host<'a> {
    member: &'a Member,
    /// It runs xen-keeper, which is shown as rgmanager.
    has_keeper: bool,
}

#[derive(Debug)]
struct Report<'a> {
    status: &'a Status,
    members: Vec<Host<'a>>,
    services: Vec<Service>,
}

#[must_use]
pub fn main() -> ExitCode {
    super::run("clustat", |args: Args| {
        loop {
            let exit = show(&args)?;
            let Some(seconds) = args.interval else { return Ok(exit) };
            sleep(Duration::from_secs(seconds.into()));
        }
    })
}

fn show(args: &Args) -> anyhow::Result<Exit> {
    let (status, entries, locks) = Client::connect(None)?.snapshot(keys::XEN)?;
    if args.quorum {
        return Ok(if status.quorate { Exit::Ok } else { Exit::No });
    }
    if args.id {
        let me = status.members.iter().find(|member| member.name == status.node);
        return print(&format!("{}\n", me.map_or(0, |me| me.id)));
    }

    let mut report = Report::of(&status, &Situation::read(&status, &entries, &locks));
    if let Some(name) = &args.member {
        report.members.retain(|host| host.member.name == *name);
        report.services.clear();
        ensure!(!report.members.is_empty(), "{name}: no such node");
    }
    if let Some(name) = &args.service {
        report.services.retain(|service| service.name == *name || service.name == format!("vm:{name}"));
        report.members.clear();
        ensure!(!report.services.is_empty(), "{name}: no such enrolled domain, or no quorum");
    }

    let text = if args.xml {
        report.xml()
    } else if args.member.is_some() || args.service.is_some() {
        report.tables()
    } else {
        report.heading(nines_cli::now()) + &report.tables()
    };
    print(&text)?;
    let is_offline = args.member.is_some() && report.members.iter().any(|host| !is_present(host.member));
    Ok(if is_offline { Exit::No } else { Exit::Ok })
}

fn service(situation: &Situation, domain: &str) -> Service {
    let holder = situation.held.get(domain);
    let (state_number, state_name) = match situation.standing(domain) {
        Standing::Up { .. } if holder.is_some_and(|holder| holder.moving) => (120, "migrating"),
        Standing::Up { .. } => (112, "started"),
        Standing::Starts { .. } => (111, "starting"),
        Standing::Lost { .. } => (118, "recovering"),
        Standing::Stopped(_) => (119, "disabled"),
        Standing::GivenUp(_) | Standing::Hangs { .. } | Standing::Paused { .. } => (114, "failed"),
        Standing::Waits(_) | Standing::NotEnrolled => (110, "stopped"),
    };
    let owner = holder.map(|holder| &holder.node).or_else(|| situation.plan.value.starts.get(domain));
    Service { name: format!("vm:{domain}"), owner: owner.cloned(), state_number, state_name }
}

// Writing to a string does not fail.
impl<'a> Report<'a> {
    fn of(status: &'a Status, situation: &Situation) -> Self {
        let has_keeper = |member: &Member| situation.nodes.get(&member.name).is_some_and(|node| node.report.is_some());
        let members = status
            .members
            .iter()
            .map(|member| Host { member, has_keeper: is_present(member) && has_keeper(member) })
            .collect();
        // Without quorum no domains are listed, because they may have moved to other hosts.
        let services = if status.quorate {
            situation.domains.keys().map(|domain| service(situation, domain)).collect()
        } else {
            Vec::new()
        };
        Self { status, members, services }
    }

    fn heading(&self, now: u64) -> String {
        let quorum = if self.status.quorate { "Quorate" } else { "Inquorate" };
        format!("Cluster Status for {} @ {}\nMember Status: {quorum}\n\n", clean(&self.status.cluster), ctime(now))
    }

    fn tables(&self) -> String {
        let mut text = String::new();
        if !self.members.is_empty() {
            let _ = writeln!(text, " {:39} ID   Status\n {:39} ---- ------", "Member Name", "------ ----");
            for Host { member, has_keeper } in &self.members {
                let online = if is_present(member) { "Online" } else { "Offline" };
                let local = if member.name == self.status.node { ", Local" } else { "" };
                let keeper = if *has_keeper { ", rgmanager" } else { "" };
                let _ = writeln!(text, " {:40} {:4} {online}{local}{keeper}", clean(&member.name), member.id);
            }
            text += "\n";
        }
        if !self.services.is_empty() {
            let heads = [["Service Name", "Owner (Last)", "State"], ["------- ----", "----- ------", "-----"]];
            let rows =
                self.services.iter().map(|of| [&of.name, of.owner.as_deref().unwrap_or("(none)"), of.state_name]);
            for [name, owner, state] in heads.into_iter().chain(rows) {
                let _ = writeln!(text, " {:30} {:30} {state:14}", clean(name), clean(owner));
            }
        }
        text
    }

    fn xml(&self) -> String {
        let Status { cluster, quorate, node, .. } = self.status;
        let mut text = String::from("<?xml version=\"1.0\"?>\n<clustat version=\"4.1.1\">\n");
        let _ = writeln!(text, r#"  <cluster name="{}" id="{}"/>"#, escape(cluster), cluster_id(cluster));
        let _ = writeln!(text, "  <quorum quorate=\"{0}\" groupmember=\"{0}\"/>\n  <nodes>", u8::from(*quorate));
        for Host { member, has_keeper } in &self.members {
            let state = u8::from(is_present(member));
            let local = u8::from(member.name == *node);
            let keeper = u8::from(*has_keeper);
            let name = escape(&member.name);
            let id = member.id;
            let _ = write!(text, r#"    <node name="{name}" state="{state}" local="{local}" estranged="0" "#);
            let _ = writeln!(text, r#"rgmanager="{keeper}" qdisk="0" nodeid="{id:#010x}"/>"#);
        }
        text += "  </nodes>\n  <groups>\n";
        for Service { name, owner, state_number: number, state_name: word } in &self.services {
            let name = escape(name);
            let owner = escape(owner.as_deref().unwrap_or("none"));
            let _ = writeln!(text, r#"    <group name="{name}" state="{number}" state_str="{word}" owner="{owner}"/>"#);
        }
        text + "  </groups>\n</clustat>\n"
    }
}
