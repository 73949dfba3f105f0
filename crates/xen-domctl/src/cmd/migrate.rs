//! `xen-domctl migrate`: checks everything before it changes anything, runs the migration, and reports its result.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail};
use nines_cli::{Exit, No, log};
use nines_proto::ctl::{Member, MemberState};
use nines_proto::records::copies::{Entry, Record};
use nines_proto::records::{Access, Use};
use nines_proto::session::{MAX_HELLO, Session};
use xen_host::blkfront::{TRIES, Watch, log_retry};
use xen_host::disk::Backing;
use xen_host::identity::Identity;
use xen_host::needs::{self, Need};
use xen_host::notes::RunDir;
use xen_host::pause::throttle;
use xen_host::processor;
use xen_host::row::Row;
use xen_wire::Outlet;

use crate::backup::lock::remove_leftovers;
use crate::cluster::conf;
use crate::context::Context;
use crate::gates::gates;
use crate::guest_md::heal::detach_failed;
use crate::migrate::message::{Hello, MAX_MESSAGE, Outcome, PURPOSE, Start, ToSource, VERSION, Welcome};
use crate::migrate::source::drain::check_gates;
use crate::migrate::source::driver::{Departure, Moved, SourceDriver};
use crate::migrate::source::underway::Underway;
use crate::migrate::source::{End, Source};
use crate::migrate::{Options, link};
use crate::volume::{uses, write_cache};
use crate::whereabouts;

/// Migrates the domain to the host `node`. `typed` is the domain's name or id as the user gave it.
pub fn migrate(context: &Context, typed: &str, node: &str, options: &Options) -> anyhow::Result<Exit> {
    let started = Instant::now();
    let (run, name, _guard) = context.guard(typed)?;
    let mut tried = 1;
    loop {
        let moved = try_once(context, &run, &name, node, options, tried)?;
        account_for_pause(context, &name, &moved);
        let deserves_retry = moved.mid_flush && matches!(moved.end, End::Failed(_));
        if !deserves_retry || tried == TRIES || context.is_interrupted() {
            return report(context, &run, &name, node, moved, started);
        }
        log_retry(&name, tried);
        tried += 1;
    }
}

/// One attempt to migrate. `tried` is its number, from 1 on.
fn try_once(
    context: &Context,
    run: &RunDir,
    name: &str,
    node: &str,
    options: &Options,
    tried: u32,
) -> anyhow::Result<Moved> {
    let note = run.read(name).ok().flatten();
    let memory = note.and_then(|domain| domain.number("memory")).unwrap_or(0);
    let mut underway = Underway::begin(run, name, node, xen_host::memory::allowance(memory))?;
    let mut cluster = context.cluster()?;
    let status = cluster.client.status()?;
    cluster.require_ours(name)?;
    let member = destination(&status.members, &status.node, node)?;
    if !status.quorate {
        let reason = status.reason.as_deref().unwrap_or("no reason given");
        return Err(No(format!("{name}: cannot be moved while the cluster is not quorate: {reason}")).into());
    }
    cluster.refuse_maintenance(name, node)?;
    // On another host its end would look like the guest's own wish to stay off.
    if cluster.situation()?.is_asked_to_end(name) {
        return Err(No(format!("{name}: is asked to shut down: wait for that, or use xen-domctl destroy")).into());
    }

    let row = movable_row(context, run, name)?;
    let id = row.id;
    // The cap of a killed migration would travel with the domain.
    throttle::lift(&context.xl, run, name)?;
    let enrolled = || match cluster.last_seen_enrolment(name) {
        Ok(Some(enrolled)) => enrolled.value.max_pause_ms,
        _ => None,
    };
    let max_pause = options.max_pause.or_else(enrolled).map(Duration::from_millis);
    let entry = Entry::get(&mut cluster.client, name).map_err(anyhow::Error::msg)?;
    let record = entry.map(|entry| entry.record).unwrap_or_default();
    detach_failed(context, run, id, name, &record).with_context(|| format!("{name}: cannot be moved"))?;
    let (mut start, volumes, needs) = describe(context, run, name, &record)?;
    let watch = Watch::begin(&run.require(name)?, &row, tried).with_context(|| format!("{name}: cannot be moved"))?;
    start.queues = watch.queues();
    start.memory = Some(row.memory);
    check_gates(&gates(&volumes)).map_err(|why| No(format!("{name}: cannot be moved now: {why}")))?;

    let key = conf::key(options.key.clone(), options.conf.clone())?;
    let address = conf::with_port(&member.address, options.port)?;
    let cpu = processor::of_departing_guest(name, id);
    let mut hello = Hello { version: VERSION, from: status.node, domain: name.into(), needs, cpu };
    if link::encode_hello(&hello).len() > MAX_HELLO {
        log(format_args!("{name}: needs so many files that {node} does not check whether it has them"));
        hello.needs.clear();
    }
    let mut session = link::connect(address)
        .and_then(|stream| Session::connect(stream, &key, PURPOSE, &link::encode_hello(&hello)))
        .map_err(|error| No(format!("{node}: {address}: its xen-domctl receive does not answer: {error}")))?;
    let welcome = read_welcome(&session, address, node)?;
    let has_copies = !start.gated.is_empty() || !start.mirrored.is_empty();
    if has_copies && !welcome.keeps_copies {
        return Err(No(format!(
            "{name}: its data has copies on several hosts, and vg-keeper, which keeps them, does not run on {node}"
        ))
        .into());
    }
    await_admission(&mut session, node)?;

    link::established(session.sender.stream())?;
    xen_wire::give_way(session.sender.stream());
    let mut outlet = Outlet::new(session.sender);
    outlet.start_packing().with_context(|| node.to_owned())?;
    let departure = Departure { name, node, run, row: &row, max_pause, volumes: &volumes, start: &start, watch };
    let driver = SourceDriver::new(context, departure, cluster, outlet, session.receiver)?;
    let driven = driver.drive(Source::new(start), &mut underway);
    driven.with_context(|| format!("{name}: the migration was broken off: {}", context.describe_state(run, name)))
}

