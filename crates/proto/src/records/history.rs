//! The keys `history/NUMBER`: a log of what has happened to the guests, for `xen-domctl history`. Each key is a page
//! with one JSON object a line. When there are too many pages, the oldest is deleted.
//!
//! The keys are outside `xen/`, so that no xen-keeper reads them or wakes up for them.

use serde::{Deserialize, Serialize};

pub use super::happening::Happening;
use super::keys::HISTORY;
use crate::ctl::{Client, ClientError, ErrorKind, KeyEntry};

/// The bound for the whole cluster: this many pages of this many bytes.
const PAGES: usize = 48;
const PAGE: usize = 4 << 10;
/// The longest text of an event, in characters.
const MAX_TEXT: usize = 200;
/// How often a write is repeated after another host has changed the page first.
const MAX_TRIES: usize = 100;
/// The `user` of an event that no person has caused.
pub const KEEPER: &str = "xen-keeper";

/// One line of the history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Line", into = "Line")]
pub struct Event {
    /// In seconds since 1970.
    pub time: u64,
    pub domain: String,
    /// Where it was typed, or has happened.
    pub host: String,
    pub user: String,
    pub what: Happening,
}

/// An event as it is stored.
#[derive(Serialize, Deserialize)]
struct Line {
    time: u64,
    domain: String,
    host: String,
    user: String,
    what: String,
}

impl From<Line> for Event {
    fn from(Line { time, domain, host, user, what }: Line) -> Self {
        let what = if user == KEEPER { Happening::parse(what) } else { Happening::parse_typed(what) };
        Self { time, domain, host, user, what }
    }
}

impl From<Event> for Line {
    fn from(Event { time, domain, host, user, what }: Event) -> Self {
        Self { time, domain, host, user, what: what.to_string() }
    }
}

impl Event {
    /// All events that this host knows, the oldest first. This needs no majority.
    ///
    /// # Errors
    /// cluster-join does not answer.
    pub fn all(client: &mut Client) -> Result<Vec<Self>, ClientError> {
        let (_, pages) = client.last_seen_keys(HISTORY)?;
        Ok(pages.iter().flat_map(|page| page.value.lines()).flat_map(serde_json::from_str).collect())
    }

    /// Adds this event to the history.
    ///
    /// # Errors
    /// The cluster has no majority, or its keys are full.
    pub fn append(self, client: &mut Client) -> Result<(), ClientError> {
        let mut stored = Line::from(self);
        for text in [&mut stored.what, &mut stored.user, &mut stored.host] {
            *text = text.chars().take(MAX_TEXT).collect();
        }
        let line = serde_json::to_string(&stored).unwrap_or_default();
        let mut tries = 0;
        loop {
            let (_, pages) = client.last_seen_keys(HISTORY)?;
            tries += 1;
            match write_line(client, &pages, &line) {
                Err(ClientError::Refused(why))
                    if matches!(why.kind, ErrorKind::Changed | ErrorKind::Unknown) && tries < MAX_TRIES => {}
                written => return written,
            }
        }
    }
}

/// Adds the line to the last of `pages`, or to a new page. The oldest pages go first if there would be too many.
fn write_line(client: &mut Client, pages: &[KeyEntry], line: &str) -> Result<(), ClientError> {
    let PageWrite { key, value, revision } = next_write(pages.last(), line);
    let is_new_page = revision == 0;
    let surplus = (pages.len() + usize::from(is_new_page)).saturating_sub(PAGES);
    for old in &pages[..surplus] {
        client.replace(&old.key, None, old.revision)?;
    }
    client.replace(&key, Some(value), revision)?;
    Ok(())
}

/// The new value for a page.
struct PageWrite {
    key: String,
    value: String,
    /// The page's present revision. 0: the page is new.
    revision: u64,
}

/// Appends the line to the `last` page if it has room, and otherwise begins the next page.
fn next_write(last: Option<&KeyEntry>, line: &str) -> PageWrite {
    match last {
        Some(page) if page.value.len() + line.len() < PAGE => {
            PageWrite { key: page.key.clone(), value: format!("{}\n{line}", page.value), revision: page.revision }
        }
        _ => {
            let number = last.and_then(|page| page.key.strip_prefix(HISTORY)?.parse::<u32>().ok()).unwrap_or(0);
            PageWrite { key: format!("{HISTORY}{:010}", number.saturating_add(1)), value: line.into(), revision: 0 }
        }
    }
}
