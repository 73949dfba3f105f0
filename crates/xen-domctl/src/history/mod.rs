//! Writes the guests' history, and shows it. A failed write is told, and fails no command.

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

/// For a command that was typed on another host: that host, a blank, and the user.
pub const TYPED_BY: &str = "XEN_DOMCTL_TYPED_BY";

/// The name under which the user has logged in, before any su or sudo.
pub fn login_user() -> String {
    let name = |uid| Some(User::from_uid(uid).ok()??.name);
    let login = fs::read_to_string("/proc/self/loginuid").ok().and_then(|text| text.parse().ok());
    let login = login.filter(|uid| ![0, u32::MAX].contains(uid)).and_then(|uid| name(Uid::from_raw(uid)));
    login
        .or_else(|| env::var("SUDO_USER").ok())
        .or_else(|| name(Uid::current()))
        .unwrap_or_else(|| Uid::current().to_string())
}

/// A word of a command line, up to the name of a setting such as `vncpasswd=`.
pub fn without_password(word: &str) -> String {
    match word.split_once("passw") {
        Some((start, rest)) if rest.contains('=') => format!("{start}passw..."),
        _ => word.into(),
    }
}

/// Notes that this program's command line has changed the domain.
pub fn typed(context: &Context, domain: &str) {
    note_command(context, domain, false);
}

/// As [`typed`], for a command that has failed, but may have changed the domain.
pub fn typed_and_failed(context: &Context, domain: &str) {
    note_command(context, domain, true);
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
pub fn happened(context: &Context, domain: &str, what: Happening) {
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
