//! Releases the lock of a saved domain when another host wants to restore the domain, or when this host is in
//! maintenance. The domain stays saved without the lock.

use nines_proto::records::Wanted;

use super::{Decision, View};

pub fn decide(view: View<'_>) -> Vec<Decision> {
    let situation = view.situation;
    let own = situation.saved.keys().filter(|domain| view.is_here(domain) && view.work.is_free(domain, view.now));
    own.filter_map(|domain| release(view, domain)).collect()
}

fn release(view: View<'_>, domain: &str) -> Option<Decision> {
    let asked_by = &view.situation.stays_saved(domain)?.asked_by;
    let why = if !asked_by.is_empty() && *asked_by != view.situation.node {
        format!("it is saved, and {asked_by} asks for it")
    } else if view.is_in_maintenance() {
        "it is saved, and this host is in maintenance".to_owned()
    } else {
        return None;
    };
    Some(Decision::Release { domain: domain.to_owned(), state: Wanted::Up, why })
}
