//! Makes the tables of many guests fit a terminal when something is wrong: guests in the same state share a line. Output to a
//! pipe or a file, and JSON, have everything.

use std::collections::BTreeMap;

use nines_cli::{aligned, clean};
use nines_proto::ctl::Note;
use nines_proto::records::copies::Wording;
use xen_plan::Standing;

use super::causes::FEW;
use super::survey::Survey;

/// With up to this many guests everything is shown.
const FEW_GUESTS: usize = 6;

/// Whether the overview needs the short tables: something is wrong, and there are many guests.
pub fn is_needed(survey: &Survey, notes: &[Note]) -> bool {
    !notes.is_empty() && survey.domains().len() > FEW_GUESTS
}

/// The guests by host, copies and state, and the resyncs that run.
pub fn tables(survey: &Survey) -> String {
    let situation = &survey.situation;
    let mut alike = BTreeMap::<_, Vec<_>>::new();
    for domain in survey.domains() {
        let host = situation.held.get(domain).map_or("-", |holder| &holder.node);
        let copies = survey.copy_count(domain).map_or_else(|| "-".into(), |count| count.to_string());
        let state = match situation.standing(domain) {
            Standing::NotEnrolled => "not enrolled",
            Standing::Up { .. } if situation.wants_twin(domain) && !situation.twins.contains_key(domain) => {
                "up, no twin"
            }
            standing => standing.word(),
        };
        alike.entry((host, copies, state)).or_default().push(clean(domain).to_string());
    }

    let mut rows = vec![["  domains", "host", "copies", "state"].map(str::to_owned).to_vec()];
    for ((host, copies, state), names) in alike {
        let who =
            if names.len() > FEW { format!("{} and {} more", names[0], names.len() - 1) } else { names.join(", ") };
        rows.push(vec![format!("  {who}"), host.into(), copies, state.into()]);
    }

    let resyncs = survey.old_copies().filter_map(|copy| {
        let progress = copy.progress_for(Wording::People)?;
        Some(format!("  {}: {progress}\n", clean(&copy.volume)))
    });
    let resyncs: String = resyncs.take(2 * FEW).collect();
    format!("\n{}{resyncs}\nFor each guest and finding: cluster-stat | less\n", aligned(&rows, &[0, 1, 3]))
}