/// The domain's row in xl's table, if the domain runs and can be moved. Gives it the cluster's name in xl.
fn movable_row(context: &Context, run: &RunDir, name: &str) -> anyhow::Result<Row> {
    let identity = Identity::of(run, name)?;
    match context.xl.find(&identity)?.as_slice() {
        [row] if row.state.contains(['s', 'p']) => {
            Err(No(format!("{name}: cannot be moved: {}", whereabouts::describe_row(name, row))).into())
        }
        [row] if row.name == name => Ok(row.clone()),
        // xl and both hosts use the domain's name in a migration, so all must use the same one.
        [row] if !row.is_half_moved() => {
            context.xl.rename(row.id, name).with_context(|| {
                format!("{name}: xl lists the domain as {}, and cannot rename it to {name}", row.name)
            })?;
            log(format_args!("{name}: xl listed the domain as {}; it is renamed to {name}", row.name));
            Ok(row.clone())
        }
        _ => Err(No(format!("{name}: cannot be moved: {}", context.describe_state(run, name))).into()),
    }
}

/// Reads the destination's greeting, and checks that it is from `node`.
fn read_welcome(session: &Session, address: SocketAddr, node: &str) -> anyhow::Result<Welcome> {
    let welcome: Welcome = link::decode_hello(&session.hello)
        .with_context(|| format!("{node}: cannot read the greeting of its xen-domctl receive"))?;
    if welcome.version != VERSION || welcome.node != node {
        bail!(
            "{address}: the host at this address is {} with version {} of the migration protocol, not {node} with version {VERSION}",
            welcome.node,
            welcome.version
        );
    }
    Ok(welcome)
}

fn await_admission(session: &mut Session, node: &str) -> anyhow::Result<()> {
    link::awaiting_admission(session.receiver.stream())?;
    let admission = session.receiver.receive(MAX_MESSAGE).with_context(|| node.to_owned())?;
    match ToSource::decode(&admission.unwrap_or_default()) {
        Ok(ToSource::Admitted) => Ok(()),
        Ok(ToSource::Outcome(Outcome::Failed { reason, .. })) => Err(No(format!("{node}: {reason}")).into()),
        Ok(other) => bail!("{node}: protocol error at the start of the migration: unexpected message: {other:?}"),
        Err(why) => bail!("{node}: {why}"),
    }
}

/// Prints and books the pause, also that of a migration that has failed.
fn account_for_pause(context: &Context, name: &str, moved: &Moved) {
    let Moved { pause: Some(pause), rounds, sent, .. } = moved else { return };
    let seconds = pause.length.as_secs_f64();
    log(format_args!(
        "{name}: stood still for {seconds:.2} s; {rounds} rounds of copying took {sent} bytes on the wire"
    ));
    let book = || pause.book(&mut context.cluster()?.client, name);
    if let Err(error) = book() {
        log(format_args!("{name}: this pause is not counted in its availability: {error:#}"));
    }
}

fn report(
    context: &Context,
    run: &RunDir,
    name: &str,
    node: &str,
    moved: Moved,
    started: Instant,
) -> anyhow::Result<Exit> {
    let Moved { end, confirmed, bytes, handover, .. } = moved;
    match end {
        End::Moved if !confirmed => {
            log(format_args!(
                "{name}: {node} has taken it over, and has not reported whether the guest runs: see xen-domctl list on {node}"
            ));
            Ok(Exit::Ok)
        }
        End::Moved => {
            let total = started.elapsed().as_secs_f64();
            let handover = handover
                .map_or_else(String::new, |time| format!(", {:.1} s of it for the handover", time.as_secs_f64()));
            log(format_args!("{name}: runs on {node} now: {bytes} bytes in {total:.1} s{handover}"));
            Ok(Exit::Ok)
        }
        End::Failed(reason) => bail!("{name}: not moved: {reason}; {}", context.describe_state(run, name)),
        End::Lost(reason) => {
            bail!("{name}: {node} took it over and could not start it: {reason}; {}", context.describe_state(run, name))
        }
    }
}

