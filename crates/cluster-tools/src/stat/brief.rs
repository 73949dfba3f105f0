//! Makes the overview of many guests fit a terminal when something is wrong: the cause is named once, and guests that fare
//! alike share a line. Output to a pipe or a file, and JSON, have everything.

use std::collections::BTreeMap;

use nines_cli::{aligned, clean};
use nines_proto::ctl::Note;

use super::check::Finding;
use super::survey::Survey;

/// With this many guests everything is shown.
const FEW_GUESTS: usize = 6;
/// This many findings or guests of one kind are shown each on its own.
const FEW: usize = 2;

pub fn is_due(survey: &Survey, notes: &[Note]) -> bool {
    !notes.is_empty() && survey.domains().len() > FEW_GUESTS
}

/// The notes on domains, with one for many findings of a kind.
pub fn notes(survey: &Survey) -> Vec<Note> {
    let mut kinds: Vec<Vec<Finding>> = Vec::new();
    let kind = |it: &Finding| {
        let (word, subject) = it.cause.split_once(' ').unwrap_or((&it.cause, ""));
        (word.to_owned(), (word == "down").then(|| survey.situation.standing(subject).0), it.absent_host.clone())
    };
    for finding in survey.findings_on_domains() {
        match kinds.iter_mut().find(|alike| kind(&alike[0]) == kind(&finding)) {
            Some(alike) => alike.push(finding),
            None => kinds.push(vec![finding]),
        }
    }
    let fold = |mut alike: Vec<Finding>| -> Vec<Note> {
        let count = alike.len();
        if count <= FEW {
            return alike.into_iter().map(|finding| finding.note).collect();
        }
        let Finding { note, absent_host, .. } = alike.swap_remove(0);
        let what = match absent_host {
            Some(host) => format!("{count} copies are old, because {host} is away. For one: {}", note.what),
            None => format!("{}. There are {} more like this", note.what, count - 1),
        };
        vec![Note { what, ..note }]
    };
    kinds.into_iter().flat_map(fold).collect()
}

/// The guests by host, copies and state, and the resyncs that run.
pub fn tables(survey: &Survey) -> String {
    let situation = &survey.situation;
    let mut alike = BTreeMap::<_, Vec<_>>::new();
    for domain in survey.domains() {
        let host = situation.held.get(domain).map_or("-", |holder| &holder.node);
        let copies = survey.current(domain).map_or_else(|| "-".into(), |(current, all)| format!("{current}/{all}"));
        let state = match situation.standing(domain).0 {
            _ if !situation.domains.contains_key(domain) => "not enrolled",
            "up" if situation.wants_twin(domain) && !situation.twins.contains_key(domain) => "up, no twin",
            state => state,
        };
        alike.entry((host, copies, state)).or_default().push(clean(domain).to_string());
    }
    let mut rows = vec![["  domains", "host", "copies", "state"].map(str::to_owned).to_vec()];
    for ((host, copies, state), names) in alike {
        let who =
            if names.len() > FEW { format!("{} and {} more", names[0], names.len() - 1) } else { names.join(", ") };
        rows.push(vec![format!("  {who}"), host.into(), copies, state.into()]);
    }
    let resyncs = survey.old_copies().filter_map(|it| Some(format!("  {}: {}\n", clean(&it.volume), it.progress()?)));
    let resyncs = String::from_iter(resyncs.take(2 * FEW));
    format!("\n{}{resyncs}\nFor each guest and finding: cluster-stat | less\n", aligned(&rows, &[0, 1, 3]))
}
