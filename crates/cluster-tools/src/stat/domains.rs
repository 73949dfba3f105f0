//! The tables that `cluster-stat` prints below its overview of the hosts: the domains, their stale mirror copies, and their
//! backups.

use nines_cli::{age, aligned, clean};
use nines_proto::records::copies::Wording;
use nines_proto::records::outages::Ledger;
use xen_plan::Standing;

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
    let since = survey.now.saturating_sub(MONTH);
    let last_month = |ledger: &Ledger| {
        if is_terminal {
            Some(downtime(ledger, since, survey.now))
        } else {
            ledger.share(since, survey.now).availability().map(percent)
        }
    };
    for domain in survey.domains() {
        rows.push(vec![
            format!("  {}", clean(domain)),
            situation.held.get(domain).map_or_else(|| "-".into(), |holder| holder.node.clone()),
            survey.copy_count(domain).map_or_else(|| "-".into(), |count| count.to_string()),
            situation.ledgers.get(domain).and_then(|ledger| last_month(&ledger.value)).unwrap_or_else(|| "-".into()),
            match situation.standing(domain) {
                Standing::NotEnrolled => "not enrolled".into(),
                Standing::Up { .. } => match situation.twins.get(domain) {
                    Some(twin) if twin.id.is_empty() => format!("up, renews its twin on {}", clean(&twin.host)),
                    Some(twin) => format!("up, twin on {}, lag {} ms", clean(&twin.host), twin.lag_ms),
                    None if situation.wants_twin(domain) => "up, no twin".into(),
                    None => "up".into(),
                },
                standing => standing.to_string(),
            },
        ]);
    }
    format!("\n{}", aligned(&rows, &[0, 1, 4]))
}

/// How long the domain was down since `since`. If the ledger has only sums for a part of that period, the text also names
/// the shorter period that it covers.
pub fn downtime(ledger: &Ledger, since: u64, now: u64) -> String {
    let share = ledger.share(since, now);
    let lost = age(share.lost(), 0);
    if share.from > since.max(ledger.from) { format!("{lost} in {}", age(now, share.from)) } else { lost }
}

/// A table of the stale mirror copies. It is empty if there are none.
pub fn old_copies(survey: &Survey, is_terminal: bool) -> String {
    let (head, wording) =
        if is_terminal { ("  stale copy", Wording::People) } else { ("  old copy", Wording::Scripts) };
    let mut rows = vec![[head, "for", "resync"].map(str::to_owned).to_vec()];
    for copy in survey.old_copies() {
        let progress = copy.progress_for(wording).unwrap_or_else(|| "-".into());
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

/// The state of each domain and of each resync, in which `--watch` looks for changes.
pub fn facts(survey: &Survey) -> Facts {
    let of = |domain: &String| {
        let copies =
            survey.copy_count(domain).map(|count| format!(", {} of {} copies current", count.in_sync, count.all));
        let standing = survey.situation.standing(domain);
        (format!("domain {domain}"), format!("{} {}{}", standing.word(), standing.detail(), copies.unwrap_or_default()))
    };
    let resyncing = survey.old_copies().filter_map(|copy| {
        let progress = copy.progress()?;
        Some((format!("copy {}", copy.volume), progress))
    });
    survey.situation.domains.keys().map(of).chain(resyncing).collect()
}

#[cfg(test)]
mod tests {
    use nines_proto::records::outages::{LISTED, Why};

    use super::*;

    #[test]
    fn many_short_outages_do_not_hide_a_long_one() {
        let since = MONTH;
        let now = 2 * MONTH;
        let mut ledger = Ledger::begin(0).down(since, Why::Host).up(since + 7200);
        assert_eq!(downtime(&ledger, since, now), age(7200, 0));
        for time in (now - 100..).step_by(2).take(LISTED) {
            ledger = ledger.down(time, Why::Storage).up(time + 1);
        }
        assert_eq!(downtime(&ledger, since, now), format!("40s in {}", age(MONTH - 7200, 0)));
    }
}