/// Finds the destination among the members, and checks that it can take a domain.
pub fn destination<'a>(members: &'a [Member], own: &str, node: &str) -> Result<&'a Member, No> {
    let member = members.iter().find(|member| member.name == node);
    let member = member.ok_or_else(|| {
        let names: Vec<_> = members.iter().map(|member| member.name.as_str()).collect();
        No(format!("{node}: not one of the cluster's nodes {}", names.join(", ")))
    })?;
    match member.state {
        _ if node == own => Err(No(format!("{node}: is this host"))),
        MemberState::Member => Ok(member),
        MemberState::Lost => Err(No(format!("{node}: is lost"))),
        MemberState::Absent | MemberState::Left => Err(No(format!("{node}: has not joined the cluster"))),
        MemberState::Fenced => Err(No(format!("{node}: was fenced and has not returned"))),
        MemberState::Held => Err(No(format!("{node}: is not let into the cluster: see cluster-stat"))),
    }
}

/// Collects what the destination needs: the configuration, the volumes, and the disks that must have the same path
/// there.
fn describe(
    context: &Context,
    run: &RunDir,
    name: &str,
    record: &Record,
) -> anyhow::Result<(Start, Vec<Use>, Vec<Need>)> {
    let domain = run.read(name)?;
    let domain = domain
        .ok_or_else(|| anyhow!("{}: is missing; was {name} started by xen-domctl?", run.config(name).display()))?;
    let mut volume_disks = context.vg_tool.volume_disks(&domain)?;
    if !volume_disks.is_empty() {
        let had_snapshots = remove_leftovers(context, name).with_context(|| format!("{name}: cannot be moved"))?;
        if had_snapshots {
            volume_disks = context.vg_tool.volume_disks(&domain)?;
        }
    }
    if let Some(local) = volume_disks.iter().find(|found| !found.lv.clustered) {
        return Err(No(format!("{name}: its volume {} is in a group that is not clustered", local.lv.volume)).into());
    }

    let volumes = uses(&domain, &volume_disks);
    let mut paths = Vec::new();
    for (index, disk) in domain.disks.iter().enumerate() {
        match &disk.backing {
            _ if volume_disks.iter().any(|found| found.disk == index) => {}
            Backing::Path(path) => paths.push(path.display().to_string()),
            Backing::Script(target) | Backing::Foreign(target) => {
                return Err(No(format!(
                    "{name}: cannot be moved: its disk `{target}' may be a different disk on another host"
                ))
                .into());
            }
            Backing::Nothing => {}
        }
    }

    let name = |used: &Use| used.volume.to_string();
    let start = Start {
        config: domain.to_xl(),
        volumes: volumes.iter().map(name).collect(),
        shared: volumes.iter().filter(|used| used.access != Access::Write).map(name).collect(),
        caches: write_cache::of(&domain, &volume_disks),
        paths,
        gated: volumes.iter().filter(|used| record.copy(&used.id).is_some()).map(name).collect(),
        singles: volumes.iter().filter(|used| record.is_single(&used.id)).map(name).collect(),
        // A volume with a snapshot cannot be parked. The attempt to share it says so on this host, before the first byte.
        mirrored: volume_disks
            .iter()
            .filter(|disk| disk.lv.mirrored && !disk.lv.has_snapshot)
            .map(|disk| disk.lv.volume.to_string())
            .collect(),
        shares_pause: true,
        ..Start::default()
    };
    let needs = [needs::of(&domain), needs::of_disks(&start.paths)].concat();
    Ok((start, volumes, needs))
}

#[cfg(test)]
mod tests {
    use super::*;
    use nines_testkit::locks::member;

    #[test]
    fn a_destination_is_another_member_that_is_there() {
        let members = [
            member("a", MemberState::Member),
            member("b", MemberState::Member),
            member("c", MemberState::Lost),
            member("d", MemberState::Absent),
        ];
        assert_eq!(destination(&members, "a", "b").unwrap().name, "b");
        for (node, wanted) in [
            ("a", "a: is this host"),
            ("c", "c: is lost"),
            ("d", "d: has not joined the cluster"),
            ("e", "e: not one of the cluster's nodes a, b, c, d"),
        ] {
            assert_eq!(destination(&members, "a", node).unwrap_err().0, wanted);
        }
    }
}
