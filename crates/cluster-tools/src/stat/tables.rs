//! Views that print one record per line, with tabs between the fields.

use nines_cli::record;
use nines_proto::ctl::{
    ConfEntry, FenceEnd, FenceNode, FenceOperation, Fences, KeyEntry, LinkState, LockHolder, LockState, Member, utc,
};
use serde_json::{Value, json};

use super::picture::Picture;

/// The rows of a view. Each is made by [`record`].
#[derive(Debug, Default)]
pub struct Table(Vec<String>);

impl Table {
    fn add(&mut self, cells: impl IntoIterator<Item = String>) {
        self.0.push(record(cells));
    }

    /// Formats the rows. `key` lists the indexes of the columns that identify a row. The other columns are the row's
    /// state, which is compared to find changes.
    pub fn picture(&self, key: &[usize], json: Vec<String>) -> Picture {
        let mut picture = Picture { good: true, json, ..Picture::default() };
        for row in &self.0 {
            picture.text.push_str(row);
            picture.text.push('\n');
            let mut identity = Vec::new();
            let mut state = Vec::new();
            for (column, cell) in row.split('\t').enumerate() {
                if key.contains(&column) {
                    identity.push(cell);
                } else {
                    state.push(cell);
                }
            }
            picture.facts.insert(identity.join(" "), state.join(" "));
        }
        picture
    }
}

/// A row for each holder of a lock and each waiting client: resource, state, node, mode, generation, since, kind,
/// offer, note.
pub fn locks(locks: &[LockState]) -> Table {
    let mut table = Table::default();
    for lock in locks {
        let granted = lock.granted.iter().map(|holder| ("granted", holder));
        let waiting = lock.waiting.iter().map(|holder| ("waiting", holder));
        for (state, holder) in granted.chain(waiting) {
            let LockHolder { node, mode, generation, since, note, .. } = holder;
            let offer = holder.offered_to.as_ref().map(|(node, offer)| format!("{node}:{offer}"));
            table.add([
                lock.resource.clone(),
                state.into(),
                node.clone(),
                mode.to_string(),
                generation.to_string(),
                since.to_string(),
                if holder.sticky { "host" } else { "connection" }.into(),
                offer.unwrap_or_default(),
                note.clone(),
            ]);
        }
    }
    table
}

/// A row for each fencing, which begins with `pending` or `ended`, and one for each node, which begins with `node`.
pub fn fences(fences: &Fences) -> Table {
    let mut table = Table::default();
    let mut operation = |kind: &str, of: &FenceOperation, rest: [String; 2]| {
        let FenceOperation { operation, node, incarnation, who, why, asked, attempts, .. } = of;
        let first = [kind.to_owned(), operation.to_string(), node.clone(), incarnation.to_string(), utc(*asked)];
        table.add(first.into_iter().chain([attempts.to_string(), who.clone(), why.clone()]).chain(rest));
    };
    for pending in &fences.pending {
        operation("pending", pending, ["-".into(), pending.state.clone()]);
    }
    for past in &fences.history {
        operation(
            "ended",
            past,
            [past.ended.map(utc).unwrap_or_default(), past.end.as_ref().map(end).unwrap_or_default()],
        );
    }
    for of in &fences.nodes {
        let FenceNode { node, methods, bound, tested, .. } = of;
        let tested = tested.as_ref().map(|test| {
            let how = if test.really { "power-cycled" } else { "asked" };
            let good = if test.good { "good" } else { "bad" };
            format!("{good}, {how} {}: {}", utc(test.time), test.what)
        });
        let bound = bound.map(|bound| format!("{bound}s")).unwrap_or_default();
        table.add([
            "node".into(),
            node.clone(),
            of.state().into(),
            bound,
            methods.join("; "),
            tested.unwrap_or_default(),
        ]);
    }
    table
}

fn end(end: &FenceEnd) -> String {
    match end {
        FenceEnd::Agent { method, by } => format!("by {method}, run by {by}"),
        FenceEnd::Watchdog => "by its watchdog".into(),
        FenceEnd::Acknowledged { who } => format!("acknowledged by {who}"),
        FenceEnd::Returned => "it came back in another boot".into(),
        FenceEnd::Void => "not needed any more".into(),
    }
}

/// A row for each version of the configuration: number, `current` or `-`, time, who, hash.
pub fn conf(entries: &[ConfEntry]) -> Table {
    let mut table = Table::default();
    for (at, ConfEntry { version, hash, time, who, .. }) in entries.iter().enumerate() {
        let current = if at + 1 == entries.len() { "current" } else { "-" };
        table.add([version.to_string(), current.into(), utc(*time), who.clone(), hash.clone()]);
    }
    table
}

/// A row for each key: name, revision, owner, value.
pub fn keys(entries: &[KeyEntry]) -> Table {
    let mut table = Table::default();
    for KeyEntry { key, value, revision, owner } in entries {
        table.add([key.clone(), revision.to_string(), owner.clone().unwrap_or_default(), value.clone()]);
    }
    table
}

/// A row for each link: node, address, `up` or `down`, since.
pub fn links(members: &[Member]) -> Table {
    let mut table = Table::default();
    for member in members {
        for LinkState { address, up, since } in &member.links {
            let state = if *up { "up" } else { "down" };
            table.add([member.name.clone(), address.clone(), state.into(), since.map(utc).unwrap_or_default()]);
        }
    }
    table
}

pub fn link_objects(members: &[Member]) -> impl Iterator<Item = Value> {
    let links = members.iter().flat_map(|member| member.links.iter().map(move |link| (member, link)));
    links
        .map(|(member, link)| json!({"node": member.name, "address": link.address, "up": link.up, "since": link.since}))
}
