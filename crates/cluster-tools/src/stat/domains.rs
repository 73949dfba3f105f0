//! The domains below the overview of the cluster.

use nines_cli::{age, aligned, clean};
use nines_proto::records::outages::Share;

use super::availability::percent;
use super::changes::Facts;
use super::survey::Survey;

const MONTH: u64 = 30 * 86_400;

/// A table of the domains. It is empty if there are none. A terminal gets the time that each was down, because a percentage
/// says little about a young guest.
pub fn text(survey: &Survey, is_terminal: bool) -> String {
    let situation = &survey.situation;
    if survey.domains().is_empty() {
        return String::new();
    }
    let heads = ["  domain", "host", "copies", if is_terminal { "down in 30 days" } else { "30 days" }, "state"];
    let mut rows = vec![heads.map(str::to_owned).to_vec()];
    let account =
        |share: Share| if is_terminal { Some(age(share.lost(), 0)) } else { share.availability().map(percent) };
    for domain in survey.domains() {
        let share = situation
            .ledgers
            .get(domain)
            .map(|ledger| ledger.value.share(survey.now.saturating_sub(MONTH), survey.now));
        rows.push(vec![
            format!("  {}", clean(domain)),
            situation.held.get(domain).map_or_else(|| "-".into(), |holder| holder.node.clone()),
            survey.current(domain).map_or_else(|| "-".into(), |(current, all)| format!("{current}/{all}")),
            share.and_then(account).unwrap_or_else(|| "-".into()),
            match situation.standing(domain) {
                _ if !situation.domains.contains_key(domain) => "not enrolled".into(),
                ("up", _) => match situation.twins.get(domain) {
                    Some(twin) if twin.id.is_empty() => format!("up, renews its twin on {}", clean(&twin.host)),
                    Some(twin) => format!("up, twin on {}, lag {} ms", clean(&twin.host), twin.lag_ms),
                    None if situation.wants_twin(domain) => "up, no twin".into(),
                    None => "up".into(),
                },
                (state, why) => format!("{state}: {why}"),
            },
        ]);
    }
    format!("\n{}", aligned(&rows, &[0, 1, 4]))
}

/// A table of the stale mirror copies. It is empty if there are none.
pub fn old_copies(survey: &Survey) -> String {
    let mut rows = vec![["  old copy", "for", "resync"].map(str::to_owned).to_vec()];
    for copy in survey.old_copies() {
        let progress = copy.progress().unwrap_or_else(|| "-".into());
        rows.push(vec![format!("  {}", clean(&copy.volume)), age(survey.now, copy.since), progress]);
    }
    if rows.len() == 1 { String::new() } else { format!("\n{}", aligned(&rows, &[0, 2])) }
}

/// A table of the domains' last backups. It is empty if none is made or expected.
pub fn backups(survey: &Survey) -> String {
    let mut rows = vec![["  backup of", "made", "verified"].map(str::to_owned).to_vec()];
    let ago =
        |time: Option<u64>| time.map_or_else(|| "not yet".into(), |time| format!("{} ago", age(survey.now, time)));
    rows.extend(survey.backups().map(|(domain, it)| vec![format!("  {domain}"), ago(it.time), ago(it.verified)]));
    if rows.len() == 1 { String::new() } else { format!("\n{}", aligned(&rows, &[0])) }
}

pub fn facts(survey: &Survey) -> Facts {
    let of = |domain: &String| {
        let copies = survey.current(domain).map(|(current, all)| format!(", {current} of {all} copies current"));
        let (state, why) = survey.situation.standing(domain);
        (format!("domain {domain}"), format!("{state} {why}{}", copies.unwrap_or_default()))
    };
    let resyncing = survey.old_copies().filter_map(|copy| Some((format!("copy {}", copy.volume), copy.progress()?)));
    survey.situation.domains.keys().map(of).chain(resyncing).collect()
}
