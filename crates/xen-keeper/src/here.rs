//! What this host knows of its domains and of itself.

use std::collections::BTreeSet;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use nines_sys::child;
use serde::Deserialize;
use xen_domctl::{memory, needs};
use xen_plan::{Cause, Found, Here, Need, Situation};

use crate::booting::Booting;
use crate::commands::Domctl;
use crate::suspended::Suspended;
use crate::{cause, network};

/// How long `xen-domctl list` may take. xl may take a minute to answer, and `xen-domctl` waits for a domain that
/// reboots.
const LIMIT: Duration = Duration::from_secs(180);
const OUTPUT: usize = 16 << 20;

/// A line of `xen-domctl list --cluster --json`.
#[derive(Debug, Deserialize)]
struct Listed {
    name: String,
    /// Present for this host's domains, if xl answers.
    running: Option<bool>,
    id: Option<u32>,
    memory: Option<u64>,
    state: Option<String>,
    /// The host that the domain is moving to.
    offered_to: Option<String>,
    /// The domain has shut down, and xl keeps it in its table.
    #[serde(default)]
    ended: bool,
}

/// Lists this host's domains, and finds out what the host has. Also returns a message for people: why no domain can
/// start here, or which domain is suspended.
///
/// # Errors
/// `xen-domctl` cannot list the domains.
pub fn look(
    domctl: &Domctl,
    situation: &Situation,
    now: Duration,
    suspended: &mut Suspended,
    booting: &mut Booting,
) -> anyhow::Result<(Here, Option<String>)> {
    let what = "xen-domctl list --cluster";
    let mut command = domctl.command(&["list", "--cluster", "--json"]);
    // `xen-domctl` would repeat the same warnings at each look.
    let output = child::output(command.stderr(Stdio::null()), OUTPUT, LIMIT).context(what)?;
    let Some((_, output)) = output.filter(|(status, _)| status.success()) else {
        return Err(anyhow!("{what}: has failed"));
    };
    let (free, trouble) = match memory::free() {
        Ok(free) => (Some(free), None),
        Err(error) => (None, Some(format!("no domain can start here: {error:#}"))),
    };
    let (lacks, checked) = (lacks(situation), situation.needs_mark());
    let mut here = Here {
        free,
        lacks,
        checked,
        time: nines_cli::now(),
        macs: network::cards(),
        unplugged: network::unplugged(),
        ..Here::default()
    };
    let (mut still, mut ids) = (BTreeSet::new(), BTreeSet::new());
    for line in String::from_utf8_lossy(&output).lines() {
        let listed: Listed = serde_json::from_str(line).with_context(|| format!("{what}: {line}"))?;
        if is_suspended(&listed) {
            still.insert(listed.name.clone());
        }
        if let Some(id) = listed.id {
            ids.insert(id);
            if booting.is(now, id) {
                here.booting.insert(listed.name.clone());
            }
        }
        if let Some(found) = found(&listed, cause::of) {
            here.domains.insert(listed.name, found);
        }
    }
    booting.keep(&ids);
    let suspended = suspended.look(now, still);
    Ok((here, trouble.or(suspended)))
}

/// Whether the domain is suspended, and not because it is being moved.
fn is_suspended(listed: &Listed) -> bool {
    let state = listed.state.as_deref().unwrap_or_default();
    listed.offered_to.is_none() && state.as_bytes().get(3..5) == Some(b"ss")
}

fn found(listed: &Listed, cause: impl Fn(&str) -> Cause) -> Option<Found> {
    if !listed.running? {
        return Some(Found::Ended(cause(&listed.name)));
    }
    if !listed.ended {
        return Some(Found::Running { memory: listed.memory.unwrap_or(0) });
    }
    // The fifth letter of xl's state is the reason for the end.
    Some(Found::Ended(match listed.state.as_ref().and_then(|state| state.as_bytes().get(4)) {
        Some(b'-') => Cause::PoweredOff,
        Some(b'r') => Cause::Rebooted,
        Some(b'c' | b'w') => Cause::Crashed,
        _ => Cause::Unknown,
    }))
}

/// The things that enrolled domains need and this host does not have. Each thing is listed once.
fn lacks(situation: &Situation) -> Vec<Need> {
    let mut lacks: Vec<Need> = Vec::new();
    let mut here: Vec<&Need> = Vec::new();
    for need in situation.domains.values().flat_map(|enrolled| &enrolled.value.needs) {
        if here.contains(&need) || lacks.contains(need) {
            continue;
        }
        if needs::is_here(need) { here.push(need) } else { lacks.push(need.clone()) }
    }
    lacks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_domain_that_has_ended_is_told_from_one_that_runs_or_moves() {
        let see = |text: &str| found(&serde_json::from_str(text).unwrap(), |_| Cause::Unknown);
        let state = |letters: &str, ended: bool| {
            see(&format!(r#"{{"name":"g","running":true,"memory":64,"state":"{letters}","ended":{ended}}}"#))
        };
        let running = Some(Found::Running { memory: 64 });
        // The third domain has crashed, but counts as running: xl is about to remove it or to start it again.
        for (letters, ended, found) in [
            ("-b----", false, running),
            ("---ss-", false, running),
            ("---sc-", false, running),
            ("---s--", true, Some(Found::Ended(Cause::PoweredOff))),
            ("---sr-", true, Some(Found::Ended(Cause::Rebooted))),
            ("---sw-", true, Some(Found::Ended(Cause::Crashed))),
        ] {
            assert_eq!(state(letters, ended), found, "{letters}");
        }
        assert_eq!(see(r#"{"name":"g","host":"n1","running":false}"#), Some(Found::Ended(Cause::Unknown)));
        assert_eq!(see(r#"{"name":"g","host":"n2"}"#), None);
    }

    #[test]
    fn a_domain_that_stands_still_is_told_from_one_that_moves() {
        let see = |text: &str| is_suspended(&serde_json::from_str(text).unwrap());
        assert!(see(r#"{"name":"g","running":true,"state":"---ss-"}"#));
        assert!(!see(r#"{"name":"g","running":true,"state":"---ss-","offered_to":"n2"}"#));
        assert!(!see(r#"{"name":"g","running":true,"state":"-b----"}"#));
        assert!(!see(r#"{"name":"g","host":"n2"}"#));
    }
}
