//! Builds one view of the cluster: queries the daemon, and formats its answers.

use cluster_conf::fence::is_manual_agent;
use nines_proto::ctl::{Client, Fences, Member, Status};
use serde::Serialize;

use super::causes::{Length, Problem};
use super::picture::Picture;
use super::screen::Problems;
use super::survey::Survey;
use super::{availability, brief, causes, changes, check, cman, domains, narrow, screen, tables};

/// What the command line asks to see.
#[derive(Debug, Clone, PartialEq)]
pub enum View {
    /// The overview on one screen.
    Screen {
        /// The output goes to a terminal, so long lines are wrapped.
        is_narrow: bool,
    },
    Status,
    Nodes {
        all: bool,
        /// Only a terminal gets this column, because scripts take the last word of a line for the name.
        versions: bool,
    },
    Services,
    Locks,
    Fences,
    Conf,
    Keys {
        prefix: String,
    },
    Links,
    Availability {
        /// The start of the period, in seconds since 1970.
        since: u64,
        /// How often each host may fail in a year.
        failures: Option<f64>,
    },
}

/// Queries the daemon, and builds the view. `now` is the time in seconds since 1970.
pub fn take(view: &View, client: &mut Client, now: u64) -> anyhow::Result<Picture> {
    Ok(match view {
        View::Screen { is_narrow } => overview(client, *is_narrow, now)?,
        View::Status => {
            let status = client.status()?;
            let locks = client.locks()?;
            let conf = cman::conf(client);
            let services = cman::services(&status, &locks, &fences(client), &cman::lockspaces(client));
            let text = cman::status(&status, conf.as_ref(), services.len());
            let fields = cman::status_fields(&status, conf.as_ref(), services.len());
            let facts =
                fields.into_iter().map(|(label, value)| (label.to_owned(), value.trim_end().to_owned())).collect();
            Picture { facts, json: objects([&status])?, good: is_good(&status), text, ..Picture::default() }
        }
        View::Nodes { all, versions } => {
            let status = client.status()?;
            // The name and the state of a node are compared to find changes.
            let state = |member: &Member| format!("{} {}", cman::letter(member.state), member.incarnation);
            let facts = status.members.iter().map(|member| (member.name.clone(), state(member))).collect();
            let text = cman::nodes(&status, *all, *versions);
            Picture { text, facts, json: objects(&status.members)?, good: is_good(&status), ..Picture::default() }
        }
        View::Services => {
            let status = client.status()?;
            let locks = client.locks()?;
            let services = cman::services(&status, &locks, &fences(client), &cman::lockspaces(client));
            let facts = services.iter().map(|service| {
                (format!("{} {}", service.kind, service.name), format!("{} {:?}", service.state, service.members))
            });
            Picture {
                facts: facts.collect(),
                text: cman::services_text(&services),
                json: objects(&services)?,
                good: is_good(&status),
                ..Picture::default()
            }
        }
        View::Locks => {
            let status = client.status()?;
            let locks = client.locks()?;
            let rows = tables::locks(&locks);
            let json = objects(&locks)?;
            // The resource, the node and the generation identify a row.
            Picture { good: is_good(&status), ..rows.picture(&[0, 2, 4], json) }
        }
        View::Fences => {
            let fences = client.fences()?;
            Picture {
                gists: changes::gists_of_fences(&fences),
                ..tables::fences(&fences).picture(&[0, 1], objects([&fences])?)
            }
        }
        View::Conf => {
            let entries = client.conf_history()?;
            tables::conf(&entries).picture(&[0], objects(&entries)?)
        }
        View::Keys { prefix } => {
            let (_, entries) = client.last_seen_keys(prefix)?;
            tables::keys(&entries).picture(&[0], objects(&entries)?)
        }
        View::Links => {
            let status = client.status()?;
            let rows = tables::links(&status.members);
            let json = objects(tables::link_objects(&status.members))?;
            Picture { good: is_good(&status), ..rows.picture(&[0, 1], json) }
        }
        View::Availability { since, failures } => {
            let survey = Survey::of_domains(client, now)?;
            availability::picture(&survey.situation, *since, *failures, now)
        }
    })
}

fn overview(client: &mut Client, is_terminal: bool, now: u64) -> anyhow::Result<Picture> {
    let status = client.status()?;
    let fences = fences(client);
    // If the keys cannot be read, the rest is shown without them.
    let mut survey = Survey { status, fences, now, ..Survey::of_domains(client, now).unwrap_or_default() };
    survey.situation.learn_fencing(&survey.fences, is_manual_agent);
    let Survey { status, fences, .. } = &survey;
    let findings = survey.findings_on_domains();
    let gists = changes::gists(status, fences, &findings, now);
    let mut notes = screen::notes(status, fences, now);
    notes.extend(findings.into_iter().map(|finding| finding.note));

    let tables = |is_terminal| {
        domains::text(&survey, is_terminal) + &domains::old_copies(&survey, is_terminal) + &domains::backups(&survey)
    };
    let notices = check::notices(&survey);
    let text = if is_terminal {
        let is_crowded = brief::is_needed(&survey, &notes);
        let length = if is_crowded { Length::Screen } else { Length::Whole };
        let mut account = causes::of(&check::overview(&survey), &notices, length);
        account.problems.iter_mut().for_each(Problem::ensure_command);
        let tables = if is_crowded { brief::tables(&survey) } else { tables(true) };
        let head = screen::text(status, fences, Problems::Terminal(&account.problems), now);
        narrow::wrapped(&(head + &tables + &causes::notices_text(&account.notices)))
    } else {
        let notices = causes::notices_text(&notices.into_iter().map(|notice| notice.note).collect::<Vec<_>>());
        screen::text(status, fences, Problems::Pipe(&notes), now) + &tables(false) + &notices
    };

    let mut facts = changes::of_status(status, &notes);
    facts.extend(domains::facts(&survey));
    let good = is_good(status);
    let json = objects([&Status { notes, ..survey.status }])?;
    Ok(Picture { good, text, facts, gists, json })
}

/// Whether the cluster is quorate and no data is in danger.
fn is_good(status: &Status) -> bool {
    status.quorate && status.danger.is_empty()
}

fn fences(client: &mut Client) -> Fences {
    client.fences().unwrap_or_default()
}

/// Each value as one line of JSON.
fn objects<T: Serialize>(values: impl IntoIterator<Item = T>) -> serde_json::Result<Vec<String>> {
    values.into_iter().map(|value| serde_json::to_string(&value)).collect()
}
