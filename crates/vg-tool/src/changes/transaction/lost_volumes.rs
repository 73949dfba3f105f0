//! Records and warns when a volume of an enrolled domain is removed or renamed, before the domain's next start fails.

use std::collections::BTreeSet;

use lvm2_format::Vg;
use nines_cli::clean;
use nines_proto::ctl::Client;
use nines_proto::records::{Enrolment, keys};

use crate::args::stop::{Context, Result};
use crate::changes::session::Session;
use crate::cluster::seqno::Newest;

/// The most missing volumes that the group's record lists, because the size of a cluster key is limited.
const MAX_LISTED: usize = 20;

/// Updates the list of missing volumes after `new` was written. A failure is only a warning: the change is committed.
pub fn note(session: &Session, old: &Vg, new: &Vg) {
    let names = |vg: &Vg| vg.lvs.iter().map(|lv| format!("{}/{}", vg.name, lv.name)).collect::<BTreeSet<_>>();
    let before = names(old);
    let now = names(new);
    if !new.is_clustered() || before == now {
        return;
    }
    if let Err(stop) = record(session, new, &before, &now) {
        session.say.warning(stop.message);
    }
}

fn record(session: &Session, vg: &Vg, before: &BTreeSet<String>, now: &BTreeSet<String>) -> Result<()> {
    let newest = Newest::read(vg)?;
    let mut lacks = newest.lacks().to_vec();
    if !before.is_subset(now) {
        let mut client = Client::connect(None).at(&vg.name)?;
        let (_, enrolments) = client.last_seen_keys(keys::DOMAIN).at(&vg.name)?;
        for entry in enrolments {
            let volumes = serde_json::from_str::<Enrolment>(&entry.value).unwrap_or_default().volumes;
            for volume in volumes.into_iter().filter(|volume| before.contains(volume) && !now.contains(volume)) {
                let domain = clean(&entry.key[keys::DOMAIN.len()..]);
                session
                    .say
                    .warning(format_args!("The enrolled domain {domain} still has {volume} in its configuration."));
                lacks.insert(0, volume);
            }
        }
    }
    lacks.retain(|volume| !now.contains(volume));
    lacks.truncate(MAX_LISTED);
    newest.set_lacks(lacks)
}
