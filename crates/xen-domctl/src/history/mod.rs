//! The history of each guest: which command or which action of xen-keeper has changed it, when, and for whom. This file
//! adds events to the history in the cluster's keys, and shows it as `xen-domctl history`. If an event cannot be
//! written, that is logged, and the command does not fail.

mod setbacks;

use std::io::Write;
use std::path::Path;
use std::{env, fs};

use nines_cli::{Exit, No, aligned, clean, log, now};
use nines_proto::ctl::utc;
use nines_proto::records::history::{Event, Happening, KEEPER};
use nix::unistd::{Uid, User};

use crate::context::Context;
use crate::remote::client::own_words;

/// The environment variable of a command that was typed on another host. It has that host, a blank, and the user.
pub const TYPED_BY: &str = "XEN_DOMCTL_TYPED_BY";

/// The name under which the user has logged in, before any su or sudo.
pub fn login_user() -> String {
    let name_of = |uid| match User::from_uid(uid) {
        Ok(Some(user)) => Some(user.name),
        _ => None,
    };
    let login_uid = fs::read_to_string("/proc/self/loginuid").ok().and_then(|text| text.parse::<u32>().ok());
    // The kernel has u32::MAX for a process without a login. After a login as root, sudo may know more.
    if let Some(uid) = login_uid
        && uid != 0
        && uid != u32::MAX
        && let Some(name) = name_of(Uid::from_raw(uid))
    {
        return name;
    }
    if let Ok(name) = env::var("SUDO_USER") {
        return name;
    }
    name_of(Uid::current()).unwrap_or_else(|| Uid::current().to_string())
}

/// Cuts a word of a command line off where a password would follow, as in `vncpasswd=secret`.
pub fn without_password(word: &str) -> String {
    match word.split_once("passw") {
        Some((start, rest)) if rest.contains('=') => format!("{start}passw..."),
        _ => word.into(),
    }
}

/// Notes that this program's command line has changed the domain.
pub fn record_command(context: &Context, domain: &str) {
    let has_failed = false;
    note_command(context, domain, has_failed);
}

/// As [`record_command`], for a command that has failed, but may have changed the domain.
pub fn record_failed_command(context: &Context, domain: &str) {
    let has_failed = true;
    note_command(context, domain, has_failed);
}

fn note_command(context: &Context, domain: &str, has_failed: bool) {
    let program = env::args_os().next().unwrap_or_default();
    let mut command = Path::new(&program).file_name().unwrap_or_default().to_string_lossy().into_owned();
    for word in own_words().iter().filter(|word| *word != "--here") {
        command = command + " " + &without_password(word);
    }
    let by = env::var(TYPED_BY).unwrap_or_default();
    let (host, user) = match by.split_once(' ') {
        Some((host, user)) => (Some(host), user.into()),
        None => (None, login_user()),
    };
    note(context, domain, host, user, Happening::Typed { command, has_failed });
}

/// Notes what was done for xen-keeper.
pub fn record_keeper_event(context: &Context, domain: &str, what: Happening) {
    note(context, domain, None, KEEPER.into(), what);
}

fn note(context: &Context, domain: &str, host: Option<&str>, user: String, what: Happening) {
    let append = || {
        let mut client = context.cluster()?.client;
        let status = client.status()?;
        anyhow::ensure!(status.quorate, "the cluster has no majority");
        let host = host.map_or(status.node, Into::into);
        Ok(Event { time: now(), domain: domain.into(), host, user, what }.append(&mut client)?)
    };
    if let Err(error) = append() {
        log(format_args!("{domain}: cannot add this command to its history: {error:#}"));
    }
}

/// `xen-domctl history`.
pub fn show(context: &Context, domain: Option<&str>, json: bool) -> anyhow::Result<Exit> {
    let mut cluster = context.cluster()?;
    let mut events = Event::all(&mut cluster.client)?;
    events.retain(|event| domain.is_none_or(|domain| event.domain == domain));
    // The stored events keep their order, which is right even if the hosts' clocks differ.
    for setback in setbacks::all(&cluster.situation()?, domain) {
        let after = events.iter().rposition(|event| event.time <= setback.time);
        events.insert(after.map_or(0, |index| index + 1), setback);
    }

    let mut out = nines_cli::stdout();
    if let Some(domain) = domain {
        anyhow::ensure!(!events.is_empty(), No(format!("{}: has no history; see xen-domctl history", clean(domain))));
    }
    if json {
        for event in &events {
            writeln!(out, "{}", serde_json::to_string(event)?)?;
        }
    } else {
        let or_dash = |host: String| if host.is_empty() { "-".into() } else { host };
        let rows =
            events.into_iter().map(|it| [utc(it.time), it.domain, or_dash(it.host), it.user, it.what.to_string()]);
        let rows = std::iter::once(["Time", "Domain", "Host", "User", "Event"].map(String::from)).chain(rows);
        let rows: Vec<_> = rows.map(|row| row.map(|cell| clean(&cell).into_owned()).to_vec()).collect();
        write!(out, "{}", aligned(&rows, &[0, 1, 2, 3, 4]))?;
    }
    Ok(Exit::Ok)
}
